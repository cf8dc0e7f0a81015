/**
 * The replica's side of the `Clients` service, which executes the commands of remote clients and
 * streams the change feed to them. The node's quotas limit the calls and streams of each client.
 *
 * Invariant: a client cannot do more than call a command and read the feed. The replica builds each
 * request itself, so a client cannot attach a fencing token or take the ID of a scheduled call.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { HandlerError, type Protocol } from "quorate"
import { decodeUnpacked, encodeState, NotSerializableError } from "quorate/internal"
import { checkInput, checkInputSize } from "../command.ts"
import {
  type ExceptionHandler,
  HistoryExpiredError,
  hideException,
  RejectedError,
  toFailure
} from "../errors.ts"
import {
  type ChangeSchema,
  type ChangesRequest,
  type ClientCommand,
  type ClientOutcomeSchema,
  Clients,
  Change_Kind as Kind
} from "../gen/replicated/v1/clients_quorate.ts"
import { type InspectionOptions, makeExporter } from "../inspection.ts"
import type { ServiceReplica } from "../replica.ts"
import { makeCancelable } from "../signals.ts"
import { findCommand, getCallerProgram, getCommand } from "../versions.ts"
import { ATTEMPT_TIMEOUT_MS } from "./channel.ts"

export interface ClientServiceOptions
  extends Pick<InspectionOptions, "name" | "group" | "throttle"> {
  readonly warn: ExceptionHandler
}

const ID_LENGTH_MAX = 64
const NAME_LENGTH_MAX = 255

type Change = MessageInitShape<typeof ChangeSchema>
type Outcome = NonNullable<MessageInitShape<typeof ClientOutcomeSchema>["outcome"]>

export const serveClients = <State>(
  replica: ServiceReplica<State>,
  { name: service, group, throttle, warn }: ClientServiceOptions
): Protocol<Clients, never> => {
  // Clients have their own export slots, so that their resets cannot crowd out a backup.
  const exportState = makeExporter(throttle)
  const describe = async (signal: AbortSignal) => {
    if (!replica.isServing) throw new Error("replica is starting or shutting down")
    if (!(await replica.catchUpWithin(ATTEMPT_TIMEOUT_MS, signal)))
      throw new Error("replica cannot reach a quorum")
    const addresses = group().nodes.map(({ address }) => address)
    return { service, index: BigInt(replica.index), position: replica.position, addresses }
  }
  const follow = (after: string): Stream.Stream<Change, HandlerError> =>
    Stream.fromAsyncIterable(
      makeCancelable(undefined, (signal) => listChanges(replica, after, signal)),
      () => new HandlerError({ code: "unavailable", detail: "replica cannot reach a quorum" })
    )
  const changes = ({ after }: ChangesRequest): Stream.Stream<Change, HandlerError> => {
    if (after !== undefined) return follow(after)
    const current = orUnavailable(async () => {
      const { index, position, state } = replica
      return { index, position, state }
    })
    return Effect.map(current, ({ index, position, state }) =>
      Stream.unwrap(exportState(state)).pipe(
        Stream.map((data): Change => ({ kind: Kind.STATE_PIECE, data })),
        Stream.concat(Stream.succeed<Change>({ kind: Kind.RESET, index: BigInt(index), position })),
        Stream.concat(Stream.suspend(() => follow(position)))
      )
    ).pipe(Stream.unwrap)
  }
  const protocol = Clients.protocol({
    describe: ({ reply }) => Effect.map(orUnavailable(describe), (it) => reply(it)),
    execute: ({ message, reply }) => {
      const executed = orUnavailable((signal) => execute(replica, message, warn, signal))
      return Effect.map(executed, (outcome) => {
        const other = !replica.isLeader && group().nodes.find(({ id }) => id === replica.leader)
        return reply({ index: BigInt(replica.index), leader: other ? other.address : "", outcome })
      })
    },
    changes: ({ message }) => changes(message)
  })
  return { ...protocol, spec: { ...protocol.spec, isForClients: true } }
}

const orUnavailable = <A>(run: (signal: AbortSignal) => Promise<A>) =>
  Effect.tryPromise({
    try: run,
    catch: (error) => new HandlerError({ code: "unavailable", detail: (error as Error).message })
  })

/** Makes one attempt. The promise rejects if the outcome is unknown. */
const execute = async <State>(
  replica: ServiceReplica<State>,
  command: ClientCommand,
  warn: ExceptionHandler,
  signal: AbortSignal
): Promise<Outcome> => {
  const { id, idempotencyKey, name, input, isRetry, version } = command
  try {
    await checkCommand(replica, command)
  } catch (error) {
    return { case: "rejection", value: toFailure(hideException("schema", name, error, warn)) }
  }
  if (!replica.isServing) return { case: "unavailable", value: true }
  const sinceIndex = Number(command.sinceIndex)
  const traceparent = command.traceparent.slice(0, NAME_LENGTH_MAX)
  const options = { idempotencyKey, traceparent, timeoutMs: ATTEMPT_TIMEOUT_MS, signal }
  try {
    const remote = { sinceIndex, isRetry, version }
    const result = await replica.call(name, input, options, `client ${id}`, remote)
    return { case: "result", value: encodeState(result) }
  } catch (error) {
    if (error instanceof HistoryExpiredError) return { case: "expired", value: true }
    if (error instanceof RejectedError) return { case: "rejection", value: toFailure(error) }
    throw error
  }
}

/** @throws RejectedError if the request is malformed or too large, or if its input is invalid */
const checkCommand = async <State>(
  replica: ServiceReplica<State>,
  { id, name, input, version }: ClientCommand
): Promise<void> => {
  if (id === "" || id.length > ID_LENGTH_MAX)
    throw new RejectedError(`invalid call ID: expected 1 to ${ID_LENGTH_MAX} characters`, 400)
  if (name === "" || name.length > NAME_LENGTH_MAX)
    throw new RejectedError(
      `invalid command name: expected 1 to ${NAME_LENGTH_MAX} characters`,
      400
    )
  // Any of this replica's versions may define the command, because only the leader knows which
  // version is active, and whether an earlier version has already executed the call.
  getCommand(getCallerProgram(replica.program, name), name)
  // The replica forwards these bytes, which can be much larger than the value that they decode to.
  checkInputSize(input)
  // A client that has the definition has validated the input. If the leader's schema then rejects
  // the input, their versions differ, which the leader reports.
  const command = version === 0 ? findCommand(replica.activeProgram, name) : undefined
  try {
    await checkInput(command ?? {}, decodeUnpacked(input, { limitKeys: true }))
  } catch (error) {
    if (!(error instanceof NotSerializableError)) throw error
    throw new RejectedError(`malformed input: ${error.message}`, 400)
  }
}

/** Yields the commands after a position. At a gap it stops, and the client requests a reset. */
async function* listChanges<State>(
  replica: ServiceReplica<State>,
  after: string,
  signal: AbortSignal
): AsyncGenerator<Change, void> {
  for await (const change of replica.changes(after, signal)) {
    if ("reset" in change) return yield { kind: Kind.GAP }
    const { index, position, command, result } = change
    yield { index: BigInt(index), position, command, data: encodeState(result) }
  }
}

/**
 * The replica's side of the `Clients` service, which executes the commands of remote clients and
 * streams the change feed to them. The node's quotas limit the calls and streams of each client.
 *
 * Invariant: a client cannot do more than call commands and queries, and read the feed. The replica
 * builds each request itself, so a client cannot attach a fencing token or take the ID of a
 * scheduled call.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { HandlerError, type Protocol } from "quorate"
import { checkEncodedInput } from "../command.ts"
import { HistoryExpiredError, OutcomeUnknownError, RejectedError, toFailure } from "../errors.ts"
import {
  type ChangeSchema,
  type ChangesRequest,
  type ClientCommand,
  type ClientOutcomeSchema,
  Clients,
  Change_Kind as Kind
} from "../gen/replicated/v1/clients_quorate.ts"
import { type InspectionOptions, makeExporter, type Snapshot } from "../inspection.ts"
import { Exports } from "../inspectionLimits.ts"
import { encodeState } from "../internal/pure.ts"
import { runQuery } from "../query.ts"
import type { ServiceReplica } from "../replica.ts"
import { makeCancelable } from "../signals.ts"
import { checkCaller, type Versions } from "../versions.ts"
import { ATTEMPT_TIMEOUT_MS, type Location } from "./channel.ts"

const NOT_SERVING = "replica is starting or shutting down"
const ID_LENGTH_MAX = 64
const NAME_LENGTH_MAX = 255

type Change = MessageInitShape<typeof ChangeSchema>
type Outcome = NonNullable<MessageInitShape<typeof ClientOutcomeSchema>["outcome"]>

export const serveClients = <State>(
  replica: ServiceReplica<State>,
  { name: service, cluster, group, throttle }: InspectionOptions & { readonly cluster: string }
): Protocol<Clients, never> => {
  // A proxy can route each request elsewhere, so every request names its cluster.
  const foreign = `the replica belongs to another cluster, ${cluster}`
  // Clients have their own export slots, so that their resets cannot crowd out a backup.
  const resets = new Exports<Snapshot & Location>()
  const exportState = makeExporter(throttle, resets)
  /**
   * Chooses the state of a reset. If every slot is taken, it shares the newest snapshot, and the
   * feed then replays the later commands. Slow readers therefore cannot block another reset.
   */
  const takeSnapshot = (): Snapshot & Location => {
    if (resets.isFull) {
      const running = [...resets.snapshots]
      if (replica.canContinue(running.at(-1)!.position)) return running.at(-1)!
      // The readers of the oldest snapshot would need another reset anyway.
      resets.cancel(running[0]!)
    }
    const { rawState: state, index, position } = replica
    return { state, index, position }
  }
  const describe = async (signal: AbortSignal) => {
    if (!replica.isServing) throw new Error(NOT_SERVING)
    if (!(await replica.catchUpWithin(ATTEMPT_TIMEOUT_MS, signal)))
      throw new Error("replica cannot reach a quorum")
    const addresses = group().nodes.map(({ address }) => address)
    const { index, position } = replica
    return { service, cluster, index: BigInt(index), position, addresses }
  }
  const follow = (after: string, reader: Versions): Stream.Stream<Change, HandlerError> =>
    Stream.fromAsyncIterable(
      makeCancelable(undefined, (signal) => listChanges(replica, after, reader, signal)),
      toHandlerError
    )
  const changes = ({ after, ...reader }: ChangesRequest): Stream.Stream<Change, HandlerError> => {
    if (reader.cluster !== cluster) return Stream.fail(toHandlerError(new Error(foreign)))
    if (after !== undefined) return follow(after, reader)
    if (!replica.isServing) return Stream.fail(toHandlerError(new Error(NOT_SERVING)))
    try {
      checkCaller(reader, replica.version)
    } catch (error) {
      const detail = (error as Error).message
      return Stream.fail(new HandlerError({ code: "failed_precondition", detail }))
    }
    // An open feed must not keep the state of its reset alive, so it retains only the location.
    let [index, position] = [0, ""]
    const pieces = exportState(() => {
      const snapshot = takeSnapshot()
      ;({ index, position } = snapshot)
      return snapshot
    })
    const rest = Stream.suspend(() => {
      const reset: Change = { kind: Kind.RESET, index: BigInt(index), position }
      return Stream.concat(Stream.succeed(reset), follow(position, reader))
    })
    const toPiece = (data: Uint8Array): Change => ({ kind: Kind.STATE_PIECE, data })
    return Stream.concat(Stream.map(Stream.unwrap(pieces), toPiece), rest)
  }
  const protocol = Clients.protocol({
    describe: ({ reply }) => Effect.map(orUnavailable(describe), (it) => reply(it)),
    execute: ({ message, reply }) => {
      if (message.cluster !== cluster)
        return Effect.succeed(reply({ outcome: { case: "unavailable", value: foreign } }))
      const executed = orUnavailable((signal) => execute(replica, message, signal))
      return Effect.map(executed, (outcome) => {
        const other = !replica.isLeader && group().nodes.find(({ id }) => id === replica.leader)
        return reply({ index: BigInt(replica.index), leader: other ? other.address : "", outcome })
      })
    },
    changes: ({ message }) => Stream.suspend(() => changes(message))
  })
  return { ...protocol, spec: { ...protocol.spec, isForClients: true } }
}

const toHandlerError = (error: unknown): HandlerError =>
  new HandlerError({ code: "unavailable", detail: (error as Error).message })

const orUnavailable = <A>(run: (signal: AbortSignal) => Promise<A>) =>
  Effect.tryPromise({ try: run, catch: toHandlerError })

/** Makes one attempt. The promise rejects if another attempt may reveal the outcome. */
const execute = async <State>(
  replica: ServiceReplica<State>,
  command: ClientCommand,
  signal: AbortSignal
): Promise<Outcome> => {
  const { id, idempotencyKey, name, input, isRetry, version, oldestVersion } = command
  const traceparent = command.traceparent.slice(0, NAME_LENGTH_MAX)
  const options = { idempotencyKey, traceparent, timeoutMs: ATTEMPT_TIMEOUT_MS, signal }
  const remote = { sinceIndex: Number(command.sinceIndex), isRetry, version, oldestVersion }
  try {
    checkRequest(command)
    if (!replica.isServing) return { case: "unavailable", value: NOT_SERVING }
    if (command.isQuery) {
      const outcome = await runQuery(replica, { ...remote, name, input, traceparent }, options)
      if (outcome.failure !== undefined) return { case: "rejection", value: outcome.failure }
      return { case: "result", value: outcome.result }
    }
    const result = await replica.call(name, command, options, `client ${id}`, remote)
    return { case: "result", value: encodeState(result) }
  } catch (error) {
    if (error instanceof HistoryExpiredError) return { case: "expired", value: true }
    if (error instanceof RejectedError) return { case: "rejection", value: toFailure(error) }
    // Only `makeUnknownError` sets a cause. After a timeout, the client should retry instead.
    if (error instanceof OutcomeUnknownError && error.cause !== undefined)
      return { case: "unknown", value: error.message }
    throw error
  }
}

/** @throws RejectedError if the request is malformed or too large, so no attempt can execute */
const checkRequest = ({ id, name, input }: ClientCommand): void => {
  if (id === "" || id.length > ID_LENGTH_MAX)
    throw new RejectedError(`invalid call ID: expected 1 to ${ID_LENGTH_MAX} characters`, 400)
  if (name === "" || name.length > NAME_LENGTH_MAX)
    throw new RejectedError(
      `invalid command name: expected 1 to ${NAME_LENGTH_MAX} characters`,
      400
    )
  checkEncodedInput(input)
}

/** Yields the commands after a position. At a gap it stops, and the client requests a reset. */
async function* listChanges<State>(
  replica: ServiceReplica<State>,
  after: string,
  reader: Versions,
  signal: AbortSignal
): AsyncGenerator<Change, void> {
  try {
    for await (const change of replica.changes(after, signal, reader)) {
      if ("reset" in change) break
      const { index, position, command, result } = change
      yield { index: BigInt(index), position, command, data: encodeState(result) }
    }
  } catch (error) {
    // The request for a reset reports a version that the client does not include.
    if (!(error instanceof RejectedError)) throw new Error("change feed failed at the replica")
  }
  if (replica.closed === undefined) yield { kind: Kind.GAP }
}

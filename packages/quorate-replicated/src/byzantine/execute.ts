/**
 * Command execution in Byzantine mode. A replica cannot trust the changes that another replica
 * reports, so each replica executes every command itself, in the agreed order.
 *
 * Invariant: correct replicas store identical bytes, including results and error messages, because
 * checkpoints compare digests of the whole `Machine`: the service's state and its recent history.
 */
import {
  CommandRequestSchema,
  ExecutionResultSchema,
  type CommandRequest as Sent
} from "../../../../gen/replicated/v1/replicated_pb.ts"
import { toHex } from "../../../../src/base/bytes.ts"
import type { StateMachine } from "../../../../src/runtime/protocol/StateMachine.ts"
import { decodeUnpacked, EncodedValue } from "../../../../src/state/stateCodec.ts"
import { formatUnknownEntry } from "../cluster/entries.ts"
import { hasSchema, makeInputError, validateSync } from "../command.ts"
import { runDeterministic } from "../deterministic.ts"
import type { Entry } from "../entry.ts"
import {
  type ExceptionHandler,
  hideException,
  RejectedError,
  toError,
  toFailure
} from "../errors.ts"
import { checkKey, computeExpiry, digestCall, isKeyed } from "../idempotency.ts"
import { checkDueTime } from "../scheduled.ts"
import { type Box, runInBox } from "../state/draft.ts"
import { diffStates } from "../state/patches.ts"
import { checkNewSize } from "../state/stateSize.ts"
import {
  applyEntry,
  ENTRY_BYTES_MAX,
  findCallIndex,
  findExecution,
  flushPatches,
  hasHistoryAfter,
  type Machine,
  makeMachine,
  recover
} from "../stateMachine.ts"
import {
  bindCommand,
  findCommand,
  getProgram,
  type Program,
  readGauges,
  watchInput
} from "../versions.ts"
import { findMismatch, recheck } from "./admission.ts"
import { applyVote, expirePause } from "./votes.ts"

export type ByzantineMachine<State> = StateMachine<
  Machine<State>,
  typeof CommandRequestSchema,
  typeof ExecutionResultSchema
>

/**
 * Creates the state machine that PBFT or Heterogeneous Paxos replicates.
 *
 * @param onApplied called after each operation and each read
 * @param warn called if a command or a schema throws an unexpected error
 */
export const executeByzantine = <State>(
  program: Program<State>,
  onApplied: (machine: Machine<State>) => void,
  warn: ExceptionHandler
): ByzantineMachine<State> => {
  const respond = (machine: Machine<State>, call = "") => {
    onApplied(machine)
    const { result, failure } = findExecution(machine, call) ?? {}
    return {
      index: BigInt(machine.index),
      ...(result && { result }),
      ...(failure && { failure })
    }
  }
  return {
    operation: CommandRequestSchema,
    result: ExecutionResultSchema,
    validate: (request) => {
      const problem = findMismatch(program, request, warn)
      return problem && `${problem}; upgrade every replica first`
    },
    // The group votes on the version of its initial state, because a replica may replay the log
    // with a different version of the program.
    initial: makeMachine,
    apply: (machine, request, { timeMs, stateBytesMax, clientKey, memberKeys }) => {
      machine.timeMs = Math.max(machine.timeMs, timeMs)
      expirePause(machine)
      if (request.vote !== undefined && memberKeys !== undefined) {
        applyVote(program, machine, { ...request.vote, key: toHex(clientKey) }, memberKeys)
        return respond(machine)
      }
      const { call, name, input } = request
      // A request without a name is a no-op, with which a caller obtains a read index.
      const isCommand = name !== "" && call.endsWith(digestCall(name, input))
      if (isCommand && findCallIndex(machine, call) === undefined) {
        if (machine.version === 0 || machine.pause !== null)
          return { ...respond(machine), paused: true }
        const active = getProgram(program, machine.version)
        if (!hasHistoryAfter(machine, Number(request.sinceIndex)))
          return { ...respond(machine), expired: true }
        const problem = request.version === machine.version && recheck(program, request, warn)
        if (problem) throw new Error(formatUnknownEntry(problem))
        try {
          checkDueTime(call, name, machine.timeMs)
          const execute = () => executeCommand(active, machine, request, stateBytesMax, warn)
          const run = () => runDeterministic(machine.timeMs, call, execute)
          const guarded = () => program.guard?.(name, run) ?? run()
          applyEntry(machine, program.observe?.(request, guarded, getError) ?? guarded())
        } catch (error) {
          if (!(error instanceof RejectedError)) throw error
          return { ...respond(machine), rejection: toFailure(error) }
        }
        // Flush eagerly, so that pending patches cannot make the replicas' snapshots differ.
        flushPatches(machine)
      }
      return respond(machine, call)
    },
    read: (machine) => respond(machine as Machine<State>),
    gauges: (machine) => readGauges(program, machine as Machine<State>),
    size: ({ stateBytes }) => stateBytes,
    onRecovered: recover
  }
}

/**
 * Executes a command. A command that throws also gets an entry, so retries get the same error.
 *
 * @throws RejectedError if the idempotency key is not admitted, if the state would be too large,
 * or if a caller with a newer version sent an input field that this version's command never reads
 */
const executeCommand = <State>(
  current: Program<State>,
  machine: Machine<State>,
  { call, name, input, keyTtlMs, version }: Sent,
  stateBytesMax: number,
  warn: ExceptionHandler
): Entry => {
  const { timeMs } = machine
  if (isKeyed(call)) checkKey(machine, call, { timeMs, stateBytesMax })
  const key = isKeyed(call) && { keyExpiresMs: computeExpiry(timeMs, keyTtlMs) }
  const header = { id: call, parent: machine.lastId, call, timeMs, ...key }
  const before = { state: flushPatches(machine), bytes: machine.stateBytes }
  let after: Box<State>
  let result: EncodedValue
  let watch: ReturnType<typeof watchInput> | undefined
  try {
    const valid = revalidateInput(current, name, decodeUnpacked(input))
    if (version > current.version) watch = watchInput(current, { name, input }, valid)
    const executed = runInBox(
      before.state,
      bindCommand(current, { name, input: watch?.input ?? valid })
    )
    after = executed.box
    result = new EncodedValue(executed.result)
    const { length } = result.bytes
    if (length > ENTRY_BYTES_MAX)
      throw new RejectedError(
        `command result is too large: ${length} bytes (limit: ` +
          `${ENTRY_BYTES_MAX}); return less data`,
        413
      )
  } catch (error) {
    return {
      ...header,
      patches: [],
      result: undefined,
      // Hiding also keeps replicas identical, because messages vary between Node.js versions.
      failure: toFailure(hideException("command", name, error, warn))
    }
  }
  watch?.check()
  const changes = diffStates(before.state, after)
  const stateBytes = checkNewSize(before, after, changes, stateBytesMax)
  return { ...header, name, patches: changes, stateBytes, result }
}

const getError = ({ failure }: Entry): Error | undefined => failure && toError(failure, {})

/** Validates the input again, because a Byzantine caller may have skipped validation. */
const revalidateInput = (program: Program<any>, name: string, input: unknown): unknown => {
  const command = findCommand(program, name)
  try {
    return command !== undefined && hasSchema(command) ? validateSync(command, input) : input
  } catch (error) {
    if (!(error instanceof RejectedError) || error.issues === undefined) throw error
    // The issues vary between versions of the schema library, so replicas must not store them.
    const message = "invalid input: it does not match the command's schema"
    throw makeInputError([{ path: [], message }])
  }
}

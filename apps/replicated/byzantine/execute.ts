/**
 * The commands of a group some of whose instances may lie. Nobody can believe what one of them says
 * a command has changed, so each runs all commands itself, in the order on which they agree.
 */
import {
  OrderSchema,
  type Order as Sent,
  ToldSchema
} from "../../../gen/replicated/v1/replicated_pb.ts"
import { errorText, thrownText } from "../../../src/base/errorMessage.ts"
import type { Application } from "../../../src/runtime/protocol/StateMachine.ts"
import { decodePlain, Encoded } from "../../../src/state/stateCodec.ts"
import { hasSchema, InvalidInput, validateNow } from "../command.ts"
import { uninterpretable } from "../crash/entries.ts"
import { agreed } from "../deterministic.ts"
import { type Failure, failureOf, Refused } from "../errors.ts"
import { checkKey, digestOf, expiryOf, isKeyed } from "../idempotency.ts"
import { type Box, boxed, runIn } from "../state/draft.ts"
import { changesBetween } from "../state/patches.ts"
import { checkedSizeAfter, sizeOf } from "../state/stateSize.ts"
import {
  boxOf,
  ENTRY_BYTES_MAX,
  type Entry,
  executed,
  indexOf,
  type Machine,
  makeMachine,
  recover,
  remembersAfter,
  take
} from "../stateMachine.ts"
import { boxFor, commandIn, commandOf, gaugesOf, type Program, watched } from "../versions.ts"
import { mismatch } from "./admission.ts"

export type Everywhere<State> = Application<Machine<State>, typeof OrderSchema, typeof ToldSchema>

/**
 * @param follow called when a command has run here, and when somebody asks how far the group is
 * @param warn called if a command breaks, or if the state cannot move to the next version
 */
export const everywhere = <State>(
  program: Program<State>,
  follow: (machine: Machine<State>) => void,
  warn: (message: string) => void
): Everywhere<State> => {
  const told = (machine: Machine<State>, call = "") => {
    follow(machine)
    const { answer, failure } = executed(machine, call) ?? {}
    return {
      index: BigInt(machine.index),
      ...(answer && { answer }),
      ...(failure && { failure })
    }
  }
  return {
    operation: OrderSchema,
    result: ToldSchema,
    version: (timeMs) => versionAt(program, timeMs),
    wrong: (order) => {
      const problem = mismatch(program, order)
      return problem && `${problem}; upgrade every replica first`
    },
    initial: () => {
      const first = programAt(program, 0)
      const machine = makeMachine<State>()
      machine.base = boxed(agreed(0, "", first.initial))
      machine.stateBytes = sizeOf(machine.base.state)
      machine.version = first.version
      return machine
    },
    apply: (machine, order, { timeMs, version, stateBytesMax }) => {
      machine.timeMs = Math.max(machine.timeMs, timeMs)
      if (version > machine.version) {
        const next = programOf(program, version)
        try {
          const name = `version ${version}`
          const before = { state: boxOf(machine), bytes: machine.stateBytes }
          const after = agreed(machine.timeMs, name, () => boxFor(next, machine))
          const changes = changesBetween(before.state, after)
          machine.stateBytes = checkedSizeAfter(before, after, changes, stateBytesMax)
          machine.base = after
          machine.version = version
        } catch (error) {
          // All instances stay with the old version, and try again with the next command.
          warn(`the state cannot move to version ${version}: ${errorText(error)}`)
        }
      }
      const { call, name, input } = order
      // A caller that only wants to know how far the group is names no command.
      const isCommand = name !== "" && call.endsWith(digestOf(name, input))
      if (isCommand && indexOf(machine, call) === undefined) {
        if (!remembersAfter(machine, Number(order.since)))
          return { ...told(machine), forgotten: true }
        const problem = order.version === machine.version && mismatch(program, order)
        if (problem) throw new Error(uninterpretable(problem))
        try {
          const execute = () => entryOf(program, machine, order, stateBytesMax, warn)
          const run = () => agreed(machine.timeMs, call, execute)
          take(machine, program.guard?.(name, run) ?? run())
        } catch (error) {
          if (!(error instanceof Refused)) throw error
          return { ...told(machine), rejection: failureOf(error) }
        }
        // All instances keep the same bytes.
        boxOf(machine)
      }
      return told(machine, call)
    },
    read: (machine) => told(machine as Machine<State>),
    gauges: (machine) => gaugesOf(program, machine as Machine<State>),
    size: ({ stateBytes }) => stateBytes,
    recovered: recover
  }
}

/** The program whose commands run at a time. Each has the one before it. */
const programAt = <State>(program: Program<State>, timeMs: number): Program<State> => {
  const { before, sinceMs = 0 } = program
  return before === undefined || timeMs >= sinceMs ? program : programAt(before, timeMs)
}
const versionAt = (program: Program<any>, timeMs: number): number =>
  programAt(program, timeMs).version

/** @throws Error if this program lacks that version. The node then halts */
const programOf = <State>(program: Program<State>, version: number): Program<State> => {
  if (program.version === version) return program
  if (program.version < version)
    throw new Error(`the commands have version ${version} now: start the newer program`)
  if (program.before !== undefined) return programOf(program.before, version)
  const remedy = `give version ${program.version} the service before it as "before"`
  throw new Error(`the group has version ${version}, and this program lacks it: ${remedy}`)
}

/**
 * Executes a command. A command that throws also gets an entry, so that its retries fail alike.
 *
 * @throws Refused if the idempotency key is not admitted, if the state would be too large, or if
 * the command ignores a field from a caller with a newer version
 */
const entryOf = <State>(
  program: Program<State>,
  machine: Machine<State>,
  { call, name, input, keyTtlMs, version }: Sent,
  stateBytesMax: number,
  warn: (message: string) => void
): Entry => {
  const { timeMs } = machine
  if (isKeyed(call)) checkKey(machine, call, { timeMs, stateBytesMax })
  const key = isKeyed(call) && { keyExpiresMs: expiryOf(timeMs, keyTtlMs) }
  const place = { id: call, after: machine.last, call, timeMs, ...key }
  const current = programOf(program, machine.version)
  const before = { state: boxOf(machine), bytes: machine.stateBytes }
  let after: Box<State>
  let answer: Encoded
  let watch: ReturnType<typeof watched> | undefined
  try {
    const valid = checked(current, name, decodePlain(input))
    if (version > current.version) watch = watched(valid, name)
    const result = runIn(before.state, commandOf(current, { name, input: watch?.input ?? valid }))
    after = result.box
    answer = new Encoded(result.answer)
    const { length } = answer.bytes
    if (length > ENTRY_BYTES_MAX)
      throw new Refused(`it answers with ${length} bytes, and may with ${ENTRY_BYTES_MAX}`, 413)
  } catch (error) {
    return { ...place, changes: [], answer: undefined, failure: sameFailure(name, error, warn) }
  }
  watch?.check()
  const changes = changesBetween(before.state, after)
  const stateBytes = checkedSizeAfter(before, after, changes, stateBytesMax)
  return { ...place, name, changes, stateBytes, answer }
}

/** Errors of JavaScript itself. Their texts differ between versions of Node. */
const OF_THE_LANGUAGE = [TypeError, RangeError, SyntaxError, ReferenceError, URIError]

/** All instances must keep the same text. */
const sameFailure = (name: string, error: unknown, warn: (message: string) => void): Failure => {
  const isOwn = error instanceof Error && !OF_THE_LANGUAGE.some((kind) => error instanceof kind)
  if (isOwn) return failureOf(error)
  warn(`${name}: ${thrownText(error)}`)
  return { message: `${name} broke; each instance has warned of the reason`, statusCode: 0 }
}

/** An instance that lies sends what it likes, so each checks the input again. */
const checked = (program: Program<any>, name: string, input: unknown): unknown => {
  const command = commandIn(program, name)
  try {
    return command !== undefined && hasSchema(command) ? validateNow(command, input) : input
  } catch (error) {
    throw error instanceof InvalidInput ? new Refused("the input does not fit", 400) : error
  }
}

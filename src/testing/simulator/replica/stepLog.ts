/** Records which votes each handler acted on and which it sent, for the report of a failure. */
import { toHex } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { type HandlerInfo, wrapHandlers } from "../../../server/engine/handlers/wrapHandlers.ts"
import {
  type CallId,
  type Directive,
  flattenStep,
  isWait,
  type Position,
  type Target
} from "../../../server/engine/types/directive.ts"
import {
  locate,
  type MethodSpec,
  type ProtocolSpec,
  tryDecode
} from "../../../server/engine/types/protocol.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"
import { type CallFormatter, type CallKey, toCallKey } from "../../invariants/callKey.ts"
import { formatHandler } from "../adversary/protocolObserver.ts"

/** A point in a run. The counts order the steps and the faults of one millisecond. */
export interface Moment {
  readonly atMs: number
  readonly faultsBefore: number
  readonly stepsBefore: number
}

export interface StepVote {
  readonly epoch: number
  readonly from: NodeId
  /** The receiver of an input, or all recipients of an output. */
  readonly to: Target
  readonly phase: MethodSpec
  readonly at: Position
  readonly message: object
}

/** How a step ended an instance, as in "replied" and the reply. */
export interface Outcome {
  readonly action: string
  readonly value?: unknown
}

/** One run of a handler that received a request or did something. */
export interface HandlerStep extends Moment {
  readonly node: NodeId
  readonly epoch: number
  /** The start of the node's process. */
  readonly boot: Moment
  readonly kind: HandlerInfo["kind"]
  readonly handler: string
  readonly request: { readonly call: string; readonly message: object } | undefined
  readonly inputs: ReadonlyArray<StepVote>
  readonly outputs: ReadonlyArray<StepVote>
  /** The outputs that this process forwards for the first time. The engine ignores the others. */
  readonly newOutputs: ReadonlyArray<StepVote>
  /** The indexes that the step decided, and the calls that it decided or answered. */
  readonly outcomes: ReadonlyMap<CallKey, Outcome>
  readonly changesState: boolean
  readonly hasThrown: boolean
}

interface Context {
  readonly call?: CallId
  readonly laneKey?: string
  readonly index?: number
  readonly round?: number
  readonly author?: NodeId
  readonly message: object
  readonly votes: { readonly author: NodeId; readonly message: object } & {
    readonly [set in "all" | "matching"]: ReadonlyArray<Pick<StepVote, "from" | "message">>
  }
}

interface Recorder {
  readonly node: NodeId
  readonly epoch: number
  readonly steps: Array<HandlerStep>
  readonly now: () => Omit<Moment, "stepsBefore">
  readonly formatCall: CallFormatter
}

/** Call this at each start of a node. */
export const recordSteps = (spec: ProtocolSpec, recorder: Recorder): ProtocolSpec => {
  const { node, epoch, steps } = recorder
  const now = (): Moment => ({ ...recorder.now(), stepsBefore: steps.length })
  const boot = now()
  const forwarded = new Set<string>()
  const isNew = (vote: StepVote): boolean => {
    const key = `${toPositionKey(vote)} ${vote.to} ${toValueKey(vote)}`
    if (forwarded.has(key)) return false
    forwarded.add(key)
    return true
  }
  return wrapHandlers(spec, (run, info) => (context: Context) => {
    const origin = { ...now(), node, epoch, boot, kind: info.kind, handler: formatHandler(info) }
    const record = (result: unknown, hasThrown: boolean): void => {
      const isRequest = info.kind === "method" && info.method.call !== "phase"
      if (flattenStep(result).every(isWait) && !hasThrown && !isRequest) return
      const step = describeStep(spec, recorder, info, context, flattenStep(result))
      steps.push({ ...origin, ...step, newOutputs: step.outputs.filter(isNew), hasThrown })
    }
    let result: unknown
    try {
      result = run(context)
    } catch (thrown) {
      record([], true)
      throw thrown
    }
    try {
      record(result, false)
    } catch {
      // The engine rejects an invalid result as if the handler had thrown.
      record([], true)
    }
    return result
  })
}

/** Identifies a vote without its value and its recipients. */
export const toPositionKey = ({ epoch, from, phase, at }: StepVote): string =>
  `${epoch} ${from} ${phase.name} ${at.round} ${toCallKey(at.lane, at.index)}`

export const toValueKey = ({ phase, message }: StepVote): string =>
  toHex(phase.input.encode(message))

const toKey = ({ session, index }: CallId): CallKey => toCallKey(decodeLane(session), index)

const describeStep = (
  { methods, stateful }: ProtocolSpec,
  { node, epoch, formatCall }: Recorder,
  info: HandlerInfo,
  context: Context,
  directives: ReadonlyArray<Directive>
) => {
  const { call, index = call?.index ?? 0, round = 0, author, message, votes } = context
  const method = info.kind === "method" ? info.method : undefined
  const lane = context.laneKey ?? (call ? decodeLane(call.session) : "")
  const at = { lane, index, round }
  const listInputs = (): ReadonlyArray<StepVote> => {
    if (info.kind !== "method" || info.method.call !== "phase") return []
    const position = { epoch, to: node, phase: info.method, at }
    if (author !== undefined) return [{ ...position, from: author, message }]
    // A waiting handler would run again whenever a list of votes that is read here changes.
    if (directives.some(isWait))
      return [{ ...position, from: votes.author, message: votes.message }]
    const counted = votes[info.rule.startsWith("agreed") ? "matching" : "all"]
    return counted.map(({ from, message }) => ({ ...position, from, message }))
  }
  const outputs = directives.flatMap((it): Array<StepVote> => {
    if (it.kind !== "forward") return []
    const phase = methods.find(({ name }) => name === it.method)!
    const message = phase.input.decode(phase.input.encode(it.message))
    const position = locate(phase, message, it.at ?? at)
    return [{ epoch, from: node, to: it.to, phase, at: position, message }]
  })
  const listOutcomes = (it: Directive): ReadonlyArray<readonly [CallKey, Outcome]> => {
    // An Effect has no kind, and may end its call.
    if (it.kind === undefined && call) return [[toKey(call), { action: "returned an Effect" }]]
    if (it.kind === "read") return [[toKey(it.call ?? call!), { action: "read its state machine" }]]
    if (it.kind === "reply") {
      const { output } = methods.find(({ name }) => name === it.method) ?? method!
      const action = it.tentative ? "tentatively replied" : "replied"
      return [
        [toKey(it.call ?? call!), { action, value: output.decode(output.encode(it.message)) }]
      ]
    }
    if (it.kind !== "apply") return []
    const {
      lane = Object.keys(stateful!.lanes!)[0]!,
      command: codec,
      getCall
    } = stateful!.stateMachine!
    const instance = toCallKey(lane, it.index ?? index)
    const calls = it.items.map(({ command, call = getCall?.(command) }) => call && toKey(call))
    const value = it.items.map((item, i) => {
      const bytes = item.command instanceof Uint8Array ? item.command : codec.encode(item.command)
      const command = tryDecode(codec, bytes) ?? bytes
      return calls[i] === undefined ? command : { command, from: formatCall(calls[i]) }
    })
    const action = `${it.tentative ? "tentatively applied" : "decided"} ${instance} as`
    return [instance, ...calls].flatMap((key) => (key ? [[key, { action, value }]] : []))
  }
  const isRequest = method?.call !== "phase" && call !== undefined
  return {
    request: isRequest ? { call: formatCall(toKey(call)), message } : undefined,
    inputs: listInputs(),
    outputs,
    outcomes: new Map(directives.flatMap(listOutcomes)),
    changesState: directives.some(({ kind }) => kind === "persist" || kind === "update")
  }
}

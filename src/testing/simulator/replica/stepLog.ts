/** Records which votes each handler acted on and which it sent, for the report of a failure. */
import type { NodeId } from "../../../base/NodeId.ts"
import { tryOrUndefined } from "../../../base/tryOrUndefined.ts"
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
  type ProtocolSpec
} from "../../../server/engine/types/protocol.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"
import { toCallKey } from "../../invariants/callKey.ts"
import { formatHandler } from "../adversary/protocolObserver.ts"

export interface StepVote {
  readonly from: NodeId
  readonly phase: MethodSpec
  readonly at: Position
  readonly message: object
  /** Known only to the sender. */
  readonly to?: Target
}

/** One run of a handler that did something. */
export interface HandlerStep {
  readonly node: NodeId
  readonly atMs: number
  readonly handler: string
  readonly inputs: ReadonlyArray<StepVote>
  readonly outputs: ReadonlyArray<StepVote>
  /** The directives that decided an index or a call, or answered a call, by `lane/index`. */
  readonly results: ReadonlyMap<string, Directive>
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
  readonly votes: { readonly [set in "all" | "matching"]: ReadonlyArray<StepVote> }
}

export const recordSteps = (
  spec: ProtocolSpec,
  node: NodeId,
  getNowMs: () => number,
  steps: Array<HandlerStep>
): ProtocolSpec =>
  wrapHandlers(spec, (run, info) => (context: Context) => {
    const record = (result: unknown, hasThrown: boolean): void => {
      const step = describeStep(spec, node, info, context, result, hasThrown)
      if (step !== undefined) steps.push({ ...step, node, atMs: getNowMs(), hasThrown })
    }
    let result: unknown
    try {
      result = run(context)
    } catch (thrown) {
      record([], true)
      throw thrown
    }
    // The engine rejects an invalid result, and the report then says why.
    tryOrUndefined(() => record(result, false))
    return result
  })

const toKey = ({ session, index }: CallId): string => toCallKey(decodeLane(session), index)

const describeStep = (
  { methods, stateful }: ProtocolSpec,
  from: NodeId,
  info: HandlerInfo,
  context: Context,
  result: unknown,
  hasThrown: boolean
) => {
  const isWaiting = flattenStep(result).some(isWait)
  const directives = flattenStep(result).filter((it) => !isWait(it))
  if (directives.length === 0 && !hasThrown) return undefined
  const { call, index = call?.index ?? 0, round = 0, author } = context
  const phase = info.kind === "method" && info.method.call === "phase" ? info.method : undefined
  const lane = context.laneKey ?? (call ? decodeLane(call.session) : "")
  const at = { lane, index, round }
  const listVotes = () => {
    if (author !== undefined) return [{ from: author, message: context.message }]
    // A waiting handler would run again when the votes that are read here change.
    if (isWaiting || info.kind !== "method") return []
    return context.votes[info.rule.startsWith("agreed") ? "matching" : "all"]
  }
  const inputs = phase ? listVotes().map(({ from, message }) => ({ from, phase, at, message })) : []
  const outputs = directives.flatMap((it): Array<StepVote> => {
    if (it.kind !== "forward") return []
    const phase = methods.find(({ name }) => name === it.method)!
    const message = phase.input.decode(phase.input.encode(it.message))
    return [{ from, phase, at: locate(phase, message, it.at ?? at), message, to: it.to }]
  })
  const listEnded = (it: Directive): ReadonlyArray<string> => {
    if (it.kind === "reply" || it.kind === "read") return [toKey(it.call ?? call!)]
    // An Effect has no kind, and may end its call.
    if (it.kind === undefined && call !== undefined) return [toKey(call)]
    if (it.kind !== "apply") return []
    const { lane = Object.keys(stateful!.lanes!)[0]!, getCall } = stateful!.stateMachine!
    const calls = it.items.flatMap(({ command, call }) => call ?? getCall?.(command) ?? [])
    return [toCallKey(lane, it.index ?? index), ...calls.map(toKey)]
  }
  const results = new Map(directives.flatMap((it) => listEnded(it).map((key) => [key, it])))
  const changesState = directives.some(({ kind }) => kind === "persist" || kind === "update")
  return { handler: formatHandler(info), inputs, outputs, results, changesState }
}

import { bytesEqual } from "../../base/bytes.ts"
import { LIMITS, REPLICATED } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { type CallName, CallView, type Item, sameBatch } from "../../server/types/batch.ts"
import type { Decided, Installed, LowWaterMark } from "../../server/types/logRecord.ts"
import { type ApplyContext, decoded, type ProtocolSpec } from "../../server/types/protocol.ts"
import { Rejection } from "../../server/types/rejection.ts"
import { decodePlain, encodePlain } from "../../state/stateCodec.ts"
import { isLastSession, type LaneKey, laneOfBytes, laneText } from "../../wire/messages/laneKey.ts"
import type { Place } from "./checkRealTime.ts"
import { type CallKey, callKey, callText } from "./checkResults.ts"
import { difference } from "./diff.ts"

/** A call of a state machine's `apply` function. */
interface Execution {
  readonly node: NodeId
  readonly call: CallKey | undefined
  readonly command: Uint8Array
}

/**
 * Checks that correct nodes decide the same commands at each index of a lane, each node once, and
 * all of them in the end. A sequential run of these commands must give the nodes' answers and
 * states. An epoch goes on where the last call of the one before has ended it.
 */
export class DecisionChecker {
  private readonly fail: (what: string) => void
  private readonly spec: ProtocolSpec
  private readonly end: (result: unknown) => unknown
  /** Decisions by lane, then by index. */
  private readonly lanes = new Map<string, Map<number, Decided>>()
  /** The node that made each of them first. */
  private readonly deciders = new Map<Decided, NodeId>()
  /** Indexes by node and lane. */
  private readonly ofNode = new Map<string, Set<number>>()
  /** Low-water marks, by node and lane. */
  private readonly lowWaterMarks = new Map<string, number>()
  /** Calls by node. */
  private readonly calls = new Map<NodeId, Set<CallKey>>()
  /** Calls with an answer that no log had the decision for. It must have it in the end. */
  private readonly undecided = new Set<CallKey>()
  /** Where a command of each call was first decided. */
  private readonly called = new Map<CallKey, Pick<Decided, "lane" | "index">>()
  /** Executions at indexes whose decision no log has persisted yet, by lane and index. */
  private readonly unconfirmed = new Map<string, Array<Execution>>()
  /** States that nodes installed during the run, and states that they hold at its end. */
  private readonly states: Array<{
    readonly node: NodeId
    readonly what: "installed" | "holds"
    readonly state: Installed
  }> = []

  /** The checkers of earlier epochs. Some of these never took effect. */
  private readonly earlier: ReadonlyArray<DecisionChecker>
  private readonly skipped: number
  /** The sequential run: the state, and the calls that have run. */
  run: { readonly state: unknown; readonly ran: Ran } | undefined

  /**
   * @param end runs an Effect that `apply` returned; returns any other value as it is
   * @param earlier of the epochs before, in order
   * @param skipped the index after which the first epoch begins
   */
  constructor(
    fail: (what: string) => void,
    spec: ProtocolSpec,
    end: (result: unknown) => unknown = (result) => result,
    earlier: ReadonlyArray<DecisionChecker> = [],
    skipped = 0
  ) {
    this.skipped = skipped
    this.earlier = [...earlier]
    this.fail = fail
    this.spec = spec
    this.end = end
  }

  logged(node: NodeId, decided: Decided): void {
    const { lane, index } = decided
    const where = `${laneText(lane)}/${index}`
    const mine = setOf(this.ofNode, `${node} ${lane}`)
    if (mine.has(index)) this.fail(`at most once: node ${node} decided ${where} twice`)
    mine.add(index)
    for (const { call } of decided.items) {
      if (call === undefined) continue
      const name = callKey(call.session, call.index)
      setOf(this.calls, node).add(name)
      if (!this.called.has(name)) this.called.set(name, decided)
    }
    let indexes = this.lanes.get(lane)
    if (indexes === undefined) this.lanes.set(lane, (indexes = new Map()))
    const before = indexes.get(index)
    if (before === undefined) {
      indexes.set(index, decided)
      this.deciders.set(decided, node)
      for (const execution of this.unconfirmed.get(where) ?? []) this.confirm(execution, decided)
      this.unconfirmed.delete(where)
    } else if (!sameDecision(before, decided)) {
      const [mine, others] = [decided, before].map((it) => this.commandsOf(it))
      const first = `node ${this.deciders.get(before)}`
      this.fail(difference(`agreement: node ${node} decided ${where} as`, mine, first, others))
    }
  }

  /**
   * Records that a node's state machine has seen a command. The command must appear at the same
   * index in the final history, even if the node crashes before it persists the decision.
   */
  applied(node: NodeId, command: object, { lane, index, call }: ApplyContext): void {
    const codec = this.spec.stateful!.application!.command
    const execution = { node, call: call && keyOf(call), command: codec.encode(command) }
    const decided = this.lanes.get(lane)?.get(index)
    if (decided !== undefined) return this.confirm(execution, decided)
    const where = `${laneText(lane)}/${index}`
    this.unconfirmed.set(where, [...(this.unconfirmed.get(where) ?? []), execution])
  }

  private confirm(execution: Execution, decided: Decided): void {
    const codec = this.spec.stateful!.application!.command
    const isDecided = decided.items.some(({ call, command }) => {
      if ((call && callKey(call.session, call.index)) !== execution.call) return false
      // A faulty client may have used a different encoding of the same message.
      const message = decoded(codec, command)
      return message !== undefined && bytesEqual(codec.encode(message), execution.command)
    })
    if (isDecided) return
    const where = `${laneText(decided.lane)}/${decided.index}`
    const applied = `durability: at ${where}, node ${execution.node} applied`
    const command = codec.decode(execution.command)
    this.fail(difference(applied, command, "the group decided", this.commandsOf(decided)))
  }

  /** For people to read. */
  private commandsOf({ items }: Decided): unknown {
    const codec = this.spec.stateful?.application?.command
    return items.map(({ command: bytes, call }) => {
      const command = (codec && decoded(codec, bytes)) ?? bytes
      return call === undefined
        ? command
        : { command, of: callText(callKey(call.session, call.index)) }
    })
  }

  /** A node installed a state instead of running the commands that it missed. */
  installed(node: NodeId, state: Installed): void {
    const mine = setOf(this.ofNode, `${node} ${state.lane}`)
    for (let index = this.skipped + 1; index <= state.index; index++) mine.add(index)
    this.states.push({ node, what: "installed", state })
  }

  /** The state of a node's application at the end of the run. */
  held(node: NodeId, state: Installed): void {
    // The sequential run is compared only between two batches.
    const whole = (decodePlain(state.body) as ReadonlyArray<unknown>)[0] === 0
    if (whole) this.states.push({ node, what: "holds", state })
  }

  /** True if the node's application has run the call, or got a state in which it ran. */
  ranAt(node: NodeId, call: CallKey): boolean {
    const decided = this.called.get(call)
    return decided !== undefined && this.finishedAt(node, decided.lane, decided.index)
  }

  decidedAt(node: NodeId, call: CallKey): boolean {
    return this.calls.get(node)?.has(call) ?? false
  }

  raisedLowWaterMark(node: NodeId, { lane, index }: LowWaterMark): void {
    this.lowWaterMarks.set(`${node} ${lane}`, index)
  }

  finishedAt(node: NodeId, lane: LaneKey, index: number): boolean {
    if (index < (this.lowWaterMarks.get(`${node} ${lane}`) ?? 1)) return true
    return this.ofNode.get(`${node} ${lane}`)?.has(index) ?? false
  }

  /** Of the epoch before this one that took effect. */
  private get before(): DecisionChecker | undefined {
    return this.earlier.findLast((one) => one.lanes.size > 0)
  }

  /** The first index of the lane in this epoch. */
  private first(lane: string): number {
    return (this.before?.last(lane) ?? this.skipped) + 1
  }

  /** The index at which the last call has ended the epoch; `undefined` if it has not run. */
  last(lane: string): number | undefined {
    const indexes = this.lanes.get(lane) ?? new Map<number, Decided>()
    const last = [...indexes].filter(([, { items }]) => items.some(isLastCall))
    return last.length === 0 ? undefined : Math.min(...last.map(([index]) => index))
  }

  /** Finds an index that some correct nodes never decided, or a hole below a decided index. */
  missing(correct: ReadonlyArray<NodeId>): string | undefined {
    for (const call of this.undecided) if (!this.called.has(call)) return this.lost(call)
    for (const [where, [first]] of this.unconfirmed)
      return `durability: node ${first!.node} applied ${where}, which the group never decided`
    for (const [lane, all] of this.lanes) {
      const [first, last = Number.POSITIVE_INFINITY] = [this.first(lane), this.last(lane)]
      const indexes = [...all.keys()].filter((index) => index <= last)
      for (let index = first; index < first + indexes.length; index++)
        if (!all.has(index))
          return `hole: no node decided ${laneText(lane)}/${index}, but later ones`
      for (const node of correct) {
        const mine = this.ofNode.get(`${node} ${lane}`)
        const index = indexes.find((index) => mine?.has(index) !== true)
        if (index === undefined) continue
        return `totality: ${laneText(lane)}/${index} is decided, but never at node ${node}`
      }
    }
    return undefined
  }

  /** Nodes may answer before their logs have the decision. */
  get mayForget(): boolean {
    return this.spec.stateful?.application?.mayForget === true
  }

  /** An answer that a client accepted must come from a decided command. */
  accepted(call: CallKey): void {
    if (this.spec.stateful?.application === undefined || this.called.has(call)) return
    if (this.mayForget) this.undecided.add(call)
    else this.fail(this.lost(call))
  }
  private lost(call: CallKey): string {
    return `lost: a client has an answer to ${callText(call)}, which no node decided`
  }

  /** The first place in a lane of each call. */
  places(): ReadonlyMap<CallKey, Place> {
    const places = new Map<CallKey, Place>()
    for (const [lane, indexes] of this.lanes) {
      for (const index of [...indexes.keys()].sort((a, b) => a - b)) {
        for (const [at, { call }] of indexes.get(index)!.items.entries()) {
          const name = call && callKey(call.session, call.index)
          if (name !== undefined && !places.has(name)) places.set(name, { lane, index, at })
        }
      }
    }
    return places
  }

  /** Runs the decided commands one after the other, and compares with the nodes' answers. */
  replay(answer: (call: CallKey) => Uint8Array | undefined): void {
    const application = this.spec.stateful?.application
    if (application === undefined) return
    this.run = this.before?.run ?? { state: application.initial(), ran: new Map() }
    const { state, ran } = this.run
    for (const lane of [...this.lanes.keys()].sort()) {
      const indexes = this.lanes.get(lane)!
      const first = this.first(lane)
      this.compareState(lane, first - 1, state)
      const last = this.last(lane) ?? first + indexes.size - 1
      for (let index = first; index <= last; index++) {
        const decided = indexes.get(index)
        if (decided === undefined) {
          this.checkBehind(lane, index, answer)
          break
        }
        for (const item of decided.items) {
          if (isLastCall(item)) break
          const call = item.call && viewOf(item.call)
          if (call !== undefined && !runsNow(ran, call)) continue
          const command = decoded(application.command, item.command)
          // Nodes refuse such a command alike, and it changes nothing.
          if (command === undefined) continue
          const { stateBytesMax } = LIMITS
          const context = { lane, index, call, stateBytesMax, tentative: false }
          const ended = this.end(unlessRejected(() => application.apply(state, command, context)))
          const result = typeof ended === "function" ? ended(state) : ended
          if (call !== undefined) this.compare(call, result, answer)
        }
        this.compareState(lane, index, state)
      }
    }
  }

  /** No node may run a command behind an index that nobody decided, so none has an answer. */
  private checkBehind(
    lane: LaneKey,
    hole: number,
    answer: (call: CallKey) => Uint8Array | undefined
  ) {
    for (const [name, place] of this.places()) {
      if (place.lane !== lane || place.index < hole || answer(name) === undefined) continue
      const where = `${laneText(lane)}/${hole}`
      this.fail(`hole: ${callText(name)} got an answer, but no node decided ${where} before it`)
    }
  }

  private compareState(lane: LaneKey, index: number, state: unknown): void {
    for (const { node, what, state: given } of this.states) {
      if (given.lane !== lane || given.index !== index) continue
      const [, , held] = decodePlain(given.body) as ReadonlyArray<unknown>
      if (bytesEqual(encodePlain(held), encodePlain(state))) continue
      const mine = `state: node ${node} ${what} at ${laneText(lane)}/${index}`
      this.fail(difference(mine, held, "a sequential run gives", state))
    }
  }

  private compare(
    call: CallView,
    result: unknown,
    answer: (call: CallKey) => Uint8Array | undefined
  ) {
    const name = keyOf(call)
    const method = this.spec.methods.find((m) => m.name === call.method)
    const given = answer(name)
    if (method === undefined || given === undefined || result === undefined) return
    const expected = method.output.encode(result as object)
    if (bytesEqual(expected, given)) return
    const [answered, wanted] = [given, expected].map((it) => decoded(method.output, it) ?? it)
    const got = `sequential: ${callText(name)} got`
    this.fail(difference(got, answered, "a sequential run gives", wanted))
  }
}

/** The calls that have run, by session. */
type Ran = Map<LaneKey, Set<number>>

/** A call runs once, also if it is decided twice, and not if it is much older than the newest. */
const runsNow = (ran: Ran, { session, index }: CallView): boolean => {
  const key = laneOfBytes(session)
  const indexes = ran.get(key) ?? new Set()
  const tooOld = Math.max(0, ...indexes) - REPLICATED.callsMax
  if (indexes.has(index) || index <= tooOld) return false
  ran.set(key, indexes.add(index))
  return true
}

/** A rejected command changes nothing and has no reply. */
const unlessRejected = (apply: () => unknown): unknown => {
  try {
    return apply()
  } catch (thrown) {
    if (thrown instanceof Rejection) return undefined
    throw thrown
  }
}

const isLastCall = ({ call }: Item): boolean => call !== undefined && isLastSession(call.session)

const keyOf = ({ session, index }: CallView): CallKey => callKey(laneOfBytes(session), index)

const viewOf = ({ session, index, method }: CallName): CallView =>
  new CallView(session, index, method)

const sameDecision = (a: Decided, b: Decided): boolean =>
  a.protocol === b.protocol && sameBatch(a.items, b.items)

const setOf = <K, V>(sets: Map<K, Set<V>>, key: K): Set<V> => {
  let set = sets.get(key)
  if (set === undefined) sets.set(key, (set = new Set()))
  return set
}

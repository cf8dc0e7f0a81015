import { bytesEqual } from "../../base/bytes.ts"
import { type Limits, REPLY_CACHE_LIMITS } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import {
  batchesEqual,
  CallView,
  isStopSign,
  type ParsedCallId
} from "../../server/engine/types/batch.ts"
import {
  type ApplyContext,
  type ProtocolSpec,
  tryDecode
} from "../../server/engine/types/protocol.ts"
import type {
  DecidedEntry,
  InstalledEntry,
  WatermarkEntry
} from "../../server/engine/types/walRecord.ts"
import { decodeState, encodeState } from "../../state/stateCodec.ts"
import { decodeLane, type LaneKey } from "../../wire/messages/laneKey.ts"
import type { Fail, Violation } from "../linearizability/propertyViolation.ts"
import type { Steps } from "../simulator/time/userCode.ts"
import { type CallFormatter, type CallKey, formatCallKey, toCallKey } from "./callKey.ts"
import type { OrderPosition } from "./checkRealTime.ts"
import { contrast } from "./diff.ts"

type ResolveEffect = (result: unknown) => Steps<unknown>

/** A call of a state machine's `apply` function. */
interface Execution {
  readonly node: NodeId
  readonly call: CallKey | undefined
  readonly command: Uint8Array
}

/**
 * Checks the safety and liveness of state machine replication.
 *
 * The checker collects decisions from the WALs of correct nodes. All of these nodes must decide the
 * same commands at each index of a lane, and each node must decide every index exactly once. At the
 * end of the run, the checker executes the decided commands sequentially on a reference state
 * machine, which must reproduce the nodes' replies and states.
 *
 * Each epoch has its own checker. The next epoch continues at the index after the stop sign, with
 * the state that the commands before the stop sign produced.
 */
export class DecisionChecker {
  private readonly fail: Fail
  private readonly spec: ProtocolSpec
  private readonly resolveEffect: ResolveEffect | undefined
  /** Decisions by lane, then by index. */
  private readonly lanes = new Map<string, Map<number, DecidedEntry>>()
  /** The first node to log each decision. */
  private readonly deciders = new Map<DecidedEntry, NodeId>()
  /** The indexes that each node has decided or skipped by state transfer, keyed by "node lane". */
  private readonly indexesByNode = new Map<string, Set<number>>()
  /** The low watermarks, keyed by "node lane". The node has finished all lower indexes. */
  private readonly lowWatermarks = new Map<string, number>()
  /** The calls that each node has decided. */
  private readonly calls = new Map<NodeId, Set<CallKey>>()
  /**
   * The calls whose result a client accepted before any WAL contained their decision, as
   * `sendBeforeSync` permits. Each of these calls must be decided by the end of the run.
   */
  private readonly undecided = new Set<CallKey>()
  /** The lane and the lowest index of the logged decisions that contain each call. */
  private readonly firstDecisions = new Map<CallKey, Pick<DecidedEntry, "lane" | "index">>()
  /** Executions that await comparison with their index's decision, which is not in any WAL yet. */
  private readonly unconfirmed = new Map<string, Array<Execution>>()
  /** The snapshots that nodes installed during the run, and the nodes' final states. */
  private readonly states: Array<{
    readonly node: NodeId
    readonly verb: "installed" | "holds"
    readonly state: InstalledEntry
  }> = []

  /** The checkers of earlier epochs. */
  private readonly earlier: ReadonlyArray<DecisionChecker>
  private readonly skipped: number
  private readonly formatCall: CallFormatter
  /** The state of the reference execution, and the calls that it has executed. */
  reference: { readonly state: unknown; readonly ran: ExecutedCalls } | undefined

  /**
   * @param resolveEffect runs an Effect that `apply` returned, and returns other values unchanged
   * @param earlier the checkers of the preceding epochs, in order
   * @param skipped the number of indexes that the run skips at its start, to test for overflows
   */
  constructor(
    fail: Fail,
    spec: ProtocolSpec,
    resolveEffect?: ResolveEffect,
    earlier: ReadonlyArray<DecisionChecker> = [],
    skipped = 0,
    formatCall = formatCallKey
  ) {
    this.formatCall = formatCall
    this.skipped = skipped
    this.earlier = [...earlier]
    this.fail = fail
    this.spec = spec
    this.resolveEffect = resolveEffect
  }

  onLogged(node: NodeId, decided: DecidedEntry): void {
    const { lane, index } = decided
    const nodeIndexes = getOrCreateSet(this.indexesByNode, `${node} ${lane}`)
    const instance = toCallKey(lane, index)
    if (nodeIndexes.has(index)) {
      const detail = `node ${node} decided ${instance} twice`
      this.fail({ property: "at most once", nodes: [node], instance, detail })
    }
    nodeIndexes.add(index)
    this.onDecided(node, decided)
  }

  /** Records a decision that is final, whether or not it is in the node's log. */
  onDecided(node: NodeId, decided: DecidedEntry): void {
    const { lane, index } = decided
    const instance = toCallKey(lane, index)
    for (const { call } of decided.items) {
      if (call === undefined) continue
      const callKey = toCallKey(call.session, call.index)
      getOrCreateSet(this.calls, node).add(callKey)
      // A view change can order a call twice, and nodes may decide the higher index first.
      const first = this.firstDecisions.get(callKey)
      if (first === undefined || index < first.index) this.firstDecisions.set(callKey, decided)
    }
    let indexes = this.lanes.get(lane)
    if (indexes === undefined) this.lanes.set(lane, (indexes = new Map()))
    const existing = indexes.get(index)
    if (existing === undefined) {
      indexes.set(index, decided)
      this.deciders.set(decided, node)
      for (const execution of this.unconfirmed.get(instance) ?? []) this.confirm(execution, decided)
      this.unconfirmed.delete(instance)
    } else if (!isSameDecision(existing, decided)) {
      const [own, other] = [decided, existing].map((it) => this.describeCommands(it))
      const first = this.deciders.get(existing)!
      const label = `node ${node} decided ${instance} as`
      const diff = contrast(label, own, `but node ${first} decided`, other)
      this.fail({ property: "agreement", nodes: [node, first], instance, ...diff })
    }
  }

  /**
   * Records that a node's state machine has seen a command. The command must appear at the same
   * index in the final history, even if the node crashes before it persists the decision.
   */
  onApplied(node: NodeId, command: object, { lane, index, call }: ApplyContext): void {
    const codec = this.spec.stateful!.stateMachine!.command
    const execution = { node, call: call && getCallKey(call), command: codec.encode(command) }
    const decided = this.lanes.get(lane)?.get(index)
    if (decided !== undefined) return this.confirm(execution, decided)
    const instance = toCallKey(lane, index)
    this.unconfirmed.set(instance, [...(this.unconfirmed.get(instance) ?? []), execution])
  }

  private confirm(execution: Execution, decided: DecidedEntry): void {
    const codec = this.spec.stateful!.stateMachine!.command
    const isDecided = decided.items.some(({ call, command }) => {
      if ((call && toCallKey(call.session, call.index)) !== execution.call) return false
      // Compare the command after re-encoding it. A message has many valid encodings, and a faulty
      // client may have sent different bytes than this codec produces.
      const message = tryDecode(codec, command)
      return message !== undefined && bytesEqual(codec.encode(message), execution.command)
    })
    if (isDecided) return
    const instance = toCallKey(decided.lane, decided.index)
    const applied = `at ${instance}, node ${execution.node} applied`
    const command = codec.decode(execution.command)
    const diff = contrast(applied, command, "but the group decided", this.describeCommands(decided))
    this.fail({ property: "durability", nodes: [execution.node], instance, ...diff })
  }

  /** Decodes the commands of a decision for a failure message. */
  private describeCommands({ items }: DecidedEntry): unknown {
    const codec = this.spec.stateful?.stateMachine?.command
    return items.map(({ command: bytes, call }) => {
      const command = (codec && tryDecode(codec, bytes)) ?? bytes
      return call === undefined
        ? command
        : { command, from: this.formatCall(toCallKey(call.session, call.index)) }
    })
  }

  /** Records that a node installed a snapshot instead of executing the commands that it missed. */
  onInstalled(node: NodeId, state: InstalledEntry): void {
    const nodeIndexes = getOrCreateSet(this.indexesByNode, `${node} ${state.lane}`)
    for (let index = this.skipped + 1; index <= state.index; index++) nodeIndexes.add(index)
    this.states.push({ node, verb: "installed", state })
  }

  /** Records the state of a node's state machine at the end of the run. */
  onFinalState(node: NodeId, state: InstalledEntry): void {
    // The first element of a snapshot is the node's position within a batch of commands. `replay`
    // compares states only after whole batches, so it has no counterpart for any other position.
    const isAtBatchBoundary = (decodeState(state.body) as ReadonlyArray<unknown>)[0] === 0
    if (isAtBatchBoundary) this.states.push({ node, verb: "holds", state })
  }

  /** Returns true if the node has finished the call's index, possibly through state transfer. */
  hasExecuted(node: NodeId, call: CallKey): boolean {
    const decided = this.firstDecisions.get(call)
    return decided !== undefined && this.hasFinished(node, decided.lane, decided.index)
  }

  hasDecided(node: NodeId, call: CallKey): boolean {
    return this.calls.get(node)?.has(call) ?? false
  }

  onLowWatermark(node: NodeId, { lane, index }: WatermarkEntry): void {
    this.lowWatermarks.set(`${node} ${lane}`, index)
  }

  hasFinished(node: NodeId, lane: LaneKey, index: number): boolean {
    if (index < (this.lowWatermarks.get(`${node} ${lane}`) ?? 1)) return true
    return this.indexesByNode.get(`${node} ${lane}`)?.has(index) ?? false
  }

  private get previous(): DecisionChecker | undefined {
    return this.earlier.at(-1)
  }

  /** The first index of the lane in this epoch. */
  private getFirstIndex(lane: string): number {
    return (this.previous?.getStopIndex(lane) ?? this.skipped) + 1
  }

  /** Returns the index of the stop sign that ended the epoch, or `undefined` if there is none. */
  getStopIndex(lane: string): number | undefined {
    const indexes = this.lanes.get(lane) ?? new Map<number, DecidedEntry>()
    const stopSigns = [...indexes].filter(([, { items }]) => items.some(isStopSign))
    return stopSigns.length === 0 ? undefined : Math.min(...stopSigns.map(([index]) => index))
  }

  /** Finds an index that some correct nodes never decided, or a hole below a decided index. */
  checkLiveness(correct: ReadonlyArray<NodeId>): Violation | undefined {
    for (const call of this.undecided)
      if (!this.firstDecisions.has(call)) return this.describeLost(call)
    for (const [instance, [first]] of this.unconfirmed) {
      const detail = `node ${first!.node} applied ${instance}, which the group never decided`
      return { property: "durability", nodes: [first!.node], instance, detail }
    }
    for (const [lane, decisions] of this.lanes) {
      const [first, last = Number.POSITIVE_INFINITY] = [
        this.getFirstIndex(lane),
        this.getStopIndex(lane)
      ]
      const indexes = [...decisions.keys()].filter((index) => index <= last)
      for (let index = first; index < first + indexes.length; index++) {
        if (decisions.has(index)) continue
        const instance = toCallKey(lane, index)
        const detail = `no node decided ${instance}, although later indexes are decided`
        return { property: "hole", instance, detail }
      }
      for (const node of correct) {
        const nodeIndexes = this.indexesByNode.get(`${node} ${lane}`)
        const index = indexes.find((index) => nodeIndexes?.has(index) !== true)
        if (index === undefined) continue
        const instance = toCallKey(lane, index)
        const detail = `${instance} is decided, but not on node ${node}`
        return { property: "totality", nodes: [node], instance, detail }
      }
    }
    return undefined
  }

  /** Whether nodes may reply before the decision is durable. */
  get sendBeforeSync(): boolean {
    return this.spec.stateful?.stateMachine?.sendBeforeSync === true
  }

  /** Checks that a result that a client accepted comes from a decided command. */
  onAccepted(call: CallKey): void {
    if (this.spec.stateful?.stateMachine === undefined || this.firstDecisions.has(call)) return
    if (this.sendBeforeSync) this.undecided.add(call)
    else this.fail(this.describeLost(call))
  }
  private describeLost(call: CallKey): Violation {
    const detail = `${this.formatCall(call)} was acknowledged, but no node decided it`
    return { property: "durability", instance: call, detail }
  }

  /** Returns the first position at which each call appears in a lane. */
  getPositions(): ReadonlyMap<CallKey, OrderPosition> {
    const positions = new Map<CallKey, OrderPosition>()
    for (const [lane, indexes] of this.lanes) {
      for (const index of [...indexes.keys()].sort((a, b) => a - b)) {
        for (const [offset, { call }] of indexes.get(index)!.items.entries()) {
          const callKey = call && toCallKey(call.session, call.index)
          if (callKey !== undefined && !positions.has(callKey))
            positions.set(callKey, { lane, index, offset })
        }
      }
    }
    return positions
  }

  /** Executes the decided commands sequentially, and compares the nodes' replies and states. */
  *replay(
    getReply: (call: CallKey) => Uint8Array | undefined,
    { stateBytesMax, bodyBytesMax }: Pick<Limits, "stateBytesMax" | "bodyBytesMax">
  ): Steps<void> {
    const stateMachine = this.spec.stateful?.stateMachine
    if (stateMachine === undefined) return
    this.reference = this.previous?.reference ?? { state: stateMachine.initial(), ran: new Map() }
    const { state, ran } = this.reference
    for (const lane of [...this.lanes.keys()].sort()) {
      const indexes = this.lanes.get(lane)!
      const first = this.getFirstIndex(lane)
      this.compareState(lane, first - 1, state)
      const last = this.getStopIndex(lane) ?? first + indexes.size - 1
      for (let index = first; index <= last; index++) {
        const decided = indexes.get(index)
        if (decided === undefined) {
          this.checkAfterHole(lane, index, getReply)
          break
        }
        for (const item of decided.items) {
          if (isStopSign(item)) break
          const call = item.call && toCallView(item.call)
          if (call !== undefined && !markExecuted(ran, call)) continue
          const command = tryDecode(stateMachine.command, item.command)
          // Every node rejects a malformed command without changing its state.
          if (command === undefined) continue
          const context = { lane, index, call, stateBytesMax, bodyBytesMax, tentative: false }
          const applied = stateMachine.apply(state, command, context)
          const resolved = this.resolveEffect ? yield* this.resolveEffect(applied) : applied
          const result = typeof resolved === "function" ? resolved(state) : resolved
          if (call !== undefined) this.compareResult(call, result, getReply)
        }
        this.compareState(lane, index, state)
      }
    }
  }

  /**
   * Checks that no call ordered after the undecided index `hole` has a reply. Commands execute in
   * index order, so a reply would mean that a node has skipped the hole.
   */
  private checkAfterHole(
    lane: LaneKey,
    hole: number,
    getReply: (call: CallKey) => Uint8Array | undefined
  ) {
    for (const [callKey, position] of this.getPositions()) {
      if (position.lane !== lane || position.index < hole || getReply(callKey) === undefined)
        continue
      const [call, instance] = [this.formatCall(callKey), toCallKey(lane, hole)]
      const detail = `${call} completed, but the earlier index ${instance} is undecided`
      this.fail({ property: "hole", instance, detail })
    }
  }

  private compareState(lane: LaneKey, index: number, reference: unknown): void {
    for (const { node, verb, state: snapshot } of this.states) {
      if (snapshot.lane !== lane || snapshot.index !== index) continue
      const state = this.spec.stateful?.stateMachine?.toSnapshot?.(reference) ?? reference
      const [, , nodeState] = decodeState(snapshot.body) as ReadonlyArray<unknown>
      if (bytesEqual(encodeState(nodeState), encodeState(state))) continue
      const instance = toCallKey(lane, index)
      const label = `at ${instance}, node ${node} ${verb}`
      const diff = contrast(label, nodeState, "but a sequential execution produces", state)
      this.fail({ property: "state", nodes: [node], instance, ...diff })
    }
  }

  private compareResult(
    call: CallView,
    result: unknown,
    getReply: (call: CallKey) => Uint8Array | undefined
  ) {
    const callKey = getCallKey(call)
    const method = this.spec.methods.find((m) => m.name === call.method)
    const actual = getReply(callKey)
    if (method === undefined || actual === undefined || result === undefined) return
    const expected = method.output.encode(result as object)
    if (bytesEqual(expected, actual)) return
    const [actualReply, expectedReply] = [actual, expected].map(
      (it) => tryDecode(method.output, it) ?? it
    )
    const label = `${this.formatCall(callKey)} returned`
    const diff = contrast(label, actualReply, "but a sequential execution returns", expectedReply)
    this.fail({ property: "sequential", instance: callKey, ...diff })
  }
}

/** The indexes of the executed calls, by session. */
type ExecutedCalls = Map<LaneKey, Set<number>>

/**
 * Models how nodes deduplicate calls. Returns false if the call must be skipped, for one of two
 * reasons: it has already executed, or it is older than every call in its session's reply cache, so
 * that a node can no longer tell whether it has executed.
 */
const markExecuted = (executed: ExecutedCalls, { session, index }: CallView): boolean => {
  const key = decodeLane(session)
  const indexes = executed.get(key) ?? new Set()
  const tooOld = Math.max(0, ...indexes) - REPLY_CACHE_LIMITS.callsMax
  if (indexes.has(index) || index <= tooOld) return false
  executed.set(key, indexes.add(index))
  return true
}

const getCallKey = ({ session, index }: CallView): CallKey => toCallKey(decodeLane(session), index)

const toCallView = ({ session, index, method }: ParsedCallId): CallView =>
  new CallView(session, index, method)

const isSameDecision = (a: DecidedEntry, b: DecidedEntry): boolean =>
  a.protocol === b.protocol && batchesEqual(a.items, b.items)

const getOrCreateSet = <K, V>(sets: Map<K, Set<V>>, key: K): Set<V> => {
  let set = sets.get(key)
  if (set === undefined) sets.set(key, (set = new Set()))
  return set
}

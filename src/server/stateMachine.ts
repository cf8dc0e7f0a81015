/**
 * The application of one protocol: the decisions that it has not run yet, and its state. It runs
 * the indexes of one lane in order, each once, the same on every node.
 */
import { assert } from "../base/assert.ts"
import { bytesEqual, NO_BYTES } from "../base/bytes.ts"
import { thrownText } from "../base/errorMessage.ts"
import { mayHold } from "../base/fairShare.ts"
import type { NodeId } from "../base/NodeId.ts"
import { lastOf } from "../base/runToEnd.ts"
import { BlobLists, type Sha256 } from "../state/blob.ts"
import { copyPlain } from "../state/clone.ts"
import { capture, decodeSteps, letRest } from "../state/stateCodec.ts"
import { isMadeOfTables, recordChanges, type Table, tablesOf } from "../state/Table.ts"
import { isLastSession, type LaneKey } from "../wire/messages/laneKey.ts"
import type { MethodId } from "../wire/messages/message.ts"
import type { NodeState } from "./engine.ts"
import { failureOf } from "./handlers/directives.ts"
import type { Protocol } from "./handlers/registry.ts"
import type { Instance, ProtocolLane } from "./lanes.ts"
import { askDroppedIn } from "./peers.ts"
import { answerCall, answerKept, answerTentatively } from "./replies.ts"
import { isKept, keyOf, RanCalls } from "./replyCache.ts"
import type { Answer } from "./sessions.ts"
import { StateDigests } from "./stateDigests.ts"
import { type Batch, type CallName, CallView, type Item, sameBatch } from "./types/batch.ts"
import type { Input } from "./types/input.ts"
import type {
  Decided,
  Installed,
  InstalledPart,
  LogEntry,
  LowWaterMark
} from "./types/logRecord.ts"
import { type ApplicationSpec, type ApplyContext, decoded } from "./types/protocol.ts"
import { Rejection } from "./types/rejection.ts"
import { type FetchedState, Snapshot } from "./types/snapshot.ts"

/** An index that ran before it was decided. */
interface Ahead {
  readonly index: number
  readonly batch: Batch
  readonly runs: Array<Run>
  /** Take back what the runs have changed. */
  readonly undos: Array<() => void>
}

export class Application {
  readonly protocol: Protocol
  readonly lane: ProtocolLane
  readonly spec: ApplicationSpec
  /** The token of the Effect that runs for the next item; 0 if none runs. */
  token = 0
  /** The protocol has offered the state after this index to other members; 0: none. */
  offered = 0
  /** The offered state, as long as members may ask for it. */
  offer: Snapshot | undefined
  /** Indexes after which the node takes a snapshot. The log has those that have not run. */
  readonly snapshotsAt = new Set<number>()
  readonly reads = new WaitingReads()
  private readonly node: NodeState
  private readonly lists: BlobLists
  private readonly digests: StateDigests
  /** Only this class writes these two. */
  state: unknown
  ran = new RanCalls()
  /** Those of the state. A state of many fields is searched for them once for each snapshot. */
  private tables: ReadonlyArray<Table<unknown>> = []
  /** Decided batches that have not run to the end, by index. */
  private readonly decided = new Map<number, Batch>()
  /** Decided indexes that a power failure could still undo, with the tokens of their barriers. */
  private readonly held = new Map<number, number>()
  /** Batches that ran, above the low-water mark. A second decision must equal the first. */
  private readonly kept = new Map<number, Batch>()
  /** Number of items that have run of the index after `lane.applied`. */
  private done = 0
  private effect: Run | undefined
  /** Indexes that ran before their decision, from `lane.applied + 1` on. */
  private ahead: Array<Ahead> = []
  /** The calls in `ahead`. */
  private readonly calledAhead = new Set<string>()
  /** Batches that run before their decision, once every index below has run. */
  private readonly proposed = new Map<number, Batch>()
  /** The operator was told that little room is left. */
  isFilled = false
  private latest: Snapshot | undefined
  /** Members that lag wait for it. */
  private preparing: { readonly snapshot: Snapshot; askedMs: number; isGiven: boolean } | undefined
  /** Decodes the state that the node has fetched. */
  private fetched: Generator<number, unknown> | undefined
  /** Parts of a state that the log has and that is not whole yet. */
  private collected: Array<Uint8Array> = []

  constructor(
    node: NodeState,
    protocol: Protocol,
    lane: ProtocolLane,
    spec: ApplicationSpec,
    sha256: Sha256 | undefined
  ) {
    this.node = node
    this.protocol = protocol
    this.lane = lane
    this.spec = spec
    this.lists = new BlobLists(node.limits.fetchChunkBytes, sha256)
    this.digests = new StateDigests(this.lists.hash)
    this.state = spec.initial()
    this.tables = tablesOf(this.state)
  }

  static all(node: NodeState, sha256: Sha256 | undefined): Map<MethodId, Application> {
    const all = new Map<MethodId, Application>()
    for (const protocol of node.handlers.protocols.values()) {
      const lane = node.lanes.get(protocol.lane ?? "")
      const spec = protocol.spec.stateful?.application
      if (spec !== undefined && lane !== undefined)
        all.set(protocol.id, new Application(node, protocol, lane, spec, sha256))
    }
    return all
  }

  /** Runs code of the application. If it throws, its state differs from the other nodes'. */
  guard(run: () => void): void {
    try {
      run()
    } catch (thrown) {
      const where = `${this.lane.key}/${this.lane.applied + 1}`
      this.node.halt(`the application threw at ${where}: ${thrownText(thrown)}`)
    }
  }

  /** Whether the application has opted in to tentative execution and its state can roll back. */
  get allowsTentative(): boolean {
    return this.spec.tentative === true && isMadeOfTables(this.state)
  }

  /** Bytes of the state, if the application counts them. */
  get bytes(): number | undefined {
    return this.spec.size?.(this.state)
  }

  /** The last call of the epoch has run, and nothing runs after it: src/server/stopSign.ts. */
  get ended(): boolean {
    return this.lastCall !== undefined
  }
  /** The session of the last call, which names the next epoch. */
  get lastCall(): LaneKey | undefined {
    return this.ran.lastCall(this.node.epoch.number)
  }

  /** Reads that found nothing may look at a newer state: see `readAgain`. */
  get readsDue(): boolean {
    return this.reads.isDue(this.lane.applied) && !this.ended
  }

  // ---------------------------------------------------------------- decisions

  /** Returns the entries for a checkpoint. A running Effect has not changed the state yet. */
  entries(): ReadonlyArray<LogEntry> {
    const { lane, protocol } = this
    const at = { protocol: protocol.id, lane: lane.key }
    const batches = [...this.kept, ...this.decided]
    const decided = batches.map(
      ([index, items]): LogEntry => ({
        kind: "decided",
        ...at,
        index,
        items
      })
    )
    const installed = this.keptState(this.offerToKeep ?? this.snapshot())
    const { index } = installed
    const offered = this.offered === index ? [{ kind: "offered", index } as const] : []
    const due = Array.from(this.snapshotsAt, (at) => ({ kind: "snapshotDue", index: at }) as const)
    const snapshots = [...offered, ...due].map((entry) => ({ ...entry, protocol: protocol.id }))
    return [installed, ...snapshots, ...decided]
  }

  /** The log takes the state part by part, and others its bytes. */
  keptState(snapshot: Snapshot): Installed {
    const { lane, protocol } = this
    return {
      kind: "installed",
      protocol: protocol.id,
      lane: lane.key,
      index: snapshot.index,
      snapshot,
      get body() {
        return snapshot.bytes
      }
    }
  }

  /** See src/server/fingerprint.ts. */
  get facts(): ReadonlyArray<unknown> {
    const { lane, done, token, state, ran, decided, kept, proposed, reads } = this
    const ahead = this.ahead.map(({ index, batch }) => [index, batch])
    const batches = [decided, kept, proposed].map((all) => [...all])
    return [lane.applied, done, token, state, ran.kept, batches, ahead, reads.facts]
  }

  /** After a restart the node runs the batches after this state again, and offers it as before. */
  private get offerToKeep(): Snapshot | undefined {
    const { offer, lane, kept } = this
    for (let at = offer?.index ?? lane.applied; at < lane.applied; at++)
      if (!kept.has(at + 1)) return undefined
    return offer
  }
  /**
   * The log is replayed, and has come to the offered state, or to one of which a snapshot is due.
   * If the epoch is over, the next one needs the last state, also where too few members are left to
   * boot this one.
   */
  get waitsForBoot(): boolean {
    const { offered, snapshotsAt, lane, node } = this
    if (node.booted || node.epoch.state === "over" || lane.applied === 0) return false
    if (lane.applied !== offered && !snapshotsAt.has(lane.applied)) return false
    return this.waiting < node.limits.applyAheadMax
  }

  /** The snapshots up to an index were taken, or nobody needs them any more. */
  dropSnapshots(index: number): void {
    for (const at of this.snapshotsAt) if (at <= index) this.snapshotsAt.delete(at)
  }

  /** Restores a batch that ran before the checkpoint. */
  recall(index: number, batch: Batch): void {
    if (this.lane.hasLowWaterMark && index >= this.lane.firstUnfinished) this.kept.set(index, batch)
  }

  /** Number of indexes that have not run to the end, decided or proposed. */
  get waiting(): number {
    return this.decided.size + this.proposed.size + this.ahead.length
  }

  at(index: number): Batch | undefined {
    return this.decided.get(index) ?? this.kept.get(index)
  }

  knows(index: number): boolean {
    return index <= this.lane.applied || this.decided.has(index)
  }

  decide(index: number, batch: Batch): void {
    assert(!this.knows(index), "an index is decided once")
    this.decided.set(index, batch)
    this.proposed.delete(index)
  }

  /** Prevents a decided index from being applied until {@link release} receives the token. */
  hold(index: number, batch: Batch, token: number): void {
    this.held.set(index, token)
    // Later indexes must not run tentatively on top of a batch that is known to have lost.
    const ahead = this.ahead.find((it) => it.index === index)
    if (ahead !== undefined && !sameBatch(ahead.batch, batch)) this.rollback(index)
  }

  /** Returns true if any index was waiting for this barrier or an earlier one. */
  release(token: number): boolean {
    const { size } = this.held
    for (const [index, barrier] of this.held) {
      if (barrier > token) break
      this.held.delete(index)
    }
    return this.held.size < size
  }

  /** The next batch and its next item, if the batch is decided and the decision is durable. */
  get next(): { readonly batch: Batch; readonly item: Item | undefined } | undefined {
    const batch = this.decided.get(this.lane.applied + 1)
    if (batch === undefined || this.held.has(this.lane.applied + 1)) return undefined
    // Commands after the last call do not run, also those of the same batch.
    if (!this.ended) return { batch, item: batch[this.done] }
    return this.done === 0 ? undefined : { batch, item: undefined }
  }

  /** Returns the items that ran ahead if they are now decided, and undoes them otherwise. */
  confirmed(batch: Batch): ReadonlyArray<Run> {
    const [first] = this.ahead
    if (first === undefined) return []
    if (sameBatch(first.batch, batch)) return this.ahead.shift()!.runs
    this.rollback(first.index)
    return []
  }

  /**
   * Runs a command, unless its call has run before.
   * @throws errors of the application
   */
  run(item: Item, index = this.lane.applied + 1, tentative = false): Run {
    const { call } = item
    if (this.hasRun(call)) return { call, result: REPEATED }
    if (call !== undefined && isLastSession(call.session)) return { call, result: undefined }
    const command = decoded(this.spec.command, item.command)
    if (command === undefined) return { call, result: MALFORMED }
    const view = call && new CallView(call.session, call.index, call.method)
    const { stateBytesMax } = this.node.limits
    const context: ApplyContext = {
      lane: this.lane.key,
      index,
      call: view,
      stateBytesMax,
      tentative
    }
    try {
      return { call, result: this.spec.apply(this.state, command, context) }
    } catch (thrown) {
      if (thrown instanceof Rejection) return { call, result: thrown }
      throw thrown
    }
  }

  private hasRun(call: CallName | undefined): boolean {
    if (call === undefined) return false
    const { calledAhead, ran } = this
    return !ran.mayRun(call) || (calledAhead.size > 0 && calledAhead.has(keyOf(call)))
  }

  await(token: number, run: Run): void {
    this.token = token
    this.effect = run
  }

  /** Takes the end of an Effect. */
  awaited(finish: Finish): Applied | undefined {
    const run = this.effect!
    this.token = 0
    return this.finish(run, finish(this.state))
  }

  /** Ends an item. Returns the answer if the item answers a call. */
  finish({ call }: Run, result: unknown): Applied | undefined {
    this.done++
    if (call === undefined) return undefined
    if (result === REPEATED) return { call, answer: this.ran.answer(call)! }
    const applied = this.answer(call, result)
    this.ran.add(call, applied?.answer)
    if (this.calledAhead.size > 0) this.calledAhead.delete(keyOf(call))
    return applied
  }

  private answer(call: CallName, result: unknown): Applied | undefined {
    if (result === undefined) return undefined
    if (result === MALFORMED) return { call, answer: { code: "malformed", body: NO_BYTES } }
    if (result instanceof Rejection) return { call, answer: rejected(result) }
    if (!this.protocol.methods.has(call.method)) return undefined
    // Method and result depend on messages of others. So a result that does not encode fails only
    // the call, on every node alike.
    try {
      return { call, answer: { body: this.encode(call, result) } }
    } catch (thrown) {
      const detail = `the result for ${call.method} of ${this.protocol.spec.name} is no reply: `
      return {
        call,
        answer: { code: "poisoned", detail: detail + thrownText(thrown), body: NO_BYTES }
      }
    }
  }

  private encode(call: CallName, result: unknown): Uint8Array {
    const body = this.protocol.methods.get(call.method)!.spec.output.encode(result as object)
    if (body.length <= this.node.limits.bodyBytesMax) return body
    throw new Error(`its result has ${body.length} bytes`)
  }

  /** Finishes the next index, because all its items have run. */
  pass(): void {
    this.done = 0
    // It keeps the pages that change from now on.
    this.latest = undefined
    const index = ++this.lane.applied
    letRest(this.tables)
    if (this.lane.hasLowWaterMark) this.kept.set(index, this.decided.get(index)!)
    this.decided.delete(index)
  }

  /** Deletes batches below the low-water mark. */
  forget(): void {
    const { firstUnfinished } = this.lane
    for (const index of this.kept.keys()) if (index < firstUnfinished) this.kept.delete(index)
    if (this.offer !== undefined && this.offer.index + 1 < firstUnfinished) this.offer = undefined
  }

  // ---------------------------------------------------------------- ahead of the decision

  propose(index: number, batch: Batch): void {
    const before = this.ahead.find((a) => a.index === index)
    if (before !== undefined && sameBatch(before.batch, batch)) return
    if (before !== undefined) this.rollback(index)
    this.proposed.set(index, batch)
  }

  /** Runs the proposed indexes up to the first hole. Returns tentative answers. */
  runAhead(): ReadonlyArray<Applied> {
    const answers: Array<Applied> = []
    while (this.done === 0 && this.token === 0 && !this.ended) {
      const index = this.lane.applied + this.ahead.length + 1
      const batch = this.proposed.get(index)
      if (batch === undefined) break
      this.proposed.delete(index)
      const runs: Array<Run> = []
      const undos: Array<() => void> = []
      this.ahead.push({ index, batch, runs, undos })
      for (const item of batch) {
        const [run, undo] = recordChanges(() => this.run(item, index, true))
        undos.push(undo)
        // The batch runs when it is decided. An Effect has changed nothing yet.
        if (this.node.isEffect(run.result) || !this.isSettled(run)) {
          this.rollback(index)
          break
        }
        runs.push(run)
        const { call, result } = run
        if (call === undefined || result === REPEATED) continue
        this.calledAhead.add(keyOf(call))
        const answer = this.answer(call, result)
        if (answer !== undefined) answers.push(answer)
      }
    }
    return answers
  }

  /**
   * Returns true if no call that has run ahead can decide whether this one runs. After the last
   * call none does.
   */
  private isSettled({ call }: Run): boolean {
    if (call === undefined) return true
    return !isLastSession(call.session) && this.ran.isSettled(call, this.calledAhead.size)
  }

  /** Undoes the indexes that ran ahead from `index` on, and drops the proposed ones. */
  rollback(index: number): void {
    while ((this.ahead.at(-1)?.index ?? 0) >= index) {
      const { runs, undos } = this.ahead.pop()!
      for (const undo of undos.reverse()) undo()
      for (const { call, result } of runs)
        if (call !== undefined && result !== REPEATED) this.calledAhead.delete(keyOf(call))
    }
    for (const at of this.proposed.keys()) if (at >= index) this.proposed.delete(at)
  }

  // ---------------------------------------------------------------- reads and snapshots

  /**
   * Returns `undefined` if the read waits for a later index.
   * @throws errors of the application, which fail only the call
   */
  read({ call, query }: Read): Uint8Array | undefined {
    this.rollback(this.lane.applied + 1)
    const reply = this.spec.read!(this.state, query)
    return reply === undefined ? undefined : this.encode(call, reply)
  }

  snapshot(): Snapshot {
    const index = this.lane.applied
    this.rollback(index + 1)
    // In the middle of a batch the snapshot also has the number of items that have run.
    if (this.latest?.index !== index || this.done !== 0) {
      const parts = capture([this.done, this.ran.kept, this.state])
      this.latest = new Snapshot(index, parts, this.lists)
      this.tables = tablesOf(this.state)
    }
    return this.latest
  }

  /** See `stateful.ts`. It returns the same until the next tick, so a handler may ask twice. */
  recentSnapshot(least: number, atMs: number): Snapshot | undefined {
    if (this.preparing === undefined || this.preparing.snapshot.index < least) {
      const snapshot = this.snapshot()
      snapshot.prepare(this.stepBytes)
      this.preparing = { snapshot, askedMs: atMs, isGiven: false }
    }
    const { preparing } = this
    preparing.askedMs = atMs
    preparing.isGiven = preparing.snapshot.isReady
    return preparing.isGiven ? preparing.snapshot : undefined
  }

  get isPreparing(): boolean {
    return this.preparing !== undefined || this.digests.isHashing
  }
  /** Goes on with a snapshot that somebody waits for. Drops one that he has got, or forgotten. */
  prepare(atMs: number): void {
    if (this.preparing === undefined) return
    const { snapshot, askedMs, isGiven } = this.preparing
    if (isGiven || atMs - askedMs > this.node.limits.fetchIdleMs) this.preparing = undefined
    else this.guard(() => void snapshot.prepare(this.stepBytes))
  }

  /** Starts a digest of the state if the protocol wants one and the applied index is due. */
  beginDigest(): void {
    const { node, lane, spec, protocol, digests } = this
    if (!digests.isDue(lane.applied) || !node.booted || !protocol.hooks.has("digested")) return
    this.rollback(lane.applied + 1)
    digests.begin(lane.applied, spec.comparable?.(this.state) ?? this.state)
    this.advanceDigest()
  }

  /** Hashes the next part of the state, and queues the hook once the digest is complete. */
  advanceDigest(): void {
    const digest = this.digests.advance(Math.min(this.stepBytes, DIGEST_STEP_BYTES))
    if (digest !== undefined) this.node.digests.push({ protocol: this.protocol, digest })
  }

  /** Bytes of a snapshot that are encoded or hashed in one step, which takes some milliseconds. */
  private get stepBytes(): number {
    return 4 * this.node.limits.logPartBytes
  }

  /** Takes a part of a state out of the log. */
  collect({ place, body }: InstalledPart): void {
    if (place === 0) this.collected = []
    this.collected.push(body)
  }

  /** Decodes the state of another node, or of the log. Returns `undefined` for other bytes. */
  decode(bytes: Uint8Array): unknown {
    return lastOf(this.decoding(bytes))
  }
  private *decoding(bytes: Uint8Array): Generator<number, unknown> {
    const pieces = bytes.length === 0 ? this.collected : [bytes]
    this.collected = []
    try {
      return yield* decodeSteps(pieces)
    } catch {
      return undefined
    }
  }

  /** Takes the bytes of a state that was fetched. {@link goOnFetched} decodes them. */
  beginDecoding(bytes: Uint8Array): void {
    this.fetched = this.decoding(bytes)
  }
  get isDecoding(): boolean {
    return this.fetched !== undefined
  }
  /** Decodes for some milliseconds. Returns what `decode` returns, after the last step. */
  goOnFetched(): { readonly parts: unknown } | undefined {
    for (let left = DECODED_FOR_ONE * this.stepBytes; left > 0; ) {
      const { done, value } = this.fetched!.next()
      if (done === true) {
        this.fetched = undefined
        return { parts: value }
      }
      left -= value
    }
    return undefined
  }

  /** Takes a state of {@link decode}. Returns false if it is no {@link snapshot}. */
  install(index: number, parts: unknown): boolean {
    if (!Array.isArray(parts) || parts.length !== 3 || !isCount(parts[0])) return false
    if (!isKept(parts[1])) return false
    this.done = parts[0]
    this.ran = new RanCalls(parts[1])
    this.state = parts[2]
    this.tables = tablesOf(this.state)
    this.ahead = []
    this.calledAhead.clear()
    this.skip(index)
    return true
  }

  /** The state may lack the last commands of the group: see `quorate recover`. */
  recover(name: string): void {
    this.rollback(this.lane.applied + 1)
    this.guard(() => this.spec.recovered?.(this.state, name))
    this.latest = undefined
  }

  /** Begins with the state of an application that has ended, unless this one has its own. */
  inherit({ state, ran, lane }: Application): void {
    if (this.lane.applied >= lane.applied) return
    this.state = copyPlain(state)
    this.tables = tablesOf(this.state)
    this.ran = ran.copy()
    this.skip(lane.applied)
  }

  /** Skips the indexes up to `index`, which the state includes. */
  private skip(index: number): void {
    for (const table of [this.decided, this.proposed]) {
      for (const at of table.keys()) if (at <= index) table.delete(at)
    }
    this.dropSnapshots(index)
    this.lane.applied = index
    if (!this.lane.hasLowWaterMark) this.lane.raise(index + 1)
  }
}

/** Digests are routine work, so their steps are short enough not to delay calls noticeably. */
const DIGEST_STEP_BYTES = 524_288

/** So many bytes are decoded in the time of one that is encoded and hashed. */
const DECODED_FOR_ONE = 4

/**
 * Returns the number of the last epoch that had ended when the snapshot was taken.
 * @param pieces its bytes, as {@link decodeSteps} takes them
 */
export const endedEpochs = (pieces: Array<Uint8Array>): number => {
  const [, ran] = lastOf(decodeSteps(pieces)) as [number, object, unknown]
  return new RanCalls(ran).endedEpochs
}

const isCount = (value: unknown): value is number =>
  Number.isSafeInteger(value) && Number(value) >= 0

// ---------------------------------------------------------------- running what is decided

// The vote does not wait for the application, up to `applyAheadMax` indexes.

/** The commands that an index is decided to be. */
export interface Decision {
  readonly index: number
  readonly items: Batch
  /** The commands run before the decision, and can be undone. */
  readonly tentative: boolean
  readonly snapshot: boolean
}

export const applyCommands = (
  state: NodeState,
  application: Application,
  { index, items, tentative, snapshot }: Decision
): void => {
  const { lane, protocol } = application
  const before = application.at(index)
  if (before !== undefined && !sameBatch(before, items) && !tentative)
    return state.halt(`two commands were decided at ${lane.key}/${index}`)
  if (application.knows(index)) return
  if (tentative) {
    application.guard(() => application.propose(index, items))
    return execute(state, application)
  }
  if (snapshot) application.snapshotsAt.add(index)
  const entry: Decided = { kind: "decided", protocol: protocol.id, lane: lane.key, index, items }
  state.log(entry)
  // The decision may rest on this node's own vote, which is counted before it is persisted. The
  // state machine is user code and can publish what it sees, so it must not see the decision yet.
  if (state.hasLog) application.guard(() => application.hold(index, items, state.barrier()))
  queueDecided(state, entry)
  // A restart must not forget it: the group may need this node's vote for the snapshot.
  if (application.snapshotsAt.has(index))
    state.log({ kind: "snapshotDue", protocol: protocol.id, index })
}

/** Applies the decisions that were waiting for this barrier or an earlier one. */
export const applyDurable = (state: NodeState, token: number): void => {
  for (const application of state.applications.values()) {
    if (!application.release(token)) continue
    execute(state, application)
    // A leader proposes the next batch when the applied index advances.
    const { protocol } = application
    if (protocol.hooks.has("turnEnd")) state.ran.add(protocol)
  }
}

/** Queues the decided commands for the application. Also runs when the log is replayed. */
export const queueDecided = (state: NodeState, { protocol, lane, index, items }: Decided): void => {
  const application = state.applications.get(protocol)
  if (application?.lane.key !== lane) return
  if (index <= application.lane.applied) return application.recall(index, items)
  if (application.knows(index)) return
  application.decide(index, items)
  const instance = application.lane.open.get(index)
  if (instance !== undefined) endDecided(state, instance)
  execute(state, application)
}

/** Ends an instance that is decided, where the decision finishes it. */
export const endDecided = ({ applications }: NodeState, instance: Instance): void => {
  const { lane, index } = instance
  for (const application of applications.values())
    if (application.lane === lane && application.knows(index))
      instance.ended = !application.lane.hasLowWaterMark
}

/** Finishes the indexes below the mark. Also runs when the log is replayed. */
export const raiseLowWaterMark = (state: NodeState, entry: LowWaterMark): void => {
  const lane = state.lanes.get(entry.lane)
  if (lane === undefined || entry.index <= lane.firstUnfinished) return
  state.log(entry)
  lane.raise(entry.index)
  for (const application of state.applications.values()) application.forget()
  askDroppedIn(state, lane)
}

/** Starts the Effects of decided commands after the log is replayed. */
export const startApplications = (state: NodeState): void => {
  for (const application of state.applications.values()) {
    const { applied } = application.lane
    // Members that lag may have been told of this state before the restart.
    if (applied > 0 && application.offered === applied)
      offerState(state, application, application.snapshot())
    takeSnapshot(state, application)
    execute(state, application)
  }
}

/**
 * Answers a read at once if it can be answered.
 * @returns false if it must wait, and too many reads do
 */
export const readState = (state: NodeState, application: Application, read: Read): boolean => {
  const { reads, lane, ended } = application
  const call = state.sessions.call(read.call.session, read.call.index)
  // A read that was refused comes again and again.
  if (call?.looked === true && !hasRoom(state, application, read)) return false
  const looks = read.index <= lane.applied && !ended
  if (looks && answerRead(state, application, read)) return true
  if (!hasRoom(state, application, read)) {
    if (call !== undefined) call.looked = true
    return false
  }
  if (call !== undefined && answerKept(call.method) === "alone") state.abandonable.add(call)
  if (looks) reads.addAgain({ ...read, index: lane.applied + 1 })
  else reads.add(read)
  return true
}

const hasRoom = (state: NodeState, { reads }: Application, { client }: Read): boolean => {
  const { readsMax } = state.limits
  if (reads.fits(client, readsMax)) return true
  reads.purge((waiting) => !isWanted(state, waiting))
  return reads.fits(client, readsMax)
}

const isWanted = ({ sessions }: NodeState, { call: { session, index } }: Read): boolean => {
  const call = sessions.call(session, index)
  return call !== undefined && call.route !== 0
}

/**
 * Call {@link goOn} after it.
 * @returns false if the state is old, or none: see `decode`
 */
export const installState = (
  state: NodeState,
  application: Application,
  index: number,
  parts: unknown
): boolean => {
  if (index <= application.lane.applied) {
    state.count("install_old")
    return false
  }
  if (!application.install(index, parts)) {
    state.report("ignored", "a snapshot nobody can read")
    return false
  }
  state.log(application.keptState(application.snapshot()))
  return true
}

/** Takes the application's state out of the log. */
export const replayInstalled = (state: NodeState, entry: Installed): void => {
  const application = state.applications.get(entry.protocol)
  if (application?.lane.key !== entry.lane || entry.index < application.lane.applied) return
  if (application.install(entry.index, application.decode(entry.body)))
    resumeApplication(state, application)
}

/** The application has another state. */
export const resumeApplication = (state: NodeState, application: Application): void => {
  const { token } = application
  if (token !== 0) {
    application.token = 0
    state.emit({ kind: "interrupt", token })
  }
  askDroppedIn(state, application.lane)
  answerReads(state, application)
  execute(state, application)
}

export const offerState = (state: NodeState, application: Application, blob: Snapshot): void => {
  const { fetchBytesMax } = state.limits
  const { index, length } = blob
  if (length > fetchBytesMax) {
    const what = `a state of ${length} bytes is not offered`
    return state.report("fetch_failed", `${what}: at most ${fetchBytesMax} are fetched`)
  }
  state.emit({ kind: "offer", protocol: application.protocol.id, blob })
  application.offer = blob
  if (index === application.offered) return
  application.offered = index
  state.log({ kind: "offered", protocol: application.protocol.id, index })
}

/** Fetches a state, unless the fetch of another one still runs. */
export const fetchState = (
  state: NodeState,
  { lane, protocol, isDecoding }: Application,
  wanted: FetchedState,
  from: ReadonlyArray<NodeId>
): void => {
  const { index, digest, length } = wanted
  if (index <= lane.applied) return state.count("install_old")
  if (isDecoding) return state.count("fetch_busy")
  const { fetching: before = wanted } = lane
  // Empty indexes leave the state as it is, so members may name different indexes.
  if (!bytesEqual(before.digest, digest)) {
    state.emit({ kind: "fetchWaiting", protocol: protocol.id })
    return state.count("fetch_busy")
  }
  lane.fetching = before
  state.emit({ kind: "fetch", protocol: protocol.id, digest, length, from })
}

export const prepareSnapshots = (state: NodeState): void => {
  for (const application of state.applications.values()) {
    application.prepare(state.atMs)
    application.guard(() => application.advanceDigest())
  }
}

/** The operator hears of a state that has this share of the bytes that it may have. */
const FILLED = 0.8
/** He hears of it again if it was below this share meanwhile. */
const EMPTIED = 0.7

/** Applications refuse what needs more room than they have. So somebody should make some before. */
export const reportFilled = (state: NodeState): void => {
  const { stateBytesMax } = state.limits
  for (const application of state.applications.values()) {
    const { bytes = 0, isFilled, protocol } = application
    application.isFilled = bytes >= (isFilled ? EMPTIED : FILLED) * stateBytesMax
    if (isFilled || !application.isFilled) continue
    const what = `state is nearly full: ${bytes} of ${stateBytesMax} bytes (${protocol.spec.name})`
    const remedy = "delete data or raise stateBytesMax before writes are rejected"
    state.report("state_filled", `${what}; ${remedy}`)
  }
}

/** Takes the result of an Effect. Returns false if no application started it. */
export const applicationRan = (
  state: NodeState,
  { token, result }: Extract<Input, { kind: "ran" }>
): boolean => {
  const application = [...state.applications.values()].find((one) => one.token === token)
  if (application === undefined) return false
  application.guard(() => {
    if (typeof result !== "function") throw new Error(failureOf(result) ?? NO_FUNCTION)
    answerApplied(state, application.awaited(result as Finish))
  })
  execute(state, application)
  return true
}
const NO_FUNCTION = "its Effect ended with what is no function of the state"

/** Runs the decided indexes up to the first hole, or until an Effect runs. */
export const execute = (state: NodeState, application: Application): void => {
  application.guard(() => {
    runDecided(state, application)
    for (const { call, answer } of application.runAhead())
      if (answer.code === undefined) answerTentatively(state, call, answer.body)
  })
  const { lane } = application
  if (lane.hasLowWaterMark) return
  // A slow application delays its lane only when it lags by `applyAheadMax`.
  const ahead = lane.applied + state.limits.applyAheadMax
  while (lane.firstUnfinished <= ahead && application.knows(lane.firstUnfinished))
    lane.finish(lane.firstUnfinished)
  askDroppedIn(state, lane)
}

const runDecided = (state: NodeState, application: Application): void => {
  for (;;) {
    const { next } = application
    if (next === undefined || application.token !== 0 || state.halted) return
    if (application.waitsForBoot) return
    const confirmed = application.confirmed(next.batch)
    for (const run of confirmed) answerApplied(state, application.finish(run, run.result))
    if (next.item === undefined || confirmed.length > 0) {
      application.pass()
      takeSnapshot(state, application)
      application.beginDigest()
      answerReads(state, application)
      continue
    }
    const run = application.run(next.item)
    if (state.isEffect(run.result)) {
      if (state.booted) application.await(state.runEffect(run.result), run)
      return
    }
    answerApplied(state, application.finish(run, run.result))
  }
}

/** Offers the state after an index, if the protocol wants it. */
const takeSnapshot = (state: NodeState, application: Application): void => {
  const { lane, protocol, snapshotsAt } = application
  if (!state.booted || !snapshotsAt.delete(lane.applied)) return
  const snapshot = application.snapshot()
  offerState(state, application, snapshot)
  state.snapshots.push({ protocol, snapshot })
}

/** Answers the reads whose index is applied. */
const answerReads = (state: NodeState, application: Application): void => {
  // After the last call a newer state may exist in the next epoch.
  if (application.ended) return
  const { reads, lane } = application
  for (let next = reads.take(lane.applied); next !== undefined; next = reads.take(lane.applied))
    answerOrWait(state, application, next)
}

/** One read of each application that has found nothing looks at the newer state. */
export const readAgain = (state: NodeState): void => {
  for (const application of state.applications.values()) {
    if (!application.readsDue) continue
    const next = application.reads.takeAgain(application.lane.applied)
    if (next !== undefined && !isOver(state, application, next))
      answerOrWait(state, application, next)
  }
}

/** The client has stopped waiting, or another node's answer has ended the call. */
const isOver = (state: NodeState, { protocol }: Application, { call }: Read): boolean => {
  const { session, index, method } = call
  return answerKept(protocol.methods.get(method)) === "alone"
    ? state.sessions.get(session, true)?.finished(index) !== false
    : state.finished(session, index)
}

const answerOrWait = (state: NodeState, application: Application, read: Read): void => {
  if (answerRead(state, application, read)) return
  application.reads.addAgain({ ...read, index: application.lane.applied + 1 })
}

/** @returns false if the read finds nothing yet */
const answerRead = (state: NodeState, application: Application, read: Read): boolean => {
  const { protocol } = application
  let answer: Answer
  try {
    const body = application.read(read)
    if (body === undefined) return false
    answer = { body }
  } catch (thrown) {
    if (thrown instanceof Rejection) answer = rejected(thrown)
    else {
      const detail = `read of ${protocol.spec.name} threw: ${thrownText(thrown)}`
      state.report("poisoned", detail)
      answer = { code: "poisoned", detail, body: NO_BYTES }
    }
  }
  answerCall(state, read.call, answer, answerKept(protocol.methods.get(read.call.method)))
  return true
}

const rejected = ({ message }: Rejection): Answer => ({
  code: "invalid",
  detail: message,
  body: NO_BYTES
})

const answerApplied = (state: NodeState, applied: Applied | undefined): void => {
  if (applied === undefined) return
  const { call, answer } = applied
  const about = { lane: call.session, index: call.index }
  if (answer.code === "poisoned") state.report("poisoned", answer.detail ?? "", about)
  answerCall(state, call, answer, "decided")
}

// ---------------------------------------------------------------- runs of commands

/** An item that the application ran. */
export interface Run {
  readonly call: CallName | undefined
  /** A reply, or an Effect that ends with a {@link Finish}. */
  readonly result: unknown
}
/** In place of a result: the call has run before, so the command did not run again. */
export const REPEATED = Symbol("repeated")

/** In place of a result: the command does not decode, so it changes nothing on any node. */
export const MALFORMED = Symbol("malformed")

/** Ends an Effect of `apply`: writes the state, and returns the reply. */
export type Finish = (state: unknown) => object | undefined

/** The application's answer to a call. */
export interface Applied {
  readonly call: CallName
  readonly answer: Answer
}

// ---------------------------------------------------------------- reads

export interface Read {
  /** The read looks at the state once this index is applied. */
  readonly index: number
  readonly call: CallName
  readonly query: unknown
  /** Name of its client for quotas. */
  readonly client: string
}

/**
 * The reads of one application that wait: some until their index is applied, others for news. Those
 * look at the state again after each index, when the node has time, and their clients take turns.
 */
class WaitingReads {
  /** Sorted by index. */
  private first: Array<Read> = []
  /** Reads that have looked and found nothing, by client. The next client is the first one. */
  private readonly again = new Map<string, Array<Read>>()
  /** None of `again` can look again before an index above this one is applied. */
  private idleTo = 0

  get size(): number {
    let size = this.first.length
    for (const reads of this.again.values()) size += reads.length
    return size
  }

  get facts(): ReadonlyArray<unknown> {
    const all = [...this.first, ...[...this.again.values()].flat()]
    return all.map(({ index, call, query }) => [index, call, query])
  }

  /** Returns true if there is room for one more read of the client. */
  fits(client: string, most: number): boolean {
    const first = (): number => this.first.filter((read) => read.client === client).length
    return mayHold(this.size, most, () => first() + (this.again.get(client)?.length ?? 0))
  }

  /** Adds a read that has not looked yet. */
  add(read: Read): void {
    const at = this.first.findLastIndex(({ index }) => index <= read.index)
    this.first.splice(at + 1, 0, read)
  }

  /** Adds a read that has found nothing. */
  addAgain(read: Read): void {
    const { client } = read
    const reads = this.again.get(client)
    if (reads === undefined) this.again.set(client, [read])
    else reads.push(read)
  }

  /** Takes out a read whose index is applied now. */
  take(applied: number): Read | undefined {
    return this.first[0] !== undefined && this.first[0].index <= applied
      ? this.first.shift()
      : undefined
  }

  /** Some reads may look again. */
  isDue(applied: number): boolean {
    return this.again.size > 0 && this.idleTo < applied
  }

  /** Takes out the next read that may look again. */
  takeAgain(applied: number): Read | undefined {
    for (const [client, reads] of this.again) {
      if (reads[0]!.index > applied) continue
      const read = reads.shift()
      this.again.delete(client)
      if (reads.length > 0) this.again.set(client, reads)
      return read
    }
    this.idleTo = applied
    return undefined
  }

  /** Deletes the reads for which `isOver` returns true. */
  purge(isOver: (read: Read) => boolean): void {
    this.first = this.first.filter((read) => !isOver(read))
    for (const [client, reads] of this.again) {
      const left = reads.filter((read) => !isOver(read))
      if (left.length > 0) this.again.set(client, left)
      else this.again.delete(client)
    }
  }
}

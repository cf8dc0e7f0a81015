/**
 * Fetches the states of an epoch at a member that is new in the next one, before that begins. The
 * others wait for it, because from then on it counts for quorums. When they have begun, only the
 * chunks are left to fetch that have changed meanwhile.
 */
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import type { FetchAsk, FetchResult, Wanted } from "./download.ts"
import { decodeOffered, type FetchRange, type Offered } from "./offers.ts"

export interface FetchAheadPorts {
  /** Those whose states the node needs. A faulty member could offer any number of others. */
  readonly protocols: ReadonlyArray<MethodId>
  readonly ask: (ask: FetchAsk) => void
  /** {@link FetchAhead.ended} is called with the result. */
  readonly start: (protocol: MethodId, wanted: Wanted) => void
}

/** A new member asks one of the others after so long. */
const LOOK_MS = 200
/**
 * Then the next one has its turn. A faulty member could send its state a little at a time. So each
 * turn in vain makes the next ones longer, until a correct member can send all of it.
 */
const TURN_MS = 10_000

const KEEP_MS = 5_000
/** The request for the list of states. */
const LIST: FetchRange = { digest: NO_BYTES, list: true, offset: 0, length: 0 }

export class FetchAhead {
  private readonly limits: Limits
  private readonly ports: FetchAheadPorts
  /** The member that was asked last. */
  private from: NodeId = 0
  /** What is still to be fetched from it. */
  private left: Array<Offered> = []
  /** The digest that was fetched last of each protocol. */
  private readonly fetched = new Map<MethodId, Uint8Array>()
  private lookMs = 0
  private keptMs = 0
  private turnMs = TURN_MS
  private turnUntilMs = 0
  /** Below zero: a {@link Download} has the others. */
  private lastId = 0
  /** The request for the list of states. */
  private looking = 0

  constructor(limits: Limits, ports: FetchAheadPorts) {
    this.limits = limits
    this.ports = ports
  }

  /**
   * Looks again and again: a member that has started again has forgotten who has its states.
   * @param members that are connected, with rising ids
   */
  tick(members: ReadonlyArray<NodeId>, nowMs: number): void {
    if (this.left.length > 0 && nowMs < this.turnUntilMs) return this.keepOthers(members, nowMs)
    if (nowMs < this.lookMs || members.length === 0) return
    if (this.left.length > 0) this.turnMs *= 2
    this.stop()
    this.lookMs = nowMs + LOOK_MS
    this.turnUntilMs = nowMs + this.turnMs
    this.from = members.find((node) => node > this.from) ?? members[0]!
    this.looking = this.ask(LIST)
  }

  /** Members that this one has not asked for long no longer wait for it. */
  private keepOthers(members: ReadonlyArray<NodeId>, nowMs: number): void {
    if (nowMs < this.keptMs + KEEP_MS) return
    this.keptMs = nowMs
    for (const peer of members) if (peer !== this.from) this.ask(LIST, peer)
  }

  answered(id: number, result: FetchResult): void {
    if (id !== this.looking || this.left.length > 0 || result.kind !== "given") return
    const { fetchBytesMax } = this.limits
    const offered = decodeOffered(result.bytes)?.filter(({ length }) => length <= fetchBytesMax)
    this.left = this.ports.protocols.flatMap(
      (protocol) => offered?.find((it) => it.protocol === protocol) ?? []
    )
    this.goOn()
  }

  /** @param digest what was fetched. An earlier fetch may end after the next one has begun */
  ended(digest: Uint8Array, result: Uint8Array | string): void {
    const [done] = this.left
    if (done === undefined || !bytesEqual(done.digest, digest)) return
    if (typeof result === "string") return this.stop()
    this.fetched.set(done.protocol, done.digest)
    this.goOn()
  }

  /** An answer that comes later starts nothing. */
  stop(): void {
    this.left = []
    this.looking = 0
  }

  private goOn(): void {
    for (let [next] = this.left; next !== undefined; [next] = this.left) {
      const { protocol, digest, length } = next
      const before = this.fetched.get(protocol)
      if (before === undefined || !bytesEqual(before, digest))
        return this.ports.start(protocol, { digest, length, from: [this.from] })
      this.left.shift()
      // Tells the member that this one has all of it.
      this.ask({ digest, list: false, offset: length, length: 0 })
    }
  }

  private ask(range: FetchRange, peer = this.from): number {
    const id = --this.lastId
    this.ports.ask({ id, peer, ...range })
    return id
  }
}

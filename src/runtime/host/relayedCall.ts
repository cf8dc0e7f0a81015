/**
 * Decides the result of a call that the gateway relays to the whole group.
 *
 * Invariant: a `QUORUM` call succeeds only once a full quorum has replied.
 */
import { toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { RankSet } from "../../base/rankSet.ts"
import { formatUnreachable } from "../../client/callOutcome.ts"
import type { CallSpec, FailedCall, PeerStatus } from "../../client/callTypes.ts"
import { type Collector, matching, type Policy, quorum } from "../../quorum/Policy.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { resolveQuorums } from "../../quorum/requirements.ts"
import type { Vote } from "../../quorum/Vote.ts"
import type { MethodSpec, ProtocolSpec } from "../../server/engine/types/protocol.ts"

/** How long a quorum must be unreachable before a call fails, which allows for reconnecting. */
const UNREACHABLE_MS = 2_000

/** One reply, or the replies of a quorum that the method's `combine` function has yet to merge. */
export type RelayedResult = Uint8Array | ReadonlyArray<Vote<Uint8Array>>

const oneCorrectReply = matching<Uint8Array>((body) => body)
const identicalReplies = matching<Uint8Array>((body) => body, { quorum: (it) => it.quorum })

/**
 * Returns the group as a standard client's `QUORUM` call sees it: its quorum also intersects each
 * quorum in the protocol's `intersecting`. With flexible quorums, a majority could otherwise miss a
 * write that a smaller quorum has accepted.
 */
export const withReadQuorum = (system: QuorumSystem, { stateful }: ProtocolSpec): QuorumSystem => {
  const declared = resolveQuorums(system, stateful?.quorums)
  const others = stateful?.intersecting?.flat().flatMap((name) => declared[name] ?? []) ?? []
  const has = (set: RankSet): boolean =>
    system.quorum.has(set) && !others.some((other) => other.has(set.complement()))
  return { ...system, quorum: { ...system.quorum, has } }
}

export class RelayedCall {
  /** The options that make the call report to this object. */
  readonly spec: Pick<CallSpec<Uint8Array, RelayedResult>, "policy" | "onReply" | "onNodeFailure">
  private readonly system: QuorumSystem
  private readonly isMultiparty: boolean
  private collector: Collector<Uint8Array, RelayedResult> | undefined
  /** The members that have not responded. */
  private readonly pending: RankSet
  /** The encoded headers and trailers of each reply to a `QUORUM` call, by rank. */
  private readonly statuses = new Map<number, Uint8Array | undefined>()
  private unreachableSinceMs: number | undefined

  /** @param onQuorum called once a quorum has replied, whether or not its replies match */
  constructor({ call, combine }: MethodSpec, system: QuorumSystem, onQuorum: () => void) {
    this.system = system
    this.isMultiparty = call === "multiparty"
    this.pending = new RankSet(system.size).complement()
    const uncombined = this.isMultiparty ? oneCorrectReply : identicalReplies
    const inner: Policy<Uint8Array, RelayedResult> = combine ? quorum<Uint8Array>() : uncombined
    const onResponse = (node: NodeId) => void this.pending.remove(system.rank(node))
    const policy: typeof inner = {
      start: (_, targets) => {
        const collector = inner.start(system, targets)
        this.collector = collector
        const add: typeof collector.add = (node, ...rest) => {
          onResponse(node)
          return collector.add(node, ...rest)
        }
        return { ...collector, add }
      }
    }
    // Observing the replies to a multiparty call would prevent the nodes from sending digests.
    this.spec = this.isMultiparty
      ? { policy, onNodeFailure: onResponse }
      : {
          policy,
          onNodeFailure: onResponse,
          onReply: (node, _body, status) => {
            this.statuses.set(system.rank(node), status)
            if (system.quorum.has(RankSet.of(system.size, [...this.statuses.keys()]))) onQuorum()
          }
        }
  }

  /** Returns headers and trailers that at least one correct member sent, if there are any. */
  getStatus(): Uint8Array | undefined {
    const groups = Map.groupBy(this.statuses, ([, status]) => status && toHex(status))
    const toRanks = (group: ReadonlyArray<[number, unknown]>) => group.map(([rank]) => rank)
    const vouched = [...groups.values()].find((group) =>
      this.system.oneCorrect.has(RankSet.of(this.system.size, toRanks(group)))
    )
    return vouched?.[0]?.[1]
  }

  /** Explains a failure if it is due to replies that differ. */
  describeDisagreement({ outcomes }: FailedCall): string | undefined {
    const differ = this.isMultiparty
      ? outcomes.some(({ outcome }) => outcome === "disagreed")
      : this.statuses.size > (this.collector?.received() ?? 0)
    if (!differ) return undefined
    return "the replies differ; the server can combine them with Replica.combine"
  }

  /** Returns the call's failure once it has needed unreachable members for too long. */
  checkReachable(peers: ReadonlyArray<PeerStatus>, nowMs: number): FailedCall | undefined {
    const { system, collector, pending } = this
    const down = peers
      .filter(({ node, isUp }) => !isUp && pending.has(system.rank(node)))
      .toSorted((a, b) => a.node - b.node)
    const nodes = down.map(({ node }) => node)
    const unreachable = RankSet.of(system.size, nodes.map(system.rank))
    const canSucceed =
      collector?.canSucceed(pending.minus(unreachable)) !== false &&
      (!this.isMultiparty || system.quorum.has(unreachable.complement()))
    if (canSucceed || down.length === 0) return (this.unreachableSinceMs = undefined)
    if (nowMs - (this.unreachableSinceMs ??= nowMs) < UNREACHABLE_MS) return undefined
    return {
      ok: false,
      code: "unavailable",
      detail: `${formatUnreachable(nodes)} (${down[0]!.detail})`,
      needed: collector!.needed,
      received: collector!.received(),
      outcomes: system.members.map((node) => ({ node, outcome: "pending", ran: "maybe" }))
    }
  }
}

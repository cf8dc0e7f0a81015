import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { Scope } from "effect/Scope"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Disk, Signer, Verifier } from "../../base/ports.ts"
import type { ReplicaError } from "../../group/errors.ts"
import type { CoreOptions } from "../../server/node.ts"
import type { LogPrinter } from "../telemetry/operatorLog.ts"
import type { CallOperator } from "./callOperator.ts"
import type { PenaltyConfig } from "./penaltyOptions.ts"
import type { Reconfigurator } from "./Reconfigurator.ts"

/** The membership and the leader of one epoch, as a node sees them. */
export interface MemberStatus {
  /** The number of the epoch, starting at 1. */
  readonly epoch: number
  /** The address of each member, by node ID. */
  readonly addresses: ReadonlyMap<NodeId, string>
  /** The leader's ID, 0 if there is no leader, or `undefined` in a leaderless protocol. */
  readonly leader: NodeId | 0 | undefined
}

/**
 * The Effect service that describes the node that this process runs: its ID, disk, keys and
 * options. `Replica.layer` requires it. On Node.js, create it with `NodeGroup.layerMember` from
 * `quorate/platform-node`.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { NodeGroup } from "quorate/platform-node"
 * import { Member } from "quorate/runtime"
 *
 * export const logId = Effect.flatMap(Member, ({ id }) => Effect.log(`running node ${id}`)).pipe(
 *   Effect.provide(NodeGroup.layerMember("group.json", 1))
 * )
 * ```
 */
export class Member extends Context.Service<
  Member,
  {
    /** The node's ID, which must be listed in the group's `nodes`. */
    readonly id: NodeId
    /** The storage for the node's write-ahead log. A durable group requires it. */
    readonly disk: Disk | undefined
    /**
     * The address to listen on, as `host:port`.
     *
     * @defaultValue the node's address in the group file
     */
    readonly listen?: string
    /**
     * Overrides the group file's `allowAnonymous` on this node. It cannot admit anonymous clients
     * to a group that restricts its `clients`, so `true` does not override `"mounted"`.
     */
    readonly allowAnonymous?: boolean | undefined
    /**
     * Replaces the group's `operators`. A cluster derives them from its secret, which can change.
     * @internal
     */
    readonly operators?: ReadonlySet<string> | undefined
    /**
     * Signs with the node's private key. Signed methods require it, and encrypted links also
     * require its `exportPrivateKey`.
     */
    readonly signer?: Signer | undefined
    /** Verifies the signatures of other nodes and of clients. Signed methods require it. */
    readonly verifier?: Verifier
    /**
     * The node's secret key shares (32 bytes each), keyed by their public shares in lowercase
     * hexadecimal. A phase with `scheme = THRESHOLD` requires the share that the group file lists.
     */
    readonly keyShares?: ReadonlyMap<string, Uint8Array> | undefined
    /** How the node responds to members that violate the protocol. */
    readonly penalties?: PenaltyConfig | undefined
    /**
     * Detects impure handlers by running phase handlers twice and freezing messages.
     * `NodeGroup.layerMember` enables it if `NODE_ENV` is `"development"`.
     *
     * @defaultValue false
     */
    readonly development?: boolean
    /**
     * Set if the node's cluster reports why a peer has an unexpected key or group. The node then
     * does not log that itself, because it is normal during a membership change.
     * @internal
     */
    readonly explainsPeers?: boolean
    /** Called once the node is listening, with the handle for membership changes. */
    readonly onStart?: ((reconfigurator: Reconfigurator) => void) | undefined
    /**
     * Makes the node's unfinished calls available to its operator, until the scope closes.
     * @internal
     */
    readonly serveOperator?:
      | ((operator: CallOperator, print: LogPrinter) => Effect.Effect<void, never, Scope>)
      | undefined
    /** Overrides individual resource limits on this node. */
    readonly limits?: Partial<Limits> | undefined
    /**
     * Changes the options of the node's core. `Attack.layer` uses it to run a Byzantine node.
     * @internal
     */
    readonly decorateCore?: (options: CoreOptions) => CoreOptions
    /**
     * Called when the node halts, for example because its disk failed or its state machine threw.
     */
    readonly onHalt?: (failure: ReplicaError) => void
    /**
     * Called when the node starts to run an epoch, and whenever that epoch's leader changes.
     */
    readonly onStatus?: (status: MemberStatus) => void
    /**
     * Called when the node has been removed from the group, and the group no longer needs it.
     */
    readonly onLeave?: (failure: ReplicaError) => void
  }
>()("quorate/Member") {}

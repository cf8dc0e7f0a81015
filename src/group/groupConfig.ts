/** A group's configuration, as the user writes it and as `parseGroup` returns it. */
import type * as Effect from "effect/Effect"
import type { NodeId } from "../base/NodeId.ts"
import type { FaultModel } from "../quorum/FaultModel.ts"
import type { Agreement, Learner } from "../quorum/learners.ts"
import type { QuorumRules, QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { SecurityLevel } from "../wire/linkHello.ts"
import type { ThresholdKeys } from "../wire/signedBytes.ts"

/** How members connect to each other; see {@link GroupConfig.transport}. */
export type TransportKind = "http2" | "tcp" | "unary"

/**
 * The configuration of a group (a cluster of nodes), as stored in a group file such as
 * `group.json`. All members and clients must agree on the name, epoch, members, keys, weights,
 * fault model, quorums, durability and state limit.
 *
 * @example
 * ```ts
 * import type { GroupConfig } from "quorate"
 *
 * export const config: GroupConfig = {
 *   group: "demo",
 *   faults: "crash",
 *   durable: false,
 *   nodes: [
 *     { id: 1, address: "127.0.0.1:7001" },
 *     { id: 2, address: "127.0.0.1:7002" },
 *     { id: 3, address: "127.0.0.1:7003" }
 *   ]
 * }
 * ```
 */
export interface GroupConfig {
  /** The path or URL of the JSON Schema that editors validate the file with. Quorate ignores it. */
  readonly $schema?: string
  /** The group's name: 1 to 64 letters, digits, `.`, `_` or `-`. */
  readonly group: string
  /**
   * The configuration's version number. Increment it for each membership change.
   *
   * @defaultValue 1
   */
  readonly epoch?: number
  /**
   * The fault model. Tolerating f faults requires 2f + 1 nodes with `"crash"`, and 3f + 1 nodes
   * with `"byzantine"`.
   */
  readonly faults: FaultModel
  /**
   * The number of faulty members to tolerate. A group that is too small to tolerate any fault must
   * set it to 0 explicitly. If the nodes have weights, it is the faulty members' total weight.
   *
   * @defaultValue the maximum that the number of nodes, or their total weight, allows
   */
  readonly f?: number
  /**
   * Custom quorums, by name. Protocols look them up with `system.named`, and clients with
   * `Quorum.named`.
   */
  readonly quorums?: QuorumRules
  /**
   * The group's learners, by name, as an alternative to `f`. A learner is a party with its own
   * quorums and its own assumptions about which nodes may fail. A client uses the first learner's
   * quorums unless it selects another learner. Nodes accept a quorum of any learner if that is
   * safe; see `QuorumSystem.merged`.
   */
  readonly learners?: { readonly [name: string]: Learner }
  /** The conditions under which learners must agree. Every learner must appear at least once. */
  readonly agree?: ReadonlyArray<Agreement>
  /**
   * Lets Heterogeneous Paxos start even though `learners` and `agree` permit an execution in which
   * some learner never decides.
   * @defaultValue false
   */
  readonly allowStalls?: boolean
  /**
   * Whether nodes persist their messages to a write-ahead log before sending them, which lets a
   * node restart safely.
   */
  readonly durable: boolean
  /**
   * How links are protected. `"encrypted"` provides mutual authentication, confidentiality and
   * integrity, and requires a key for every node. `"plaintext"` provides none of these.
   *
   * @defaultValue `"encrypted"`, or `"plaintext"` if the group has no keys and all of its nodes are
   * on this machine
   */
  readonly security?: SecurityLevel
  /**
   * How members connect to each other.
   * - `"http2"` uses one long-lived HTTP/2 stream.
   * - `"tcp"` uses a raw TCP stream, which needs less CPU but does not support HTTP proxies or TLS.
   * - `"unary"` uses ordinary Connect calls, for networks that block streaming. If one member uses
   *   it, all members must. Quorate clients still open HTTP/2 streams.
   *
   * @defaultValue `"http2"`
   */
  readonly transport?: TransportKind
  /**
   * The maximum size of a replicated state machine's state, in bytes, from 1 MiB to 2 GiB. Each
   * node needs at least twice the state's size in memory.
   *
   * @defaultValue 117,440,512 (112 MiB)
   */
  readonly stateBytesMax?: number
  /**
   * The public keys of the clients that may connect, in addition to members and operators. `"any"`
   * opens the group to everyone who can reach it. Plaintext links cannot authenticate clients, so
   * they are always open.
   * @defaultValue `[]`
   */
  readonly clients?: ReadonlyArray<string> | "any"
  /**
   * Whether nodes serve unauthenticated calls from standard gRPC and Connect clients, such as curl.
   * If enabled, anyone with network access to a node can call it. With encrypted links, it requires
   * `"clients": "any"`.
   *
   * With `"mounted"`, nodes serve standard clients only through routes that the application mounts
   * with `ConnectRoutes`, and reject them on their own ports. This value requires encrypted links,
   * and cannot be combined with `"clients": "any"`.
   *
   * @defaultValue true only if links are plaintext and all nodes are on this machine
   */
  readonly allowAnonymous?: boolean | "mounted"
  /**
   * The public keys of the clients that may perform administrative operations, such as membership
   * changes. In a crash-tolerant group, members are operators too. Requires encrypted links.
   */
  readonly operators?: ReadonlyArray<string>
  /**
   * The public keys for phases that set `scheme = THRESHOLD`. Generate them, together with each
   * node's secret share, with `quorate keygen --threshold-keys`.
   */
  readonly thresholdKeys?: {
    /** The number of shares that form a signature. It must equal the size of a quorum. */
    readonly threshold: number
    /** The group's BLS12-381 public key, as 192 hexadecimal digits. */
    readonly publicKey: string
    /** The public key of each member's share, by node ID, as 192 hexadecimal digits. */
    readonly publicShares: { readonly [id: string]: string }
  }
  /** The members of the group, at most 1,024. */
  readonly nodes: ReadonlyArray<{
    /** The member's ID: a unique integer from 1 to 65,535. */
    readonly id: NodeId
    /** The address at which peers and clients reach the member, as `host:port`. */
    readonly address: string
    /**
     * Whether to connect to this address with TLS, which the node or a proxy terminates.
     *
     * @defaultValue false
     */
    readonly tls?: boolean
    /**
     * The member's Ed25519 public key, as 64 hexadecimal digits. Encrypted links and signed methods
     * require it.
     */
    readonly key?: string
    /**
     * The member's voting weight, such as its stake: an integer from 1 to 2^42. Quorums and `f` are
     * measured in weight. A group with `learners` cannot have weights.
     *
     * @defaultValue 1
     */
    readonly weight?: number
  }>
}

/**
 * A validated {@link GroupConfig} with its defaults applied: the value of the `Group`
 * service.
 */
export interface ParsedGroup {
  /** The group's name. */
  readonly name: string
  /** The configuration's version number, starting at 1. */
  readonly epoch: number
  /** The members and their quorums. */
  readonly system: QuorumSystem
  /** Each member's `host:port`, prefixed with `https://` if it uses TLS. */
  readonly addresses: ReadonlyMap<NodeId, string>
  /** The fault model. */
  readonly faults: FaultModel
  /** Whether nodes persist their messages before sending them. */
  readonly durable: boolean
  /** The members' Ed25519 public keys (32 bytes each). Empty if the group has no keys. */
  readonly keys: ReadonlyMap<NodeId, Uint8Array>
  /** The keys that verify threshold signatures, or `undefined` if the group has none. */
  readonly thresholdKeys: ThresholdKeys | undefined
  /** How links are protected. */
  readonly security: SecurityLevel
  /** Whether the configuration set `security` explicitly. */
  readonly hasExplicitSecurity: boolean
  /** How members connect to each other. */
  readonly transport: TransportKind
  /** The maximum size of a replicated state machine's state, in bytes. */
  readonly stateBytesMax: number
  /** The keys of the listed clients, in hexadecimal, or `"any"` if the group is open. */
  readonly clients: ReadonlySet<string> | "any"
  /** The configured `allowAnonymous`, or `undefined` if the default applies. */
  readonly allowAnonymous: boolean | "mounted" | undefined
  /** The operators' keys in hexadecimal, or `undefined` if the configuration omits `operators`. */
  readonly operators: ReadonlySet<string> | undefined
  /**
   * The SHA-256 digest of the settings that all members must agree on. It does not cover addresses,
   * transport, security or access control.
   */
  readonly digest: Uint8Array
  /** Calls `changed` with each new version of the group file. Absent if the file is not watched. */
  readonly watch?: (changed: (group: ParsedGroup) => void) => Effect.Effect<never>
}

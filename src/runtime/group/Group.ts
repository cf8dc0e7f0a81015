/** A group: its members, their addresses and their fault model. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { NodeId } from "../../base/NodeId.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import type { Agreement, Learner } from "../../quorum/learners.ts"
import type { QuorumRules, QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { SecurityLevel } from "../../wire/linkHello.ts"
import { GroupConfigError } from "./errors.ts"
import { type Addresses, parseAddresses } from "./nodeLists.ts"
import { parseGroup } from "./parseGroup.ts"

export { GroupConfigError } from "./errors.ts"
export type { Addresses } from "./nodeLists.ts"
export { isAddress, parseGroup } from "./parseGroup.ts"

export type TransportKind = "http2" | "tcp" | "unary"

/** The contents of a group file. */
export interface GroupConfig {
  /** 1 to 64 letters, digits, `.`, `_` or `-`. */
  readonly group: string
  /** Raise it by one in the file of each change of members; default: 1. */
  readonly epoch?: number
  readonly faults: FaultModel
  /** Faulty members the group survives; default: the most its nodes allow, which must be one. */
  readonly f?: number
  /** Quorums by name, for protocols and clients that ask for them: `system.named`. */
  readonly quorums?: QuorumRules
  /**
   * Parties that trust different nodes, in place of `f`. A client takes the view of the first
   * learner unless it names another. Nodes take the merged view: see `QuorumSystem.merged`.
   */
  readonly learners?: { readonly [name: string]: Learner }
  /** Which learners agree, and while which nodes are correct. Each learner is in at least one. */
  readonly agree?: ReadonlyArray<Agreement>
  /**
   * Lets Heterogeneous Paxos run a learner graph in which a learner can stall permanently.
   * @defaultValue false
   */
  readonly allowStalls?: boolean
  /** True: nodes log their messages to disk before they send them, and survive restarts. */
  readonly durable: boolean
  /**
   * `plaintext`: without proof of identity. `encrypted`: both ends prove their keys, and nobody
   * else can read or change a message. Default: `encrypted`. Only a group that has no keys and runs
   * entirely on this machine defaults to `plaintext`.
   */
  readonly security?: SecurityLevel
  /**
   * How members reach each other. `http2` (default): one long-lived stream over HTTP/2. `tcp`: the
   * same without HTTP/2, which takes less CPU; for networks without proxies and TLS. `unary`:
   * ordinary Connect calls, for networks that let nothing else pass; the same in every file.
   */
  readonly transport?: TransportKind
  /**
   * How votes travel. 0 (default): each node tells all others. The number of nodes: one of them
   * gathers the votes and tells the others, in one step more and with far fewer messages. Less:
   * votes go along a tree, in which so many nodes are below each one.
   */
  readonly voteFanOut?: number
  /**
   * Bytes that an application such as the key-value store may keep, from 1 MiB to 2 GiB; default:
   * 117,440,512. All of it is in the memory of each node, at least twice.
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
   * True: whoever reaches a node may call it without a link, and proves no key, such as curl or a
   * gRPC client. Default: true only where all nodes are on this machine, and links are plaintext.
   * On encrypted links it requires `"clients": "any"`.
   */
  readonly allowAnonymous?: boolean
  /**
   * Public keys of the clients that may operate the group, for example change its members. In a
   * crash group the keys of the members may, too.
   */
  readonly operators?: ReadonlyArray<string>
  readonly nodes: ReadonlyArray<{
    readonly id: NodeId
    /** `host:port` */
    readonly address: string
    /** True: members and clients dial this address with TLS; the node or a proxy ends it. */
    readonly tls?: boolean
    /** Its ed25519 public key, 64 hexadecimal digits: links and signed methods need it. */
    readonly key?: string
  }>
}

/** What {@link Group} has, from a {@link GroupConfig}. */
export interface ParsedGroup {
  readonly name: string
  readonly epoch: number
  readonly system: QuorumSystem
  /** `host:port` of each member, with the prefix `https://` where it is dialled with TLS. */
  readonly addresses: ReadonlyMap<NodeId, string>
  readonly faults: FaultModel
  readonly durable: boolean
  /** Ed25519 public keys, 32 bytes each: of all members, or of none. */
  readonly keys: ReadonlyMap<NodeId, Uint8Array>
  readonly security: SecurityLevel
  /** False: `security` is the default, not a value of the file. */
  readonly hasExplicitSecurity: boolean
  readonly transport: TransportKind
  readonly voteFanOut: number
  readonly stateBytesMax: number
  /** The keys of the listed clients, in hexadecimal, or `"any"` if the group is open. */
  readonly clients: ReadonlySet<string> | "any"
  /** `undefined`: the file does not say it. See `allowsAnonymous`. */
  readonly allowAnonymous: boolean | undefined
  /** Keys of the operators, in hexadecimal; `undefined`: the file names none. */
  readonly operators: ReadonlySet<string> | undefined
  /**
   * SHA-256 of all that members must agree on: not of addresses, security, clients and operators.
   */
  readonly digest: Uint8Array
  /** Calls `changed` with each later version of the group. Absent: nobody watches its file. */
  readonly watch?: (changed: (group: ParsedGroup) => void) => Effect.Effect<never>
}

/** The group in the context of a client or a node: see {@link Group.layer}. */
export class Group extends Context.Service<Group, ParsedGroup>()("quorate/Group") {
  /** The `nodes` of a {@link GroupConfig} from a list, a map or a text of addresses. */
  static readonly nodes = (addresses: Addresses): GroupConfig["nodes"] => parseAddresses(addresses)

  /**
   * Fails with one line that names the mistake and its remedy. `location`: the file's name in it.
   */
  static readonly layer = (
    config: GroupConfig,
    location = "group"
  ): Layer.Layer<Group, GroupConfigError> =>
    Layer.effect(
      Group,
      Effect.suspend(() => {
        const group = parseGroup(config, location)
        return group instanceof GroupConfigError
          ? Effect.fail(group)
          : Effect.succeed(Group.of(group))
      })
    )
}

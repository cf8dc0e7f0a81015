import * as Context from "effect/Context"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Disk, Signer, Verifier } from "../../base/ports.ts"
import type { ReplicaCore, ReplicaCoreOptions } from "../../replica/replicaCore.ts"
import type { Sha256 } from "../../state/blob.ts"
import type { ReplicaError } from "../group/errors.ts"
import type { PenaltyConfig } from "./penaltyOptions.ts"
import type { Reconfigurator } from "./Reconfigurator.ts"

/** The member of the group that this process runs, with its disk, keys and options. */
export class Member extends Context.Service<
  Member,
  {
    readonly id: NodeId
    /** Holds the node's log. `undefined`: it has none, which a durable group refuses. */
    readonly disk: Disk | undefined
    /**
     * True: makes a store where there is none. Only for a member that has never run: with an empty
     * log in place of a lost one, it may contradict messages that it has sent.
     */
    readonly init: boolean
    /** The learner whose view the node takes; default: the first one whose quorum has the node. */
    readonly learner?: string | undefined
    /** `host:port` to listen at; default: the node's address in the group file. */
    readonly listen?: string
    /** Overrides the group file's `allowAnonymous` at this node. It cannot open a closed group. */
    readonly allowAnonymous?: boolean | undefined
    /** The node's private key: for links that are not plaintext, and for signed methods. */
    readonly signer?: Signer | undefined
    /** Verifies the signatures of others; signed methods need it. */
    readonly verifier?: Verifier
    /** What the node does about members that send too much or break rules. */
    readonly penalties?: PenaltyConfig | undefined
    /** Default: an implementation in JavaScript, which is twenty times as slow as Node's. */
    readonly sha256?: Sha256
    /**
     * Runs handlers of phases twice and freezes messages, which shows handlers that are not pure.
     * `NodeGroup.layerMember` sets it where `NODE_ENV` is "development".
     */
    readonly development?: boolean
    /** Called once the node listens, with the functions that change the group's members. */
    readonly onStart?: ((reconfigurator: Reconfigurator) => void) | undefined
    /** Limits of this node, in place of the usual ones. */
    readonly limits?: Partial<Limits> | undefined
    /** Makes the core of the node. Tests make one that is Byzantine. */
    readonly makeCore?: (options: ReplicaCoreOptions) => ReplicaCore
    /** Called when the node has halted: its disk failed, or its application threw. */
    readonly onHalt?: (failure: ReplicaError) => void
    /**
     * Receives the warnings that every product must show, in addition to the logger: equivocation,
     * penalties, leader changes, events of the `report` directive, a truncated or corrupt log, and
     * contact between members that `quorate recover` has separated.
     */
    readonly onWarning?: (line: string) => void
    /** Called when the last epoch of the node has ended, so that it takes part in nothing. */
    readonly onLeave?: (failure: ReplicaError) => void
  }
>()("quorate/Member") {}

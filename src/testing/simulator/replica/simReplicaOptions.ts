import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { PenaltyPolicy } from "../../../server/accounts.ts"
import type { Engine } from "../../../server/engine/engine.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { CoreOptions } from "../../../server/node.ts"
import type { ReplicaPorts } from "../../../server/ports.ts"
import type { RangeReply } from "../../../server/transfer/offers.ts"
import type { Wal } from "../../../server/wal/wal.ts"
import type { Attack } from "../../Attack.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import type { Coalition } from "../adversary/coalition.ts"
import type { Corrupter } from "../adversary/corrupter.ts"
import type { ProtocolObserver } from "../adversary/protocolObserver.ts"
import type { World } from "../network/world.ts"
import type { SimDisk } from "./simDisk.ts"
import type { EffectEnvironment } from "./simEffects.ts"
import type { SimProofs } from "./simProofs.ts"
import type { DurableWrite } from "./simStorage.ts"

/** Wraps the components of a node, so that a test can inject bugs. */
export interface ReplicaDecorator {
  /** Called at each boot. `correct` is false if the node is Byzantine or has lost its disk. */
  readonly spec?: (spec: ProtocolSpec, node: NodeId, correct: boolean) => ProtocolSpec
  readonly system?: (system: QuorumSystem, node: NodeId) => QuorumSystem
  readonly log?: (log: Wal, node: NodeId) => Wal
  readonly ports?: (ports: ReplicaPorts, node: NodeId) => ReplicaPorts
  readonly engine?: (engine: Engine, node: NodeId) => Engine
  /** Rewrites the response to a snapshot download. Returning `undefined` drops the response. */
  readonly fetch?: (answer: RangeReply, node: NodeId) => RangeReply | undefined
}

/**
 * The kinds of events after which a process can be killed: an engine step, a disk operation, or the
 * sending of a message whose WAL record is not yet durable.
 */
export type KillPoint = "step" | "disk" | "message"

export interface SimReplicaOptions extends Pick<CoreOptions, "epoch" | "limits" | "system"> {
  readonly world: World
  readonly node: NodeId
  readonly spec: ProtocolSpec
  readonly random: Prng
  /** `undefined` in a group without durability. */
  readonly disk: SimDisk | undefined
  readonly checkers: Checkers
  readonly onDurable: (write: DurableWrite) => void
  /** See `SimStorageOptions`. */
  readonly compactsPerMille?: number
  readonly isByzantine: boolean
  /** Present if the node is Byzantine and sends malformed messages. */
  readonly corrupter: Corrupter | undefined
  /** The colluding Byzantine nodes of this epoch, if the run has any. */
  readonly coalition?: Coalition | undefined
  /** Observes the protocol, if the node is correct. */
  readonly observer?: ProtocolObserver | undefined
  /** A test's own attack, which rewrites the node's outgoing messages. */
  readonly attack?: Attack | undefined
  readonly environment: EffectEnvironment
  readonly decorate: ReplicaDecorator
  /** The initial offset of the machine's clock from virtual time. */
  readonly skewMs: number
  /** Called at each {@link KillPoint} with its running count. Returning true kills the process. */
  readonly kills?: (node: NodeId, what: KillPoint, count: number) => boolean
  /** An exception in a correct node's handler fails the run, unless its report matches this. */
  readonly expectedThrows: RegExp | undefined
  /** Receives a problem that newer code may fix. Returns true if the node will be upgraded. */
  readonly upgradeToFix?: ((problem: string) => boolean) | undefined
  /** The run's signing keys, or `undefined` if no method is signed. */
  readonly proofs?: SimProofs | undefined
  /** How the node penalizes misbehaving peers. Defaults to the fault model's policy. */
  readonly policy?: PenaltyPolicy | undefined
  /**
   * Whether duplicates count as faults. The built-in adversary sends so many that its peers would
   * soon ban it, and the rest of the run would not test Byzantine behavior.
   */
  readonly punishesDuplicates?: boolean
}

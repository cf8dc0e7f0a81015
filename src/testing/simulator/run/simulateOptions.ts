/** The inputs and the result of one simulation run. */
import type * as Context from "effect/Context"
import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { CallPort } from "../../../client/callTypes.ts"
import type { GroupConfig, ParsedGroup } from "../../../group/Group.ts"
import type { FaultModel } from "../../../quorum/FaultModel.ts"
import type { QuorumRules } from "../../../quorum/QuorumSystem.ts"
import type { PenaltyPolicy } from "../../../server/accounts.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { EventLog } from "../../../telemetry/eventLog.ts"
import type { Attack } from "../../Attack.ts"
import type { Guarantees } from "../../invariants/checkerContext.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import type { CallChoice } from "../../invariants/simCall.ts"
import type { Trust } from "../../invariants/trust.ts"
import type { Operation } from "../../linearizability/operation.ts"
import type { Violation } from "../../linearizability/propertyViolation.ts"
import type { Stubs } from "../../stubs.ts"
import type { InjectedFault } from "../adversary/faultLog.ts"
import type { Faults, Strategy } from "../adversary/strategies.ts"
import type { Program } from "../client/clientProgram.ts"
import type { ClientBehavior } from "../client/randomCalls.ts"
import type { SimClient } from "../client/simClient.ts"
import type { Endpoint } from "../network/endpoints.ts"
import type { LinkPlan } from "../network/linkFaults.ts"
import type { Sites } from "../network/sites.ts"
import type { Traffic } from "../network/traffic.ts"
import type { Trace, World } from "../network/world.ts"
import type { SimEpoch } from "../replica/simEpoch.ts"
import type { SimReplica } from "../replica/simReplica.ts"
import type { ReplicaDecorator, SimReplicaOptions } from "../replica/simReplicaOptions.ts"
import type { HandlerStep } from "../replica/stepLog.ts"
import type { Coverage } from "./coverage.ts"
import type { Recovery, RecoveryBound } from "./recovery.ts"

/**
 * The level at which the simulator models the network. `"envelopes"` delivers whole messages and is
 * faster. `"links"` runs the production link layer over streams that can break at any byte.
 * @inline
 */
export type NetworkKind = "envelopes" | "links"

/** The `learners`, `agree` and `allowStalls` settings, in the same form as in a group file. */
export interface LearnerOptions {
  /** The learners, as in a group file. Setting this option selects the Byzantine fault model. */
  readonly learners?: GroupConfig["learners"] | undefined
  /** The conditions under which learners must agree, as in a group file. */
  readonly agree?: GroupConfig["agree"] | undefined
  /** Allows a learner graph in which a learner can stall permanently, as in a group file. */
  readonly allowStalls?: GroupConfig["allowStalls"] | undefined
}

/** A role or a version that some nodes run. */
export interface NodeProtocol {
  readonly name: string
  readonly spec: ProtocolSpec
  /** Replaces {@link SimulateOptions.handlerClient}. */
  readonly client: (port: CallPort) => Context.Context<never>
}

export interface SimulateOptions extends LearnerOptions {
  readonly spec: ProtocolSpec
  readonly nodes: number
  /**
   * A parsed group file, which supplies the members, their quorums and learners, and its limits.
   * Use `loadGroupOptions` to set it together with the other options that the file determines.
   */
  readonly group?: ParsedGroup | undefined
  /** The number of Byzantine nodes, or their IDs. A number is ignored if `faults` is "none". */
  readonly byzantine: number | ReadonlyArray<NodeId>
  /** The protocol that Byzantine nodes run. By default, an adversary rewrites `spec`'s messages. */
  readonly byzantineSpec?: ProtocolSpec
  /**
   * Returns the versions that a node runs instead of `spec`, from the oldest to the newest. They
   * may lack methods of `spec`, but must not add any. See deployment.ts.
   */
  readonly protocols?: ((node: NodeId) => ReadonlyArray<NodeProtocol>) | undefined
  /** Whether the operator finishes the upgrade after the faults. Implied by `recovery`. */
  readonly endsUpgraded?: boolean | undefined
  /** Rewrites the messages that Byzantine nodes send. */
  readonly attack?: Attack | undefined
  readonly model: FaultModel
  /** The number of faulty nodes that the group tolerates. Defaults to the maximum for its size. */
  readonly f?: number | undefined
  /**
   * The weights of nodes 1, 2 and so on, like `weight` in a group file. Nodes that join in later
   * epochs have the smallest weight. With weights, `f` is a weight, and a number of
   * `byzantine` nodes is an upper bound, because the faulty nodes must not weigh more than `f`.
   * @defaultValue a weight of 1 for every node
   */
  readonly weights?: ReadonlyArray<number> | undefined
  /** Named quorum rules. Any node that they mention must be a member of every epoch. */
  readonly quorums?: QuorumRules | undefined
  /**
   * Allows calls to fail or stay undecided, as after a split vote or with a faulty sender. Replies
   * and decisions must still agree, and totality is still checked. In a group with learners, which
   * can block each other, only safety is checked, and the liveness checks of `run` throw.
   * @defaultValue false
   */
  readonly allowBlocking?: boolean | undefined
  readonly seed: number
  /** The number of epochs. Defaults to 1. */
  readonly epochs?: number
  /**
   * Makes the simulated operator also ask for rival changes, which it abandons at an arbitrary
   * time. Half of them list a member at a wrong address.
   */
  readonly abandonsChanges?: boolean | undefined
  /**
   * In half of the runs with faults, the operator permanently shuts down removed members soon after
   * each change and restarts other members. Old epochs can then lose their quorum before they end.
   */
  readonly decommissions?: boolean | undefined
  /** On half of the nodes, one Effect of each epoch is stuck until the last change is over. */
  readonly sticksEffects?: boolean | undefined
  /** The requests that clients send in rotation. It may be empty if there are `programs`. */
  readonly choices: ReadonlyArray<CallChoice>
  /** Programs that call the group, each as a separate client. */
  readonly programs?: ReadonlyArray<Program>
  readonly faults: Faults
  /** Strategies that the adversary must not use, for measuring what each of them contributes. */
  readonly without?: ReadonlyArray<Strategy> | undefined
  /** Whether the faults include crashes and restarts of nodes. */
  readonly crash: boolean
  /**
   * The maximum number of nodes that are down at once, for a protocol that assumes such a bound. A
   * node counts as down while it is crashed or has a lost, failing or outdated disk. Partitioned
   * nodes and Byzantine nodes that are running do not count.
   * @defaultValue no bound: all nodes may crash together
   */
  readonly downMax?: number | undefined
  /** The level at which the network is simulated. Defaults to "envelopes". */
  readonly network?: NetworkKind
  /**
   * A wide-area topology that determines the network delays.
   * @defaultValue delays derived from the seed
   */
  readonly sites?: Sites | undefined
  /** Fixed link properties, which override those derived from the seed. */
  readonly links?: Partial<LinkPlan>
  /** Whether nodes have disks, as they do by default. Without disks, only faulty nodes crash. */
  readonly durable?: boolean
  /** A fixed leader that the protocol cannot replace. It never loses its disk. */
  readonly leader?: NodeId | undefined
  /** The one-based positions of planned faults to omit. The shrinker sets this option. */
  readonly drop?: ReadonlySet<number>
  /** See {@link SimReplicaOptions.kills}. */
  readonly kills?: SimReplicaOptions["kills"]
  /** An exception in a correct node's handler fails the run, unless its report matches this. */
  readonly expectedThrows?: RegExp | undefined
  /** Called at the start of the run, so that a test can schedule its own events. */
  readonly script?: (parts: ScriptContext) => void
  /** The time by which all faults that `script` injects have healed. Defaults to 0. */
  readonly scriptMs?: number
  /** The protocol's own guarantees, which are checked in addition to Quorate's. */
  readonly guarantees: Guarantees
  /** The number of clients that send `choices`. Defaults to a random number from 2 to 5. */
  readonly clients?: number
  /** The number of calls by each of those clients. Defaults to 2 to 8 per epoch. */
  readonly callsPerClient?: number
  /** Fixed client behavior, which overrides the behavior derived from the seed. */
  readonly behavior?: Partial<ClientBehavior>
  /** The services for the Effects that handlers return. Defaults to none. */
  readonly services?: Context.Context<never>
  /** Further services for each node, which take precedence. */
  readonly stubs?: Stubs | undefined
  /** Provides the client with which those Effects call their own group. */
  readonly handlerClient?: (port: CallPort) => Context.Context<never>
  /** Injects a bug into the nodes. A function selects the decorator by epoch number. */
  readonly decorate?: ReplicaDecorator | ((epoch: number) => ReplicaDecorator)
  /** The penalties for misbehavior. Defaults to the fault model's policy. */
  readonly policy?: PenaltyPolicy
  /**
   * The smallest window that the simulator may choose for each lane, by lane name. Some runs shrink
   * the windows.
   * @defaultValue 1, or the declared window if the protocol advances the lane's low watermark
   * itself
   */
  readonly windows?: { readonly [lane: string]: number } | undefined
  /**
   * Starts one run in three with the state machine's lane and the call numbers just below 2^31 or
   * 2^32, to find counters that overflow. The protocol must derive its next index from `lanes`, not
   * assume that the first index is 1.
   * @defaultValue false
   */
  readonly highIndexes?: boolean | undefined
  /** Fixed limits, which override random ones. Other byte limits scale with `bodyBytesMax`. */
  readonly limits?: Partial<Limits>
  /**
   * Describes a test's liveness property that does not hold yet. The run continues until this
   * returns `undefined`, and fails if that takes more than a virtual minute.
   */
  readonly findPending?: (run: SimulationRun) => Violation | undefined
  /** Returns true if the test's property has failed, so that the run needs no epilogue. */
  readonly hasFailed?: () => boolean
  /**
   * Checks bounded recovery at the end of the run: after a stable period, the leader fails, and a
   * call must complete within this bound. The call is the first multiparty request of `choices`.
   * The protocol's `leader` hook identifies the leader. Without that hook, a random node fails, and
   * the call is repeated as many times as the group has members.
   *
   * With this option, one run in three has one faulty node fewer than the group tolerates, so that
   * a correct leader may crash. By default, recovery is not checked.
   */
  readonly recovery?: RecoveryBound | undefined
  /** Ends some runs with a long run (longRun.ts) or a slow network (slowNetwork.ts). */
  readonly hasEpilogues?: boolean | undefined
  /** Lets some runs use fewer than `nodes` nodes, which tolerate no fault. */
  readonly hasSmallGroups?: boolean | undefined
  readonly trace?: Trace
  /** Records node and client events, without affecting the run. */
  readonly events?: EventLog
  /** Receives the steps of all handlers, without affecting the run. */
  readonly steps?: Array<HandlerStep>
  /** Polled now and then. If it returns true, the run ends early, with `isAborted` set. */
  readonly shouldAbort?: (() => boolean) | undefined
}

export interface DeploymentHistory {
  readonly node: NodeId
  /** The protocols that the host has run, each with the time at which it was installed. */
  readonly history: ReadonlyArray<{ readonly atMs: number; readonly protocol: NodeProtocol }>
}

/** The parts of a run that {@link SimulateOptions.script} may use. */
export interface ScriptContext {
  readonly world: World
  readonly nodes: ReadonlyArray<SimReplica>
  readonly clients: ReadonlyArray<SimClient>
  readonly checkers: Checkers
}

export interface SimulationRun {
  readonly seed: number
  /** The first violation, or `undefined` if the run passed. */
  readonly violation: Violation | undefined
  /** The text of `violation`, which starts with its virtual time. */
  readonly failure: string | undefined
  /** True if `shouldAbort` ended the run, which has then neither passed nor failed. */
  readonly isAborted: boolean
  readonly epochs: ReadonlyArray<SimEpoch>
  /** The checkers of the first epoch. */
  readonly checkers: Checkers
  /** The number of simulated events. */
  readonly steps: number
  readonly virtualMs: number
  /** The time at which all faults have ended. */
  readonly faultsEndMs: number
  /** A hash of all events. The same options always give the same hash. */
  readonly hash: string
  /** The failover that {@link SimulateOptions.recovery} measured, if any. */
  readonly recovery: Recovery | undefined
  readonly crashes: number
  readonly breaks: number
  /** The number of calls that completed. */
  readonly completed: number
  /** The history that client programs recorded with `operation`. */
  readonly operations: ReadonlyArray<Operation>
  /** The history of client calls, each named after its method. */
  readonly calls: ReadonlyArray<Operation>
  /** The errors that ended client programs. */
  readonly errors: ReadonlyArray<string>
  /**
   * The first epoch's members that are not Byzantine and have not lost their state. In a group with
   * learners, this excludes nodes whose trust assumptions are violated.
   */
  readonly correct: ReadonlyArray<NodeId>
  /** The nodes that were Byzantine or were chosen to lose their disk. */
  readonly byzantine: ReadonlyArray<NodeId>
  /** Describes the strategy of each Byzantine node, and of the client that floods the group. */
  readonly strategies: ReadonlyMap<Endpoint, string>
  /** The protocols that each host ran, if the option `protocols` gave it any. */
  readonly deployments: ReadonlyArray<DeploymentHistory>
  readonly trust: Trust
  /** What the adversary did, in order. */
  readonly faults: ReadonlyArray<InjectedFault>
  /** The number of planned faults, which is the highest position that `drop` can name. */
  readonly plannedFaults: number
  readonly coverage: Coverage
  /** The state of each node's stubs. */
  readonly stubs: ReadonlyMap<NodeId, unknown>
  /** Messages and bytes over each link, by direction and kind. */
  readonly traffic: ReadonlyArray<Traffic>
  readonly nodes: ReadonlyArray<SimReplica>
  /** The resource limits of the nodes and clients, some of which were derived from the seed. */
  readonly limits: Limits
}

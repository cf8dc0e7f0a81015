import { type Protocol, type QuorumRule, StateMachine } from "quorate"
import { HetPaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft } from "quorate/pbft"
import { BinaryAgreementNode } from "../../apps/blocks/agreement.ts"
import { AvidNode } from "../../apps/blocks/avid.ts"
import { CommonSubsetNode } from "../../apps/blocks/commonSubset.ts"
import { log } from "../../apps/hetpaxos/log.ts"
import { hetpaxos as hetpaxosOf } from "../../apps/hetpaxos/protocol.ts"
import { compareAndSet, del, get, put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore, replicate } from "../../apps/paxos/kv/replicatedStore.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { alea } from "../../examples/alea/alea.ts"
import { Alea } from "../../examples/alea/gen/alea/v1/alea_quorate.ts"
import { CounterNode } from "../../examples/counter/counter.ts"
import { epaxos } from "../../examples/epaxos/epaxos.ts"
import * as Register from "../../examples/epaxos/register.ts"
import * as Badger from "../../examples/honey-badger/counter.ts"
import { HoneyBadger } from "../../examples/honey-badger/gen/honeybadger/v1/honeybadger_quorate.ts"
import { honeyBadger } from "../../examples/honey-badger/honeyBadger.ts"
import { HotStuffNode } from "../../examples/hotstuff/hotstuff.ts"
import { minimmit } from "../../examples/minimmit/minimmit.ts"
import * as Mysticeti from "../../examples/mysticeti/counter.ts"
import { Mysticeti as MysticetiService } from "../../examples/mysticeti/gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti } from "../../examples/mysticeti/mysticeti.ts"
import { RaftNode } from "../../examples/raft/raft.ts"
import { counter as simplexCounter, toAddition } from "../../examples/simplex/counter.ts"
import { Simplex } from "../../examples/simplex/gen/simplex/v1/simplex_quorate.ts"
import { simplex } from "../../examples/simplex/simplex.ts"
import { TendermintNode } from "../../examples/tendermint/tendermint.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import {
  encodeCalls,
  type FAULT_KINDS,
  type Property,
  type SimulateOptions,
  toNodeProtocols,
  toPrograms
} from "../../src/testing/internal.ts"
import { approvalWithFees } from "./approvalWithFees.ts"
import { bookingsWithFees, mixedVersions } from "./bookings.ts"
import { Graph } from "./dagProtocol.ts"
import {
  expectedThrows,
  FAILING_VALUES,
  failingPaxosStore,
  failingPbftStore
} from "./failingWrites.ts"
import {
  makePrematureClient,
  NewPayments,
  newPayments,
  OldPayments,
  oldPayments
} from "./payments.ts"
import { isLinearizableMap, pbftClients } from "./pbftClients.ts"
import { RECOVERY_BOUNDS } from "./recoveryBounds.ts"
import { failingClient, isLinearizableStore, storeClients } from "./storeClients.ts"
import { Sum } from "./sumProtocol.ts"
import { Waiting } from "./waitingProtocol.ts"

export interface SimulatedProtocol
  extends Pick<
      SimulateOptions,
      | "spec"
      | "model"
      | "guarantees"
      | "leader"
      | "epochs"
      | "limits"
      | "abandonsChanges"
      | "decommissions"
    >,
    Pick<
      SimulateOptions,
      "learners" | "agree" | "allowStalls" | "allowBlocking" | "programs" | "windows"
    >,
    Pick<SimulateOptions, "protocols" | "endsUpgraded" | "group" | "f" | "expectedThrows">,
    Pick<SimulateOptions, "stubs" | "handlerClient" | "sticksEffects"> {
  readonly nodes: number
  /** The Byzantine nodes, or their number. Default: as many as the group tolerates. */
  readonly byzantine?: SimulateOptions["byzantine"]
  /** Set to draw weights for the nodes in every run, instead of in one run in four. */
  readonly alwaysWeighted?: boolean
  /**
   * Set if the protocol assumes that its first slot is 1. The simulator then never starts a run
   * near 2^31 or 2^32, as it otherwise does to find counter overflows (`highIndexes`).
   */
  readonly startsAtOne?: boolean
  /** The longest time that the group may take to recover from a failed leader. */
  readonly recoveryBound?: SimulateOptions["recovery"]
  /** The requests that generated clients choose from. Other clients run `programs`. */
  readonly calls: Parameters<typeof encodeCalls>[1]
  /** The kinds of faults that are never injected, because they would break this entry's clients. */
  readonly without?: typeof FAULT_KINDS
  /** Checks the history that the clients observed. */
  readonly property?: Property
}

/**
 * Overrides the window, which is the number of slots that may be open at once. With a small window,
 * a few calls trigger many checkpoints.
 */
export const withWindow = (
  spec: SimulateOptions["spec"],
  window: number,
  lane = "slots"
): typeof spec => {
  const { lanes = {}, ...stateful } = spec.stateful!
  const narrowed = { ...lanes, [lane]: { ...lanes[lane], window } }
  return { ...spec, stateful: { ...stateful, lanes: narrowed } }
}

const texts = ["a", "b", "c"].map((text) => ({ text }))
const amounts = [1, 20, -3].map((amount) => ({ amount }))
const [key, value] = ["k", "v"]
const commands = [put(key, value), get(key), compareAndSet(key, value, "w"), del(key)].map(
  (command) => encodeCommand(command)
)
/**
 * The properties that the simulator checks by default. `totality` requires every correct node to
 * finish whatever one correct node has finished, so a protocol whose nodes may skip ahead by state
 * transfer disables it. `quorums` requires a quorum of votes behind each result.
 */
const guarantees = { totality: true, quorums: true }

export const PROTOCOLS: { readonly [name: string]: SimulatedProtocol } = {
  "reliable-broadcast": {
    spec: Bracha.spec,
    model: "byzantine",
    guarantees,
    nodes: 4,
    calls: { broadcast: texts }
  },
  counter: {
    spec: CounterNode.spec,
    model: "crash",
    guarantees,
    nodes: 3,
    windows: { slots: 2 },
    calls: { add: [{ amount: 1 }, { amount: 20 }, { amount: -3 }] }
  },
  sum: {
    // Node 1 orders the commands.
    spec: Sum,
    model: "crash",
    guarantees,
    nodes: 3,
    leader: 1,
    startsAtOne: true,
    calls: { add: [{ by: 1 }, { by: 20 }, { by: 300 }] }
  },
  waiting: {
    spec: Waiting,
    model: "crash",
    nodes: 3,
    calls: { ask: texts },
    // A node that never receives the client's request cannot reply to the call.
    guarantees: { totality: false, quorums: true }
  },
  paxos: {
    spec: ReplicatedStore.spec,
    model: "crash",
    guarantees,
    nodes: 3,
    windows: { slots: 4 },
    recoveryBound: RECOVERY_BOUNDS.paxos,
    calls: { submit: commands, read: [encodeCommand(get(key), "query")] }
  }
}

const operations = [
  StateMachine.encodeCall(Store.method.put, { key, value }),
  StateMachine.encodeCall(Store.method.get, { key }),
  StateMachine.encodeCall(Store.method.put, { key, value: "w" }),
  ...FAILING_VALUES.map((value) => StateMachine.encodeCall(Store.method.put, { key, value })),
  StateMachine.encodeCall(Store.method.delete, { key })
]

/** Requires `needed` nodes from either one or both of two organizations (`organizations`). */
const perOrganization = (needed: number, organizations: number): QuorumRule => ({
  needed: organizations,
  of: [
    { needed, of: [1, 2, 3] },
    { needed, of: [4, 5, 6] }
  ]
})

const organizations = {
  learners: { ours: { quorum: perOrganization(2, 2) }, theirs: { quorum: perOrganization(2, 2) } },
  agree: [{ learners: ["ours", "theirs"], while: perOrganization(3, 1) }]
}
const hetpaxos: SimulatedProtocol = {
  spec: withWindow(hetpaxosOf(log).spec, 8),
  recoveryBound: RECOVERY_BOUNDS.hetpaxos,
  model: "byzantine",
  nodes: 4,
  // A lagging node catches up by state transfer at the next checkpoint.
  guarantees: { totality: false, quorums: true },
  calls: { submit: texts.map((entry) => StateMachine.encodeCall(Log.method.append, entry)) }
}
const threeOf = (...of: ReadonlyArray<number>): QuorumRule => ({ needed: 3, of })

const pbftStore: SimulatedProtocol = {
  spec: withWindow(pbft(failingPbftStore).spec, 8),
  expectedThrows,
  recoveryBound: RECOVERY_BOUNDS.pbft,
  model: "byzantine",
  nodes: 4,
  // A lagging node catches up by state transfer at the next checkpoint or view change.
  guarantees: { totality: false, quorums: true },
  calls: { submit: operations },
  // View changes include certificates, so they need a larger message limit.
  limits: { bodyBytesMax: 1_048_576 }
}

const avid: SimulatedProtocol = {
  spec: AvidNode.spec,
  model: "byzantine",
  guarantees,
  nodes: 4,
  // Node 1 is the dealer, and only a correct dealer guarantees that calls complete.
  leader: 1,
  byzantine: [2],
  calls: { disperse: [0, 5, 100].map((length) => ({ data: new Uint8Array(length).fill(length) })) }
}

const simplexCounterRun: SimulatedProtocol = {
  // Frequent checkpoints make a few calls exercise garbage collection and state transfer.
  spec: simplex(simplexCounter, { checkpointInterval: 4 }).spec,
  model: "byzantine",
  // A node that fell behind installs a snapshot, and a block also decides its ancestors.
  guarantees: { totality: false, quorums: false },
  nodes: 4,
  calls: { submit: amounts.map(({ amount }) => toAddition(amount)) },
  // Notarizations include certificates.
  limits: { bodyBytesMax: 1_048_576 }
}

const aleaRun: SimulatedProtocol = {
  ...simplexCounterRun,
  // With windows of four, a few calls exercise garbage collection and state transfer.
  spec: alea(Badger.counter, { checkpointInterval: 2 }).spec,
  calls: { submit: amounts.map(({ amount }) => Badger.toAddition(amount)) }
}

/** With a short history, a few calls trigger garbage collection and state transfer. */
const SHORT_HISTORY = { depth: 4, interval: 8 }
const mysticetiRun: SimulatedProtocol = {
  spec: mysticeti(Mysticeti.counter, SHORT_HISTORY).spec,
  startsAtOne: true,
  model: "byzantine",
  // A node that fell behind installs a snapshot, and blocks replace votes.
  guarantees: { totality: false, quorums: false },
  nodes: 4,
  calls: { submit: amounts.map(({ amount }) => Mysticeti.toAddition(amount)) },
  // The WAL's limits scale with this limit, so the nodes compact their WALs in most runs.
  limits: { bodyBytesMax: 16_384 }
}

const RECONFIGURATION = { epochs: 3, decommissions: true, abandonsChanges: true }

/** Membership changes and full accounts. The runs that use this also mix versions. */
const COMBINED = { ...RECONFIGURATION, limits: { clientsBytesMax: 131_072 } }

/** A lagging node soon misses messages that its peers have discarded. */
const SHORT_SENT_LOG = { limits: { bodyBytesMax: 4_096, sentLogBytesMax: 8_192 } }

/**
 * Runs a replicated service through membership changes, full accounts and a rolling upgrade in
 * which a client uses new fields too early.
 */
const combine = <Self>(
  base: SimulatedProtocol,
  protocolOf: (application: StateMachine.StateMachine) => Protocol<Self, never>,
  consensus: StateMachine.Consensus<Self>
): SimulatedProtocol => {
  const narrow = (spec: SimulateOptions["spec"]) =>
    spec.stateful?.lanes?.["slots"] === undefined ? spec : withWindow(spec, 8)
  const versions = toNodeProtocols({ v1: protocolOf(oldPayments), v2: protocolOf(newPayments) })
  const client = makePrematureClient(StateMachine.client(NewPayments, consensus).pay)
  return {
    ...base,
    ...COMBINED,
    limits: { ...base.limits, ...COMBINED.limits },
    spec: narrow(protocolOf(newPayments).spec),
    protocols: () => versions.map((it) => ({ ...it, spec: narrow(it.spec) })),
    programs: toPrograms(protocolOf(newPayments), [client]),
    // Old nodes refuse to vote for that client's calls, or halt once they are decided.
    endsUpgraded: true,
    calls: {
      submit: [1, 20].map((amount) => StateMachine.encodeCall(OldPayments.method.pay, { amount }))
    }
  }
}

/** Two learners that share three acceptors. The fourth acceptor of the first is Byzantine. */
const sharedCore = {
  learners: { bank: { quorum: threeOf(1, 2, 3, 4) }, customer: { quorum: threeOf(2, 3, 4, 5) } },
  agree: [{ learners: ["bank", "customer"], while: threeOf(2, 3, 4) }],
  nodes: 5,
  byzantine: [1]
}

/** The simulations that `npm run sim` offers, including upgrades and membership changes. */
export const RUNS: typeof PROTOCOLS = {
  ...PROTOCOLS,
  paxos: {
    ...PROTOCOLS["paxos"]!,
    spec: replicate(failingPaxosStore).spec,
    expectedThrows,
    programs: toPrograms(ReplicatedStore, [...storeClients, failingClient]),
    property: isLinearizableStore,
    // The simulator's generated clients, which may be Byzantine, send these calls outside the
    // recorded history. They only read, because an unrecorded write would look like a violation.
    calls: {
      submit: [encodeCommand(get(key))],
      read: [encodeCommand(get(key), "query")]
    }
  },
  pbft: {
    ...pbftStore,
    programs: toPrograms(pbft(failingPbftStore), pbftClients),
    property: isLinearizableMap
  },
  "pbft-weighted": { ...pbftStore, nodes: 5, alwaysWeighted: true },
  tendermint: {
    spec: TendermintNode.spec,
    recoveryBound: RECOVERY_BOUNDS.tendermint,
    startsAtOne: true,
    model: "byzantine",
    guarantees,
    nodes: 4,
    calls: { submit: amounts },
    // Proposals include certificates.
    limits: { bodyBytesMax: 1_048_576 }
  },
  simplex: simplexCounterRun,
  minimmit: {
    ...simplexCounterRun,
    spec: minimmit(simplexCounter, { checkpointInterval: 4 }).spec,
    startsAtOne: true,
    nodes: 6
  },
  "binary-agreement": {
    spec: BinaryAgreementNode.spec,
    model: "byzantine",
    guarantees,
    nodes: 4,
    calls: { agree: [{ yes: [1, 2] }, { yes: [2, 3, 4, 5] }, { yes: [] }] }
  },
  "common-subset": {
    spec: CommonSubsetNode.spec,
    model: "byzantine",
    guarantees,
    nodes: 4,
    calls: { propose: [0, 5, 100].map((length) => ({ data: new Uint8Array(length).fill(length) })) }
  },
  "honey-badger": {
    // Frequent checkpoints make a few calls exercise garbage collection and state transfer.
    spec: honeyBadger(Badger.counter, { checkpointInterval: 2 }).spec,
    model: "byzantine",
    // A node that fell behind installs a snapshot.
    guarantees: { totality: false, quorums: true },
    nodes: 4,
    calls: { submit: amounts.map(({ amount }) => Badger.toAddition(amount)) },
    // An epoch's output includes every node's batch.
    limits: { bodyBytesMax: 1_048_576 }
  },
  alea: aleaRun,
  epaxos: {
    spec: epaxos({ window: 4 }).spec,
    model: "crash",
    // Only the nodes that receive a call reply to it, and the fast path needs no second quorum.
    guarantees: { totality: false, quorums: false },
    nodes: 3,
    programs: toPrograms(epaxos(), Register.clients),
    property: Register.isLinearizable,
    // These calls are outside the recorded history, so they use another key.
    calls: { swap: texts.map(({ text }) => ({ key: "y", value: text })) }
  },
  raft: {
    spec: RaftNode.spec,
    recoveryBound: RECOVERY_BOUNDS.raft,
    startsAtOne: true,
    model: "crash",
    guarantees: { totality: "decisions", quorums: false },
    nodes: 3,
    calls: { add: amounts }
  },
  hotstuff: {
    spec: HotStuffNode.spec,
    recoveryBound: RECOVERY_BOUNDS.hotstuff,
    startsAtOne: true,
    model: "byzantine",
    // A node that fell behind installs a snapshot at the next checkpoint.
    guarantees: { totality: false, quorums: false },
    nodes: 4,
    calls: { submit: amounts },
    // Proposals include certificates.
    limits: { bodyBytesMax: 1_048_576 }
  },
  mysticeti: mysticetiRun,
  hetpaxos,
  "hetpaxos-homogeneous": {
    ...hetpaxos,
    learners: { red: { quorum: threeOf(1, 2, 3, 4) }, blue: { quorum: threeOf(1, 2, 3, 4) } },
    agree: [{ learners: ["red", "blue"], while: threeOf(1, 2, 3, 4) }]
  },
  "hetpaxos-organizations": { ...hetpaxos, ...organizations, nodes: 6, byzantine: 2 },
  "two-organizations": {
    ...PROTOCOLS["reliable-broadcast"]!,
    // All nodes of one organization are Byzantine.
    ...organizations,
    nodes: 6,
    byzantine: [4, 5, 6]
  },
  avid,
  "avid-faulty-dealer": { ...avid, byzantine: [1], allowBlocking: true },
  graph: {
    spec: Graph,
    model: "byzantine",
    nodes: 4,
    calls: { ask: texts },
    // A node replies without waiting for any other node.
    guarantees: { totality: false, quorums: false }
  },
  "versions-crash": { ...mixedVersions, model: "crash", nodes: 3 },
  "versions-byzantine": { ...mixedVersions, model: "byzantine", nodes: 4 },
  "changing-members": { ...PROTOCOLS["reliable-broadcast"]!, ...RECONFIGURATION },
  "approval-members": { ...approvalWithFees, ...RECONFIGURATION, sticksEffects: true },
  "paxos-members": { ...PROTOCOLS["paxos"]!, ...RECONFIGURATION },
  "pbft-members": { ...pbftStore, ...RECONFIGURATION },
  "hetpaxos-members": { ...hetpaxos, ...RECONFIGURATION },
  "bookings-crash-combined": { ...bookingsWithFees, ...COMBINED, model: "crash", nodes: 3 },
  "bookings-byzantine-combined": { ...bookingsWithFees, ...COMBINED, model: "byzantine", nodes: 4 },
  "paxos-combined": {
    ...combine({ ...PROTOCOLS["paxos"]!, ...SHORT_SENT_LOG }, paxos, Paxos),
    // A node on the old version replies to a call that uses new fields with a rejection, whereas
    // upgraded nodes execute the call. The runs therefore require every node to reach the same
    // decisions, but not to send the same replies.
    guarantees: { totality: "decisions", quorums: true }
  },
  "pbft-combined": combine(pbftStore, pbft, Pbft),
  "hetpaxos-combined": combine(
    { ...hetpaxos, ...sharedCore, ...SHORT_SENT_LOG },
    hetpaxosOf,
    HetPaxos
  ),
  "alea-combined": combine(aleaRun, (it) => alea(it, { checkpointInterval: 2 }), Alea),
  "honey-badger-combined": combine(
    aleaRun,
    (it) => honeyBadger(it, { checkpointInterval: 2 }),
    HoneyBadger
  ),
  "simplex-combined": combine(
    simplexCounterRun,
    (it) => simplex(it, { checkpointInterval: 4 }),
    Simplex
  ),
  "mysticeti-combined": {
    ...combine(mysticetiRun, (it) => mysticeti(it, SHORT_HISTORY), MysticetiService),
    epochs: 1
  }
}

/** Returns the options for a fault-free run in which one client makes three calls. */
export const makeFaultFreeRun = (name: string, seed: number): SimulateOptions => {
  const { spec, model, guarantees, nodes, calls } = PROTOCOLS[name]!
  const choices = encodeCalls(spec, calls)
  const faultFree = {
    faults: "none",
    crash: false,
    byzantine: 0,
    clients: 1,
    callsPerClient: 3
  } as const
  return { spec, model, guarantees, nodes, seed, choices, ...faultFree }
}

/**
 * The small groups that `npm run sim -- --model-check` explores exhaustively.
 *
 * In each configuration, `timers` limits how many times each node's timers may fire, starting with
 * node 1, and `recipients` selects the nodes that receive each call. Both keep the state space
 * small. Without a property, only the model checker's built-in checks apply.
 */
import type * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { linearizable, ModelChecker, Models, operation } from "quorate/testing"
import { log } from "../../apps/hetpaxos/log.ts"
import { hetpaxos } from "../../apps/hetpaxos/protocol.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { NormalCase } from "../../apps/pbft/normalCase.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { SimpleNode } from "../../examples/counter/simple.ts"
import { FastPaxosNode } from "../../examples/fast-paxos/fastPaxos.ts"
import { HotStuffNode } from "../../examples/hotstuff/hotstuff.ts"
import { checkAgreement } from "../../examples/mistakes/singleValue.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { read, write } from "../../examples/register/register.ts"
import { DecreeNode } from "../../examples/single-decree/decree.ts"
import { TendermintNode } from "../../examples/tendermint/tendermint.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { checkLeaseExclusive, LEASE_GROUP, LeasedLeader } from "./leasedLeader.ts"

export type Progress = Parameters<NonNullable<ModelChecker.Options<never>["onProgress"]>>[0]

interface Limits {
  readonly cpuSecondsMax: number
  readonly onProgress: (soFar: Progress) => void
}
interface SmallGroup {
  readonly description: string
  readonly check: (
    limits: Limits
  ) => Effect.Effect<ModelChecker.CheckResult, ModelChecker.CounterexampleError>
}

const [a, b] = [{ text: "a" }, { text: "b" }]
const puts = ["a", "b"].map((value) =>
  StateMachine.encodeCall(Store.method.put, { key: "k", value })
)
/** A PBFT group whose primary is Byzantine in the first slot. */
export const BYZANTINE_PRIMARY = {
  nodes: 4,
  byzantine: [1],
  byzantineMessages: (phase: string, { slot, view }: { slot?: number; view?: number }): boolean =>
    slot === 1 && view === 0 && ["prePrepare", "prepare", "commit"].includes(phase),
  timers: 0,
  calls: { submit: puts }
}

/** Node 1 proposes immediately, and node 2 proposes when its timer fires. */
export const TWO_PROPOSERS = {
  nodes: 3,
  calls: { propose: [a, b] },
  recipients: (call: number): ReadonlyArray<number> => [call + 1],
  timers: [0, 1, 0]
}

/** Without Byzantine nodes, two nodes form a quorum. Nodes 2 and 3 propose in rounds 0 and 1. */
export const TWO_ROUNDS = {
  nodes: 3,
  byzantine: [],
  calls: { submit: [{ amount: 1 }, { amount: 2 }] },
  recipients: (call: number): ReadonlyArray<number> => [call + 2],
  timers: [0, 0, 1]
}

/**
 * Two learners, which are parties with their own quorums. Red needs only node 1, and blue needs
 * both nodes. The learners must agree as long as node 1 is correct.
 */
export const TWO_LEARNERS = {
  nodes: 2,
  learners: {
    red: { quorum: { needed: 1, of: [1] } },
    blue: { quorum: { needed: 2, of: [1, 2] } }
  },
  agree: [{ learners: ["red", "blue"], while: { needed: 1, of: [1] } }],
  timers: 0,
  calls: {
    submit: [StateMachine.encodeCall(Log.method.append, { text: "a" })]
  }
}

export const SMALL_GROUPS: { readonly [name: string]: SmallGroup } = {
  broadcast: {
    description: "Reliable broadcast, 4 nodes: one Byzantine node and a Byzantine client",
    check: (limits) =>
      ModelChecker.check(
        Bracha,
        {
          nodes: 4,
          byzantine: [4],
          calls: { broadcast: [a, b] },
          byzantineClient: true,
          ...limits
        },
        (group) => [group.agreement("broadcast", ({ text }) => text), group.totality("broadcast")]
      )
  },
  decree: {
    description: "Single-decree Paxos, 3 nodes: two competing proposers",
    check: (limits) =>
      ModelChecker.check(DecreeNode, { ...TWO_PROPOSERS, ...limits }, checkAgreement)
  },
  "decree-restart": {
    description: "Single-decree Paxos, 3 nodes: two competing proposers and one restart",
    check: (limits) =>
      ModelChecker.check(DecreeNode, { ...TWO_PROPOSERS, crashes: 1, ...limits }, checkAgreement)
  },
  "fast-paxos": {
    description: "Fast Paxos, 3 nodes: two values collide and a node starts a new round",
    check: (limits) =>
      ModelChecker.check(
        FastPaxosNode,
        {
          nodes: 3,
          quorums: {
            fast: { needed: 3, of: [1, 2, 3] },
            classic: { needed: 2, of: [1, 2, 3] }
          },
          calls: { propose: [a, b] },
          recipients: (call) => (call === 0 ? [1] : [2, 3]),
          timers: [1, 0, 0],
          ...limits
        },
        checkAgreement
      )
  },
  counter: {
    description: "Paxos phase 2 with a fixed leader, 3 nodes: two calls",
    check: (limits) =>
      ModelChecker.check(SimpleNode, {
        nodes: 3,
        calls: { add: [{ amount: 1 }, { amount: 2 }] },
        ...limits
      })
  },
  register: {
    description: "Atomic register, 3 nodes: one writer and one reader",
    check: (limits) =>
      ModelChecker.check(
        RegisterNode,
        {
          nodes: 3,
          clients: [operation("write", "a", write("a")), operation("read", null, read)],
          ...limits
        },
        ({ operations }) => linearizable(operations, Models.register(""))
      )
  },
  tendermint: {
    description: "Tendermint, 3 nodes: two proposers in two rounds",
    check: (limits) =>
      ModelChecker.check(TendermintNode, { ...TWO_ROUNDS, ...limits }, (group) =>
        group.agreement("submit", ({ sum }) => sum)
      )
  },
  "pbft-byzantine-primary": {
    description: "PBFT, 4 nodes: a Byzantine primary in the first slot, with two puts",
    check: (limits) => ModelChecker.check(pbft(store), { ...BYZANTINE_PRIMARY, ...limits })
  },
  "pbft-view-change": {
    description: "PBFT, 4 nodes: the primary is unresponsive and two backups time out",
    check: (limits) =>
      ModelChecker.check(
        pbft(store),
        {
          nodes: 4,
          byzantine: [1],
          byzantineMessages: () => false,
          timers: [0, 3, 3, 0],
          calls: { submit: puts.slice(0, 1) },
          ...limits
        },
        (group) => group.totality("submit")
      )
  },
  "pbft-normal-case": {
    description: "PBFT normal case, 4 nodes: a Byzantine primary",
    check: (limits) =>
      ModelChecker.check(NormalCase, {
        nodes: 4,
        byzantine: [1],
        byzantineMessages: (_, { slot }) => slot === 1,
        timers: 0,
        calls: { add: [{ amount: 1 }, { amount: 2 }] },
        recipients: () => [1],
        ...limits
      })
  },
  hetpaxos: {
    description: "Heterogeneous Paxos, 2 nodes: two learners and a second ballot",
    check: (limits) =>
      ModelChecker.check(hetpaxos(log), { ...TWO_LEARNERS, timers: [1, 0], ...limits })
  },
  paxos: {
    description: "Multi-Paxos, 3 nodes: the first election and one put",
    check: (limits) =>
      ModelChecker.check(ReplicatedStore, {
        nodes: 3,
        timers: [1, 0, 0],
        calls: { submit: [encodeCommand(put("k", "a"))] },
        ...limits
      })
  },
  "paxos-lease": {
    description: "Multi-Paxos, 3 nodes: an election starts while the leader holds a lease",
    check: (limits) =>
      ModelChecker.check(LeasedLeader, { ...LEASE_GROUP, ...limits }, checkLeaseExclusive)
  },
  hotstuff: {
    description: "HotStuff, 2 nodes: one leader rotation",
    check: (limits) =>
      ModelChecker.check(HotStuffNode, {
        nodes: 2,
        byzantine: [],
        calls: { submit: [{ amount: 1 }, { amount: 2 }] },
        recipients: (call) => [call + 1],
        timers: [0, 2],
        ...limits
      })
  }
}

import { submit } from "../../../apps/paxos/kv/client.ts"
import { put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { EagerStore } from "../../support/protocols/eagerStore.ts"
import { findViolation } from "../../support/stepped/paxosFailover.ts"
import { makeModelCheck } from "./makeModelCheck.ts"
import { callOnceConnected, runScript, trySeeds } from "./runScript.ts"

const { spec } = ReplicatedStore
const calls = { submit: ["a", "b"].map((value) => encodeCommand(put("k", value))) }

/** Nodes 1 and 2 each receive one call and start one ballot. */
export const checkTwoLeaders = makeModelCheck(EagerStore, {
  nodes: 3,
  calls,
  recipients: (call) => [call + 1],
  timers: [1, 1, 0],
  // The search is too large to finish. This bound exceeds the states that any of the bugs needs.
  statesMax: 100_000
})

/** Nodes restart, miss messages and lose their leader. */
export const failOver = () => trySeeds(50, findViolation)

/** Without faults, node 1 becomes the leader at once, and node 2 is the next node to time out. */
const GROUP = {
  spec,
  model: "crash",
  nodes: 3,
  byzantine: 0,
  ...callOnceConnected(ReplicatedStore, [submit(put("k", "a"))]),
  guarantees: { totality: "decisions", quorums: false }
} as const

/** A run without faults, which requires a quorum of votes behind each decision. */
export const checkQuorums = () =>
  runScript({ ...GROUP, guarantees: { totality: true, quorums: true } }, () => {})

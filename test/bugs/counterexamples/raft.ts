import { Raft } from "../../../examples/raft/gen/raft/v1/raft_quorate.ts"
import { RaftNode } from "../../../examples/raft/raft.ts"
import { CONNECTED_MS, type Controls, callOnceConnected, runScript } from "./runScript.ts"

/** Without faults, node 1 wins term 1 after 500 ms, and node 2 is the next node to time out. */
export const GROUP = {
  spec: RaftNode.spec,
  model: "crash",
  nodes: 3,
  byzantine: 0,
  ...callOnceConnected(RaftNode, [Raft.use((raft) => raft.add({ amount: 1 }))]),
  guarantees: { totality: "decisions", quorums: false }
} as const

/** Nodes 2 and 3 vote for node 1 in term 1, but their votes arrive in later terms. */
export const delayVotes = () =>
  runScript(GROUP, ({ world: { time }, clients, hold, beforeSend }) => {
    time.after(CONNECTED_MS, () => hold(clients[0]!.endpoint, 1))
    time.after(490, () => [hold(2, 1, 1300), hold(3, 1, 2100)])
    time.after(950, () => [hold(1, 2), hold(1, 3, 2100), hold(2, 1)])
    // Node 2 wins term 2, and is the only node to learn of its first commit.
    beforeSend({ node: 2, phase: "committed" }, () => hold(2, 3))
  })

/**
 * Holds node 1's messages to node 2 from its next entry after 950 ms, and those to node 3 until
 * `untilMs`. The call then reaches only node 1, so any other leader appends different entries.
 */
const isolateLeader = (controls: Controls, untilMs: number): void => {
  const { world, clients, hold, beforeSend } = controls
  const { endpoint } = clients[0]!
  world.time.after(CONNECTED_MS, () => [
    hold(endpoint, 1, 1100),
    hold(endpoint, 2),
    hold(endpoint, 3)
  ])
  world.time.after(950, () =>
    beforeSend({ node: 1, phase: "appendEntries" }, () => [
      hold(1, 2),
      hold(2, 1),
      hold(1, 3, untilMs)
    ])
  )
}

/** Node 3 receives entries while its disk is stalled, and restarts without them. */
export const restartBeforeSync = () =>
  runScript(GROUP, (controls) => {
    const { world, nodes, hold, restart } = controls
    isolateLeader(controls, 1300)
    world.time.after(1290, () => [nodes[2]!.stallDisk(200), hold(1, 3)])
    world.time.after(1400, () => restart(3))
  })

import { describe, expect, it } from "vitest"
import type { GroupConfig } from "../../group/Group.ts"
import { checkPeers } from "./monitor.ts"
import { Peers } from "./peers.ts"
import { makeStatus } from "./service.ts"

const nodes = [1, 2, 3, 4, 5, 6, 7].map((id) => ({
  id,
  address: `node${id}:7000`,
  key: `${id}`.repeat(64)
}))

/**
 * Returns the epochs that node 1 of seven follows while it is cut off in epoch 1. The cluster has
 * outgrown the node's list of four addresses.
 *
 * @param reports by node ID, the states of epochs 1 and 2 that differ from the node's own
 */
const listFollowed = async (
  faults: "crash" | "byzantine",
  reports: Record<number, ReadonlyArray<string>>
): Promise<ReadonlyArray<number | undefined>> => {
  const group: GroupConfig = { group: "g", faults, durable: true, clients: "any", nodes }
  const call = async (address: string) => {
    const { id, key } = nodes.find((node) => node.address === address)!
    const epochs = (reports[id] ?? ["active"]).map((state, at) => ({
      number: at + 1,
      state,
      group: JSON.stringify({ ...group, epoch: at + 1 })
    }))
    return makeStatus({ name: "g", address, cluster: "c", key, epochs })
  }
  const followed: Array<GroupConfig> = []
  await checkPeers({
    settings: { template: { nodes: nodes.slice(0, 4) } },
    identity: { id: 1, cluster: "c", group },
    peers: new Peers({ call, name: "g", faults, size: 4 }),
    epoch: { group, connected: [], seen: [] },
    isStarting: false,
    reconfigurator: { follow: (next: GroupConfig) => followed.push(next) }
  } as never)
  return followed.map(({ epoch }) => epoch)
}

describe("a member that is cut off", () => {
  it("follows a change only if more than f of its own group report it", async () => {
    const moved = ["over", "active"]
    expect(await listFollowed("byzantine", { 6: moved, 7: moved })).toEqual([])
    expect(await listFollowed("byzantine", { 5: moved, 6: moved, 7: moved })).toEqual([2])
  })

  it("follows a change that another lagging member has canceled", async () => {
    const reports = { 2: ["over", "announced"], 3: ["active", "canceled"] }
    expect(await listFollowed("crash", reports)).toEqual([2])
  })
})

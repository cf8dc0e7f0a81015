/** Membership changes against scripted members, which can lie or race with the caller. */
import { describe, expect, it } from "vitest"
import type { GroupConfig } from "../../group/Group.ts"
import { generateKey } from "../keys/nodeKeys.ts"
import { ChangeRefusedError, stepRemoval } from "./changes.ts"
import { discover } from "./operator.ts"
import { listAddresses, Peers } from "./peers.ts"
import { type CallNode, makeStatus } from "./service.ts"

const NODES = [1, 2, 3, 4, 5].map((id) => ({
  id,
  address: `n${id}:1`,
  key: generateKey().publicKey
}))
const makeGroup = (epoch: number, size: number, faults: GroupConfig["faults"] = "crash") => {
  return { group: "demo", faults, durable: true, epoch, nodes: NODES.slice(0, size) }
}
type Epochs = Map<number, { state: string; readonly group: GroupConfig }>
const toStatus = (address: string, epochs: Epochs, cluster = "ours") =>
  makeStatus({
    name: "demo",
    address,
    cluster,
    key: NODES.find((node) => node.address === address)!.key,
    epochs: [...epochs].map(([number, it]) => ({ ...it, number, group: JSON.stringify(it.group) }))
  })
const activeIn = (group: GroupConfig): Epochs =>
  new Map([[group.epoch!, { state: "active", group }]])

const query = async (call: CallNode, { faults, nodes }: GroupConfig) => {
  const peers = new Peers({ call, name: "demo", faults, size: nodes.length })
  return { peers, view: await peers.send("ours", listAddresses(nodes)) }
}

describe("a view of a cluster", () => {
  const group = makeGroup(1, 3)
  it.each<[string, CallNode]>([
    ["one node under two names", async () => toStatus("n1:1", activeIn(group))],
    [
      "nodes of another cluster",
      async (at) => toStatus(at, activeIn(group), at === "n1:1" ? "ours" : "x")
    ],
    [
      "nodes with another key",
      async (at) => ({ ...toStatus(at, activeIn(group)), key: NODES[0]!.key })
    ],
    [
      "nodes that are waiting",
      async (at) => toStatus(at, at === "n1:1" ? activeIn(group) : new Map())
    ]
  ])("does not count %s toward its quorum", async (_, call) => {
    const { view } = await query(call, group)
    expect([view.active?.number, view.hasQuorum]).toEqual([1, false])
  })

  it("has no active epoch if only a lagging member is in an earlier one", async () => {
    const closing: Epochs = new Map([[2, { state: "closing", group: makeGroup(2, 4) }]])
    const call: CallNode = async (at) => toStatus(at, at === "n1:1" ? activeIn(group) : closing)
    expect((await query(call, group)).view.active).toBeUndefined()
  })

  it("ignores what only f members of a Byzantine group report", async () => {
    const real = makeGroup(1, 4, "byzantine")
    const forged = activeIn({ ...makeGroup(9, 1), f: 0 })
    for (const cluster of ["ours", "zzz"]) {
      const call: CallNode = async (at) =>
        at === "n1:1" ? toStatus(at, forged, cluster) : toStatus(at, activeIn(real))
      const { peers, view } = await query(call, real)
      expect(view.epochs.map(({ group }) => group)).toEqual([real])
      const running = peers.listRunning(await peers.survey(listAddresses(real.nodes)))
      expect(running).toMatchObject([{ cluster: "ours" }])
    }
  })
})

it("discover does not count a Byzantine member twice if it claims another address", async () => {
  const real = makeGroup(1, 4, "byzantine")
  const forged = activeIn({ ...makeGroup(9, 1), f: 0 })
  const claimed = ["n5:1", "n1:1"]
  const call: CallNode = async (at) =>
    at === "n1:1" ? toStatus(claimed.shift()!, forged) : toStatus(at, activeIn(real))
  const { view } = await discover({ call, addresses: listAddresses(real.nodes) })
  expect(view?.active?.group).toEqual(real)
})

it.each([
  { addresses: ["down:1", "down:2", "alias:1"], isFound: false },
  { addresses: ["down:1", "alias:1"], isFound: false },
  { addresses: ["down:1", "alias:1", "alias:2"], isFound: true },
  { addresses: ["alias:1"], isFound: true },
  { addresses: ["down:1", "down:2", "n1:1"], isFound: true }
])("discover trusts aliases only if most endpoints agree: %j", async ({ addresses, isFound }) => {
  const call: CallNode = async (at) => {
    if (at.startsWith("down")) throw new Error("connection refused")
    return toStatus("n1:1", activeIn({ ...makeGroup(1, 1), f: 0 }))
  }
  const { view } = await discover({ call, addresses })
  expect(view !== undefined).toBe(isFound)
})

describe("a removal", () => {
  const isFourth = ({ id }: { readonly id: number }) => id === 4

  it.each([0, 2])(
    "does not evict a rival whose join has just begun (afterEpoch: %i)",
    async (after) => {
      const rival = makeGroup(3, 5)
      const epochs = activeIn(makeGroup(2, 4)).set(3, { state: "announced", group: rival })
      const begin = (number: number): void => {
        for (const epoch of epochs.values()) if (epoch.state === "active") epoch.state = "over"
        epochs.get(number)!.state = "active"
      }
      const activated: Array<ReadonlyArray<number>> = []
      const call: CallNode = async (
        address,
        { step } = { cluster: "", step: { case: undefined } }
      ) => {
        if (step.case === "announce") {
          if (epochs.get(3)!.state === "announced") begin(3)
          for (const it of epochs.values()) if (it.state === "announced") it.state = "canceled"
          const group: GroupConfig = JSON.parse(step.value)
          epochs.set(group.epoch!, { state: "announced", group })
        } else if (step.case === "activate" && epochs.get(step.value)!.state === "announced") {
          begin(step.value)
          activated.push(epochs.get(step.value)!.group.nodes.map(({ id }) => id))
        }
        return toStatus(address, epochs)
      }
      const step = async () => {
        const { peers, view } = await query(call, rival)
        return stepRemoval(peers, view, isFourth, after)
      }
      expect(await step()).toBe("another membership change is in progress")
      expect(await step()).toMatch(/^epoch \d has yet to take effect/)
      expect(await step()).toBeUndefined()
      expect(activated).toEqual([[1, 2, 3, 5]])
    }
  )

  it("waits if the running members that stay would not be a quorum", async () => {
    const group = makeGroup(1, 3)
    const call: CallNode = async (at, change) => {
      expect(change).toBeUndefined()
      return toStatus(at, at === "n3:1" ? new Map() : activeIn(group))
    }
    const { peers, view } = await query(call, group)
    expect(await stepRemoval(peers, view, ({ id }) => id === 1)).toMatch(/^no quorum/)
  })

  it("never leaves a Byzantine group with fewer than four members", async () => {
    const group = makeGroup(1, 4, "byzantine")
    const { peers, view } = await query(async (at) => toStatus(at, activeIn(group)), group)
    await expect(stepRemoval(peers, view, isFourth)).rejects.toThrow(ChangeRefusedError)
  })
})

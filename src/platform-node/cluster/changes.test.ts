/** Membership changes against scripted members, which can lie or race with the caller. */
import { ConnectError } from "@connectrpc/connect"
import { describe, expect, it, vi } from "vitest"
import type { GroupConfig } from "../../group/Group.ts"
import { describeEarlyClose } from "../http2/tls.ts"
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
const toStatus = (
  address: string,
  group: GroupConfig | undefined,
  cluster = "ours",
  isOpen = true
) =>
  makeStatus({
    name: "demo",
    address,
    cluster,
    key: NODES.find((node) => node.address === address)!.key,
    ...(group && { epoch: { group: JSON.stringify(group), isOpen } })
  })

const query = async (call: CallNode, { faults, nodes }: GroupConfig) => {
  const peers = new Peers({ call, name: "demo", faults, size: nodes.length })
  return { peers, view: await peers.send("ours", listAddresses(nodes)) }
}

describe("a view of a cluster", () => {
  const group = makeGroup(1, 3)
  it.each<[string, CallNode]>([
    ["one node under two names", async () => toStatus("n1:1", group)],
    ["nodes of another cluster", async (at) => toStatus(at, group, at === "n1:1" ? "ours" : "x")],
    ["nodes with another key", async (at) => ({ ...toStatus(at, group), key: NODES[0]!.key })],
    ["nodes that are waiting", async (at) => toStatus(at, at === "n1:1" ? group : undefined)]
  ])("does not count %s toward its quorum", async (_, call) => {
    const { view } = await query(call, group)
    expect([view.active?.number, view.hasQuorum]).toEqual([1, false])
  })

  it("has the newest epoch, although most members lag", async () => {
    const call: CallNode = async (at) => toStatus(at, at === "n1:1" ? makeGroup(2, 4) : group)
    expect((await query(call, group)).view.active).toMatchObject({
      number: 2,
      isEstablished: false
    })
  })

  it("ignores what only f members of a Byzantine group report", async () => {
    const real = makeGroup(1, 4, "byzantine")
    const forged = { ...makeGroup(9, 1), f: 0 }
    for (const cluster of ["ours", "zzz"]) {
      const call: CallNode = async (at) =>
        at === "n1:1" ? toStatus(at, forged, cluster) : toStatus(at, real)
      const { peers, view } = await query(call, real)
      expect(view.active?.group).toEqual(real)
      const running = peers.listRunning(await peers.survey(listAddresses(real.nodes)))
      expect(running).toMatchObject([{ cluster: "ours" }])
    }
  })

  it("has the epochs that a Byzantine member hides", async () => {
    const real = makeGroup(3, 4, "byzantine")
    const call: CallNode = async (at) => {
      const status = toStatus(at, at < "n3" ? real : undefined)
      if (status.epoch) status.epoch.history = at === "n1:1" ? [3] : [1, 2, 3]
      return status
    }
    expect((await query(call, real)).view.active?.history.toSorted()).toEqual([1, 2, 3])
  })
})

it("a peer may require TLS only if it closes one connection after another", async () => {
  const call = () => Promise.reject(new ConnectError(describeEarlyClose(false)))
  const report = vi.fn()
  const peers = new Peers({ call, name: "demo", faults: "crash", size: 1, report })
  await Promise.all([peers.survey(["n1:1"]), peers.survey(["n1:1"])])
  expect(report).not.toHaveBeenCalled()
  await peers.survey(["n1:1"])
  expect(report).toHaveBeenCalledWith(expect.stringContaining("peer may require TLS"))
})

it("discover does not count a Byzantine member twice if it claims another address", async () => {
  const real = makeGroup(1, 4, "byzantine")
  const forged = { ...makeGroup(9, 1), f: 0 }
  const claimed = ["n5:1", "n1:1"]
  const call: CallNode = async (at) =>
    at === "n1:1" ? toStatus(claimed.shift()!, forged) : toStatus(at, real)
  const { view } = await discover({ call, addresses: listAddresses(real.nodes) })
  expect(view?.active?.group).toEqual(real)
})

it.each([
  { addresses: ["down:1", "down:2", "alias:1"], isFound: false },
  { addresses: ["down:1", "alias:1"], isFound: false },
  { addresses: ["down:1", "alias:1", "alias:2"], isFound: true },
  { addresses: ["down:1", "alias:1", "other-alias:1"], isFound: false },
  { addresses: ["n5:1", "alias:1", "alias:2"], isFound: false },
  { addresses: ["alias:1"], isFound: true },
  { addresses: ["down:1", "down:2", "n1:1"], isFound: true }
])("discover trusts aliases only if most endpoints agree: %j", async ({ addresses, isFound }) => {
  const call: CallNode = async (at) => {
    if (at.startsWith("down")) throw new Error("connection refused")
    if (at === "n5:1") return toStatus(at, undefined, "")
    return toStatus(at.includes("alias") ? `n${at.at(-1)}:1` : at, makeGroup(1, 3))
  }
  const { view } = await discover({ call, addresses })
  expect(view !== undefined).toBe(isFound)
})

it("discover finds a recovered cluster of one node, however long the list is", async () => {
  const call: CallNode = async (at) => {
    if (at !== "n1:1") throw new Error("connection refused")
    return toStatus(at, { ...makeGroup(2, 1), f: 0 })
  }
  const { view } = await discover({ call, addresses: listAddresses(NODES) })
  expect(view?.hasQuorum).toBe(true)
})

describe("a removal", () => {
  const isFourth = ({ id }: { readonly id: number }) => id === 4

  it("builds on a concurrent change, and waits until a quorum has the state", async () => {
    let [group, isOpen]: [GroupConfig, boolean] = [makeGroup(2, 4), true]
    const call: CallNode = async (at, change) => {
      const next = change?.step.case === "change" && JSON.parse(change.step.value)
      if (next?.epoch === group.epoch! + 1) group = next.epoch === 3 ? makeGroup(3, 5) : next
      return toStatus(at, group, "ours", isOpen)
    }
    const step = async () => {
      const { peers, view } = await query(call, makeGroup(3, 5))
      return stepRemoval(peers, view, isFourth)
    }
    expect(await step()).toMatch(/^epoch 3 has yet to start/)
    expect(await step()).toMatch(/^epoch 4 has yet to start/)
    isOpen = false
    expect(await step()).toBe("a quorum has yet to start epoch 4")
    isOpen = true
    expect(await step()).toBeUndefined()
    expect(group.nodes.map(({ id }) => id)).toEqual([1, 2, 3, 5])
  })

  it("waits if the running members that stay would not be a quorum", async () => {
    const group = makeGroup(1, 3)
    const call: CallNode = async (at, change) => {
      expect(change).toBeUndefined()
      return toStatus(at, at === "n3:1" ? undefined : group)
    }
    const { peers, view } = await query(call, group)
    expect(await stepRemoval(peers, view, ({ id }) => id === 1)).toMatch(/^no quorum/)
  })

  it("never leaves a Byzantine group with fewer than four members", async () => {
    const group = makeGroup(1, 4, "byzantine")
    const { peers, view } = await query(async (at) => toStatus(at, group), group)
    await expect(stepRemoval(peers, view, isFourth)).rejects.toThrow(ChangeRefusedError)
  })
})

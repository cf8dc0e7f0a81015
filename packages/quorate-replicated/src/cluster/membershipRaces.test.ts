/**
 * A withdrawal or removal reads the membership and then announces its successor. If a rival's join
 * begins between these two steps, activating that successor would evict the rival.
 */
import { create } from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { ChangeResponseSchema } from "../../../../gen/paxos/v1/members_pb.ts"
import type { GroupConfig } from "../../../../src/runtime/group/Group.ts"
import { withSimulatedGlobals } from "../simulation/globals.ts"
import { Scheduler } from "../simulation/scheduler.ts"
import type { ControlPlane } from "./controlPlane.ts"
import { cancelAbandonedJoins, withdraw } from "./departure.ts"
import { removeReplicas } from "./removeReplicas.ts"

const getAddress = (id: number): string => `replica-${id}:7000`
const makeGroup = (epoch: number, ids: ReadonlyArray<number>): GroupConfig => ({
  group: "demo",
  faults: "crash",
  durable: true,
  epoch,
  nodes: ids.map((id) => ({ id, address: getAddress(id) }))
})
const LEAVING = 4
const BASE = makeGroup(2, [1, 2, 3, LEAVING])
const RIVAL = makeGroup(3, [1, 2, 3, LEAVING, 5])

/**
 * Returns members that share one view of the epochs. The rival's epoch is announced, and takes
 * effect just before the next announcement arrives.
 */
const makeMembers = () => {
  const epochs = new Map<number, { state: string; readonly group: GroupConfig }>([
    [2, { state: "active", group: BASE }],
    [3, { state: "announced", group: RIVAL }]
  ])
  /** The member IDs of each epoch that the caller has activated. */
  const activated: Array<ReadonlyArray<number>> = []
  const begin = (number: number): void => {
    for (const epoch of epochs.values()) if (epoch.state === "active") epoch.state = "over"
    epochs.get(number)!.state = "active"
  }
  const changeMembers: ControlPlane["changeMembers"] = async (address, step) => {
    if (address === getAddress(LEAVING)) throw new Error("connection refused")
    if (step.case === "announce") {
      if (epochs.get(3)!.state === "announced") begin(3)
      for (const epoch of epochs.values()) if (epoch.state === "announced") epoch.state = "canceled"
      const group: GroupConfig = JSON.parse(step.value)
      epochs.set(group.epoch!, { state: "announced", group })
    } else if (step.case === "activate" && epochs.get(step.value)!.state === "announced") {
      begin(step.value)
      activated.push(epochs.get(step.value)!.group.nodes.map(({ id }) => id))
    }
    return create(ChangeResponseSchema, {
      epochs: [...epochs].map(([number, { state, group }]) => ({
        number,
        state,
        group: JSON.stringify(group)
      }))
    })
  }
  return { control: { changeMembers } as ControlPlane, activated }
}

describe("a membership change that races with a rival's join", () => {
  it("withdraws a replica without evicting the rival", async () => {
    const { control, activated } = makeMembers()
    expect(await withdraw({ id: LEAVING, group: BASE }, control, undefined)).toBe(true)
    expect(activated).toEqual([[1, 2, 3, 5]])
  })

  it("fails a removal without evicting the rival, and succeeds when retried", async () => {
    const { control, activated } = makeMembers()
    const remove = ({ nodes }: GroupConfig) => {
      const addresses = nodes.map(({ address }) => address)
      return removeReplicas(addresses, [getAddress(LEAVING)], control)
    }
    await expect(remove(BASE)).rejects.toThrow("another membership change is in progress")
    await remove(RIVAL)
    expect(activated).toEqual([[1, 2, 3, 5]])
  })
})

it("a replica cancels only its own abandoned join, even at a peer that was down", async () => {
  const own = { ...RIVAL, nodes: BASE.nodes.with(0, { id: 5, address: getAddress(1) }) }
  const announced = new Map([own, own, RIVAL].map((group, i) => [getAddress(i + 2), group]))
  const scheduler = new Scheduler(1)
  const changeMembers: ControlPlane["changeMembers"] = async (address, step) => {
    if (address === getAddress(3) && scheduler.nowMs < 20_000) throw new Error("connection refused")
    if (step.case === "cancel" && step.value === 3) announced.delete(address)
    const group = announced.get(address)
    const epochs = group ? [{ number: 3, state: "announced", group: JSON.stringify(group) }] : []
    return create(ChangeResponseSchema, { epochs })
  }
  const [control, { signal }] = [{ changeMembers } as ControlPlane, new AbortController()]
  await withSimulatedGlobals(() =>
    scheduler.run(() => cancelAbandonedJoins({ id: 1, group: BASE }, () => BASE, control, signal))
  )
  expect(scheduler.failure).toBeUndefined()
  expect([...announced.values()]).toEqual([RIVAL])
})

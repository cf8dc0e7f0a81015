import { expect, it } from "vitest"
import { type Group, parseGroup } from "../group/Group.ts"
import { decodePlan, type GroupPlan, toEpochPlan } from "../group/groupPlan.ts"
import { followChain, getRecoveredEpoch, makeStatement, RECOVERY } from "./statement.ts"

/** @param site distinguishes unrelated groups that have the same name and IDs */
const plan = (epoch: number, ids: ReadonlyArray<number>, site = 1) => {
  const nodes = ids.map((id) => ({
    id,
    address: `127.0.0.1:${7000 + id}`,
    key: `${site}${id}`.repeat(32)
  }))
  const config = { group: "g", epoch, faults: "crash", f: 0, durable: true, nodes }
  return toEpochPlan(parseGroup(config, "test") as Group["Service"])
}

const ports = { parsePlan: (config: Uint8Array) => decodePlan(config, "g"), verify: undefined }

it("a recovery ends only its own group's epochs", () => {
  const recover = (from: GroupPlan, survivor: number, site = 1) => {
    const next = plan(getRecoveredEpoch(from.number), [survivor], site).encodedConfig
    return makeStatement(RECOVERY, from, { next })
  }
  const follow = (known: ReadonlyArray<GroupPlan>, ...args: Parameters<typeof recover>) =>
    followChain(known, [recover(...args)], ports).map((it) => it.plan.number)
  const [first, second, recovered] = [plan(1, [1, 2, 3]), plan(2, [1, 2, 4]), plan(1_000, [2])]

  expect(follow([first], first, 2), "the current epoch").toEqual([1_000])
  expect(follow([second], first, 2), "a missed epoch").toEqual([1_000])
  expect(follow([first, second], first, 3), "a removed survivor").toEqual([1_000])
  expect(follow([first, second], plan(1, [1, 2, 3], 2), 2, 2), "another group").toEqual([])
  expect(follow([first, recovered], second, 1), "a rival recovery").toEqual([])
  expect(follow([first, recovered], recovered, 2), "a second recovery").toEqual([2_000])
})

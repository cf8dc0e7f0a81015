/** Tests when a node that follows its group file activates the next epoch. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { Effect } from "effect"
import { afterEach, beforeEach, expect, it, vi } from "vitest"
import { readJson } from "../../../src/platform-node/files/readText.ts"
import { followGroup } from "../../../src/platform-node/files/watchGroup.ts"
import { eventually } from "../../../test/support/eventually.ts"
import { makeTempDir } from "../../../test/support/processes/program.ts"
import type { EpochInfo, Reconfigurator } from "../../runtime/host/Reconfigurator.ts"

/** Moves the clock past the period during which a node waits for missing members. */
beforeEach(() => void vi.spyOn(performance, "now").mockReturnValue(1e9))
afterEach(() => void vi.restoreAllMocks())

const makeGroup = (epoch: number, ...members: ReadonlyArray<number>) => {
  const nodes = members.map((id) => ({ id, address: `127.0.0.1:${id}` }))
  return { group: "a", epoch, faults: "byzantine", durable: true, nodes } as const
}
const [ONE, TWO] = [makeGroup(1, 1, 2, 3, 4), makeGroup(2, 1, 2, 3, 5)]

/** Lets node 1 poll its group file at least twice. Returns whether it activated epoch 2. */
const activates = async (
  file: ReturnType<typeof makeGroup>,
  connected: ReadonlyArray<number>
): Promise<boolean> => {
  const path = join(makeTempDir(), "group.json")
  writeFileSync(path, JSON.stringify(file))
  const members = { connected, seen: connected, starting: [] }
  const epochs: ReadonlyArray<EpochInfo> = [
    { epoch: 1, state: "active", group: ONE, ...members },
    { epoch: 2, state: "announced", group: TWO, ...members }
  ]
  let polls = 0
  let isActivated = false
  const reconfigurator = {
    epochs: () => {
      polls++
      return epochs
    },
    announce: () => Effect.void,
    activate: () => Effect.sync(() => void (isActivated = true))
  } as Partial<Reconfigurator> as Reconfigurator
  const over = new AbortController()
  const following = followGroup(() => readJson(path), reconfigurator, {
    self: 1,
    signal: over.signal,
    log: () => {}
  })
  await eventually(() => polls > 1)
  over.abort()
  await following
  return isActivated
}

it.concurrent.each([
  ["starts a change once all members are connected", TWO, [2, 3, 5], true],
  ["starts a change while a remaining member is disconnected", TWO, [2, 5], true],
  ["waits for a new member to connect", TWO, [2, 3], false],
  ["ignores a change that is not in its group file", ONE, [2, 3, 5], false]
] as const)("followGroup %s", async (_, file, linked, expected) => {
  expect(await activates(file, linked)).toBe(expected)
})

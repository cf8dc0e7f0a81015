/** A scaled-down version of the 1 GB run in `npm run test:long`. */
import { expect, it } from "vitest"
import { runSource } from "../support/processes/program.ts"

const KEYS = 25_000
const VALUE_BYTES = 2_000
/** A node's memory allowance for everything except its state, including undelivered messages. */
const EMPTY_MIB = 280
/** The longest measured pause was 50 ms. A non-incremental checkpoint takes at least 250 ms. */
const PAUSE_MS = 120

it("a large store causes no long pauses and needs less than 3× its size in memory", async () => {
  const sizes = [KEYS, VALUE_BYTES, 3].map(String)
  // V8 would otherwise grow the young generation by up to 112 MiB, depending on the machine's load.
  const env = { NODE_OPTIONS: "--max-semi-space-size=8" }
  const program = runSource("bench/workloads/largeStore.ts", sizes, { env })
  const { code, stdout, stderr } = await program.ended
  expect(code, stderr).toBe(0)
  const used = [...stdout.matchAll(/(\d+) ms, (\d+) MiB/g)]
  // Three nodes are filled in four stages. Then one node goes down and catches up by state
  // transfer, and finally all nodes restart.
  expect(used, stdout).toHaveLength(4 * 3 + 2 + 2 + 1 + 3)
  for (const [, pauseMs, mib] of used) {
    expect(Number(pauseMs), stdout).toBeLessThan(PAUSE_MS)
    expect(Number(mib), stdout).toBeLessThan(EMPTY_MIB + (3 * KEYS * VALUE_BYTES) / 2 ** 20)
  }
  expect(stdout).toContain("all nodes restarted")
})

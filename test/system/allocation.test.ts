/** Guards against regressions in the bytes that an operation allocates and promotes. */
import { execFile } from "node:child_process"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { NODE_FLAGS } from "../../bench/allocation/heapTraffic.ts"
import { WORKLOADS } from "../../bench/allocation/workloads.ts"
import { ROOT } from "../repository/sources.ts"

const runNode = async (...args: ReadonlyArray<string>): Promise<string> =>
  (await promisify(execFile)(process.execPath, args, { cwd: ROOT })).stdout

it.each(Object.keys(WORKLOADS))("the %s workload stays within its budget", async (name) => {
  const table = await runNode("--conditions=quorate-source", "bench/allocation/main.ts", name)
  expect(table).toContain(`| ${name} |`)
})

it("measureHeapTraffic distinguishes garbage, retained objects and buffers", async () => {
  // Allocates 160 MB of arrays, retains the first 40 MB, and discards 20 MB of buffers.
  const program = `
    import { measureHeapTraffic } from "./bench/allocation/heapTraffic.ts"
    globalThis.kept = []
    console.log(JSON.stringify(await measureHeapTraffic(async () => {
      for (let i = 0; i < 20_000; i++) {
        kept[Math.min(i, 5_000)] = new Array(1_000).fill(i)
        globalThis.buffer = new ArrayBuffer(1_000)
      }
    })))`
  const traffic = JSON.parse(await runNode(...NODE_FLAGS, "--input-type=module", "-e", program))
  expect(traffic.allocated / 160e6).toBeCloseTo(1, 1)
  expect(traffic.promoted / 40e6).toBeCloseTo(1, 1)
  expect(traffic.external / 20e6).toBeCloseTo(1, 1)
})

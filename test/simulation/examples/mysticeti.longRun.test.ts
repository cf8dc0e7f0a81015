import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { expect, it } from "vitest"
import { runWithOutages } from "../../support/mysticeti/longRun.ts"

const MIB = 2 ** 20

it("Mysticeti runs 20,000 rounds in bounded memory, and restarted nodes catch up", () => {
  setFlagsFromString("--expose-gc")
  // V8 would otherwise discard idle code during the run, and that would hide a leak.
  setFlagsFromString("--no-flush-bytecode")
  const collectGarbage = runInNewContext("gc") as () => void
  const samples = Array.from(runWithOutages(20_000, MIB / 8), (sample) => {
    // V8 frees array buffers in the background, and the second collection waits for that.
    collectGarbage()
    collectGarbage()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    const measured = { ...sample, heapUsed, arrayBuffers }
    process.stdout.write(`${JSON.stringify(measured)}\n`)
    return measured
  })
  // The nodes' caches are full after the first samples. From then on, a leak of 100 bytes per node
  // and round would exceed the margin.
  const [warm, last] = [samples[2]!, samples[9]!]
  expect(last.heapUsed).toBeLessThan(warm.heapUsed + 4.8 * MIB)
  expect(last.arrayBuffers).toBeLessThan(warm.arrayBuffers + 4.8 * MIB)
  for (const { stateBytes, walBytes, callsBehind } of samples) {
    expect(stateBytes).toBeLessThan(MIB / 4)
    expect(walBytes).toBeLessThan(MIB)
    expect(callsBehind).toBeLessThanOrEqual(1)
  }
  expect(last.fetchers).toEqual([4, 3])
})

/** Fuzzes every decoder, replays earlier findings, and tests the fuzzer with injected bugs. */
import { fileURLToPath } from "node:url"
import { describe, expect, it } from "vitest"
import { execute, makeTempDir } from "../support/processes/program.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { fuzz, type Outcome, readFindings, type Target } from "./fuzz.ts"
import { TARGETS } from "./targets.ts"

const MAIN = fileURLToPath(new URL("./main.ts", import.meta.url))
const INPUTS = scaleSeeds(25_000)
const PROCESSES = 2

describe("decoders of untrusted input", () => {
  it.each(readFindings())("handle the regression input $file", ({ target, bytes }) => {
    TARGETS.find(({ name }) => name === target)!.run(bytes)
  })

  it("handle mutated inputs in bounded time and memory", async () => {
    // Assign the targets round-robin, to spread the expensive ones across the processes.
    const names = Array.from({ length: PROCESSES }, (_, at) =>
      TARGETS.filter((_, i) => i % PROCESSES === at).map(({ name }) => name)
    )
    const run = async (chosen: ReadonlyArray<string>): Promise<ReadonlyArray<Outcome>> => {
      const flags = ["--expose-gc", "--conditions=quorate-source"]
      const share = ["--target", chosen.join(), "--inputs", String(INPUTS / PROCESSES), "--json"]
      return JSON.parse(await execute(process.execPath, [...flags, MAIN, ...share]))
    }
    const outcomes = (await Promise.all(names.map(run))).flat()
    expect(outcomes.map(({ target }) => target).sort()).toEqual(
      TARGETS.map(({ name }) => name).sort()
    )
    expect(outcomes.reduce((sum, { inputs }) => sum + inputs, 0)).toBeGreaterThanOrEqual(INPUTS)
    for (const { target, accepted, inputs } of outcomes) {
      expect(accepted, target).toBeGreaterThan(inputs / 100)
      expect(accepted, target).toBeLessThan(inputs)
    }
  })
})

describe("the fuzzer", () => {
  const corpus = () => [Uint8Array.of(1, 2, 3), Uint8Array.of(4, 5, 6, 7)]
  const target = (run: Target["run"]): Target => ({ name: "planted", cost: 1, corpus, run })

  it("finds an injected bug and saves a minimized input", async () => {
    const folder = makeTempDir()
    const planted = target((bytes) => {
      if (bytes.includes(0xff) && bytes.includes(3)) throw new Error(`planted\nat some place`)
      return true
    })
    const { finding } = await fuzz(planted, { inputs: 10_000, seed: 1, folder })
    expect(finding?.what).toBe("planted")
    const [found] = readFindings(folder)
    expect([found!.target, [...found!.bytes].sort()]).toEqual(["planted", [255, 3]])
  })

  it("reports an input that is too slow and a valid input that is rejected", async () => {
    const folder = makeTempDir()
    const slow = target((bytes) => {
      const before = process.threadCpuUsage()
      while (bytes.length > 20 && process.threadCpuUsage(before).user < 30_000);
      return true
    })
    const options = { inputs: 10_000, seed: 1, folder }
    expect((await fuzz(slow, options)).finding?.what).toMatch(/^an input of \d+ bytes took \d\d/)
    const choosy = target((bytes) => bytes[0] !== 4)
    expect((await fuzz(choosy, options)).finding?.what).toBe("valid input was rejected")
  })

  it("reports a decoder that is slow only on inputs of the maximum size", async () => {
    const slow = target(({ length }) => {
      const before = process.threadCpuUsage()
      while (length > 1_000_000 && process.threadCpuUsage(before).user < 550_000);
      return true
    })
    const { finding } = await fuzz(slow, { inputs: 10, seed: 1, folder: makeTempDir() })
    expect(finding?.what).toMatch(/^an input of \d{7} bytes took/)
  })

  it("generates the same inputs from the same seed", async () => {
    const seen = async (seed: number): Promise<string> => {
      const all: Array<string> = []
      const noting = target((bytes) => all.push(Buffer.from(bytes).toString("hex")) > 0)
      // The fuzzer reruns slow inputs. The high cost keeps a busy machine from triggering that.
      await fuzz({ ...noting, cost: 1_000 }, { inputs: 500, seed, folder: makeTempDir() })
      return all.join()
    }
    expect(await seen(7)).toBe(await seen(7))
    expect(await seen(8)).not.toBe(await seen(7))
  })
})

/** Compares the linearizability checker with a brute-force implementation and with Porcupine. */
import { readFileSync } from "node:fs"
import { describe, expect, it } from "vitest"
import { checkByBruteForce } from "../../../test/support/models/bruteForceLinearizability.ts"
import { generateHistory, SUBJECTS } from "../../../test/support/models/histories.ts"
import { scaleSeeds } from "../../../test/support/seeds.ts"
import { checkLinearizability } from "./linearizability.ts"
import * as Models from "./Models.ts"
import type { Model } from "./model.ts"
import type { Operation } from "./operation.ts"

const isLinearizable = (history: ReadonlyArray<Operation>, model: Model): boolean =>
  checkLinearizability(history, model).kind === "linearizable"

/** Lists every way of pairing `times` into the start and end times of operations. */
const listOverlaps = (
  times: ReadonlyArray<number>
): ReadonlyArray<ReadonlyArray<Pick<Operation, "beganMs" | "endedMs">>> => {
  const [beganMs, ...later] = times
  if (beganMs === undefined) return [[]]
  return later.flatMap((endedMs) =>
    listOverlaps(later.filter((time) => time !== endedMs)).map((rest) => [
      { beganMs, endedMs },
      ...rest
    ])
  )
}

const CHOICES: ReadonlyArray<Pick<Operation, "name" | "input" | "outcome">> = [
  { name: "write", input: 1, outcome: { kind: "ok", output: undefined } },
  { name: "write", input: 2, outcome: { kind: "unknown", error: "timeout" } },
  { name: "read", input: null, outcome: { kind: "ok", output: null } },
  { name: "read", input: null, outcome: { kind: "ok", output: 1 } },
  { name: "read", input: null, outcome: { kind: "ok", output: 2 } }
]

describe("checkLinearizability", () => {
  it("agrees with brute force on every history of three operations", () => {
    const model = Models.register()
    const counts = { yes: 0, no: 0 }
    for (const overlap of listOverlaps([1, 2, 3, 4, 5, 6])) {
      for (let i = 0; i < CHOICES.length ** 3; i++) {
        const history = overlap.map((times, client) => {
          const choice = CHOICES[Math.floor(i / CHOICES.length ** client) % CHOICES.length]!
          return { client, ...choice, ...times }
        })
        const expected = checkByBruteForce(history, model)
        if (isLinearizable(history, model) !== expected) expect.fail(JSON.stringify(history))
        counts[expected ? "yes" : "no"]++
      }
    }
    expect(counts).toEqual({ yes: 789, no: 1086 })
  })

  it("checks 60 concurrent reads within 10,000 steps", () => {
    const during = { client: 1, beganMs: 0, endedMs: 100, name: "read", input: null }
    const history = Array.from({ length: 60 }, (_, i): Operation => {
      return { ...during, outcome: { kind: "ok", output: i % 2 === 0 ? null : 1 } }
    })
    const write = { ...during, name: "write", input: 1 }
    history.unshift({ ...write, outcome: { kind: "ok", output: undefined } })
    const limits = { stepsMax: 10_000 }
    const kindOf = (some: ReadonlyArray<Operation>) =>
      checkLinearizability(some, Models.register(), limits).kind
    expect(kindOf(history)).toBe("linearizable")
    const wrong: Operation = { ...during, outcome: { kind: "ok", output: 2 } }
    expect(kindOf([...history, wrong])).toBe("not-linearizable")
  })

  it.each(Object.entries(SUBJECTS))("agrees with brute force on a %s", (_, subject) => {
    let bad = 0
    for (let seed = 1; seed <= scaleSeeds(300); seed++) {
      const history = generateHistory(subject, seed, 4 + (seed % 3))
      const expected = checkByBruteForce(history, subject.model)
      expect([seed, isLinearizable(history, subject.model)]).toEqual([seed, expected])
      if (!expected) bad++
    }
    expect(bad).toBeGreaterThan(0)
  })

  // If `generateHistory` changes, regenerate the results with test/fuzz/porcupine/main.ts.
  it.each(
    readFileSync(new URL("../../../test/fuzz/porcupine/results.txt", import.meta.url), "utf8")
      .trimEnd()
      .split("\n")
      .map((line) => line.split(" ") as [keyof typeof SUBJECTS, string])
  )("agrees with Porcupine on a %s", (name, results) => {
    const subject = SUBJECTS[name]
    const ours = Array.from(results, (_, seed) =>
      isLinearizable(generateHistory(subject, seed, 5 + (seed % 20)), subject.model) ? "1" : "0"
    )
    expect(ours.join("")).toBe(results)
    expect(results.length).toBe(1_000)
  })
})

import { expect, it } from "vitest"
import { encodeCalls, simulate } from "../../src/testing/internal.ts"
import { RUNS } from "../sim/protocols.ts"

const HOUR_MS = 3_600_000
const [CUT_MS, BACK_MS, REPAIRED_MS] = [2_500, 3_000, 20_000]
/** Each node's clock offset. A starting node adopts a correct node's time if that time is later. */
const BEFORE = [0, 0, 10 * HOUR_MS, 0]
const AFTER = [0, 5 * HOUR_MS, 0]

it.each(["pbft", "hetpaxos"])(
  "%s recovers from a power failure while one node stays down and two clocks jump",
  (name) => {
    const { calls, ...run } = RUNS[name]!
    const answeredMs: Array<number> = []
    const { failure } = simulate({
      ...run,
      choices: encodeCalls(run.spec, calls),
      seed: 1,
      faults: "none",
      crash: false,
      byzantine: 0,
      clients: 2,
      callsPerClient: 20,
      trace: (line) => {
        if (line.includes("answered")) answeredMs.push(Number.parseInt(line, 10))
      },
      scriptMs: REPAIRED_MS,
      script: ({ world: { time }, nodes: all }) => {
        for (const [at, node] of all.entries()) {
          node.jumpClock(BEFORE[at]!)
          time.after(CUT_MS, () => node.crash())
          time.after(AFTER[at] === undefined ? REPAIRED_MS : BACK_MS, () => {
            node.jumpClock((AFTER[at] ?? 0) - BEFORE[at]!)
            node.boot()
          })
        }
      }
    })
    expect(failure).toBeUndefined()
    const countIn = (from: number, to: number) =>
      answeredMs.filter((ms) => ms > from && ms < to).length
    expect(countIn(0, CUT_MS)).toBeGreaterThan(2)
    expect(countIn(BACK_MS, REPAIRED_MS)).toBeGreaterThan(2)
  }
)

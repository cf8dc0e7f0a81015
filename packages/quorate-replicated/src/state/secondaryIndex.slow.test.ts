import { Table } from "quorate"
import { assert, describe, it } from "vitest"
import { Prng } from "../../../../src/base/prng.ts"
import { runOnDraft } from "./draft.ts"
import { indexBy } from "./secondaryIndex.ts"

interface Job {
  readonly user: string
  dueMs: number
  readonly waits: boolean
}
type Entries = Iterable<readonly [key: string, job: Job]>

const byTime = indexBy((job: Job) => (job.waits ? job.dueMs : undefined))
const ofUser = indexBy((job: Job) => [job.user, -job.dueMs])

const listKeys = (entries: Entries) => Array.from(entries, ([key]) => key)

/** Checks random index queries against a full scan and sort of the table. */
const check = (jobs: Table<Job>, prng: Prng): void => {
  const [from, to] = [prng.below(900) - 300, prng.below(900) - 300].sort((a, b) => a - b)
  const wanted = [...jobs.entries()]
    .filter(([, { waits, dueMs }]) => waits && dueMs >= from! && dueMs <= to!)
    .sort(([, a], [, b]) => a.dueMs - b.dueMs)
  assert.deepStrictEqual(listKeys(byTime(jobs, { from, to })), listKeys(wanted))
  const back = listKeys(byTime(jobs, { from, to, reverse: true }))
  assert.deepStrictEqual(back, listKeys(wanted).reverse())
  const [first] = byTime(jobs, { from, to, limit: 1 })
  if (first !== undefined)
    assert.deepStrictEqual(listKeys(byTime(jobs, { to, after: first })), listKeys(wanted).slice(1))
  const own = [...jobs.entries()].filter(([, { user }]) => user === "a")
  const latest = own.sort(([, x], [, y]) => y.dueMs - x.dueMs)
  assert.deepStrictEqual(listKeys(ofUser(jobs, { only: ["a"] })), listKeys(latest))
}

it("index queries match a full sort, inside commands and after rollbacks", () => {
  const prng = new Prng(7)
  let state = runOnDraft({ jobs: new Table<Job>() }, () => {}).state
  for (let step = 0; step < 120; step++) {
    const { state: next } = runOnDraft(state, ({ jobs }) => {
      let job: Job | undefined
      for (let left = step === 100 ? 9_000 : prng.below(4); left >= 0; left--) {
        const key = String(prng.below(step < 100 ? 60 : 20_000))
        const user = ["a", "aa", "a\u0001b", "b"][prng.below(4)]!
        job = { user, dueMs: prng.below(900) - 300, waits: prng.below(4) > 0 }
        if (prng.below(3) === 0) jobs.delete(key)
        else jobs.set(key, job)
      }
      check(jobs, prng)
      // Mutating the job after the query must move it within the index when the command ends.
      job!.dueMs++
    })
    // Sometimes discard the new state, as if the command had never committed.
    if (prng.below(3) > 0) state = next
    check(state.jobs, prng)
  }
})

it("an index sorts numbers by value, then strings by character, and tuples by element", () => {
  const all = [
    Number.NEGATIVE_INFINITY,
    -1e9,
    -1.5,
    -1,
    0,
    1e-9,
    2,
    10,
    1e300,
    "",
    "\u0001",
    "10",
    "9",
    "ann",
    "anna"
  ]
  const table = new Table<{ readonly by: number | string }>()
  for (const [i, by] of all.toReversed().entries()) table.set(`${i}`, { by })
  const sorted = indexBy((entry: { readonly by: number | string }) => [entry.by, "next"])
  assert.deepStrictEqual(
    Array.from(sorted(table), ([, { by }]) => by),
    all
  )
  assert.deepStrictEqual(
    Array.from(sorted(table, { only: ["ann"] }), ([, { by }]) => by),
    ["ann"]
  )
})

it("a command can delete entries while it iterates over an index or a table", () => {
  const { state } = runOnDraft({ jobs: new Table<Job>() }, ({ jobs }) => {
    for (let i = 0; i < 300; i++) jobs.set(`${i}`, { user: "a", dueMs: i, waits: true })
  })
  const { result } = runOnDraft(state, ({ jobs }) => {
    for (const [key] of byTime(jobs, { to: 250 })) jobs.delete(key)
    for (const [key] of jobs.entries()) jobs.delete(key)
    return [jobs.size, listKeys(byTime(jobs)).length]
  })
  assert.deepStrictEqual(result, [0, 0])
  assert.strictEqual(listKeys(byTime(state.jobs)).length, 300)
})

describe("indexBy", () => {
  const jobs = new Table<Job>()
  for (const user of ["a", "b", "c"])
    for (const dueMs of [1, 2]) jobs.set(`${user}${dueMs}`, { user, dueMs, waits: true })

  it("never leaves the range, wherever the cursor is", () => {
    for (const reverse of [false, true]) {
      const all = listKeys(ofUser(jobs, { reverse }))
      for (const after of jobs.entries()) {
        const expected = all.slice(all.indexOf(after[0]) + 1).filter((key) => key[0] === "b")
        for (const range of [{ only: ["b"] }, { from: ["b"], to: ["b"] }])
          assert.deepStrictEqual(listKeys(ofUser(jobs, { ...range, after, reverse })), expected)
      }
    }
  })

  it("intersects `only` with `from` and `to`", () => {
    const only = ["b"]
    assert.deepStrictEqual(listKeys(ofUser(jobs, { only, from: ["a"], to: ["c"] })), ["b2", "b1"])
    assert.deepStrictEqual(listKeys(ofUser(jobs, { only, from: ["b", -1] })), ["b1"])
  })

  it("rejects a cursor that has no sort key instead of starting over", () => {
    const after = ["a1", { user: "a", dueMs: 1, waits: false }] as const
    assert.throws(() => listKeys(byTime(jobs, { after })), RangeError, 'invalid cursor: entry "a1"')
  })
})

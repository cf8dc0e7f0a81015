/** Simulates state transfer of snapshots that span several messages, with all faults enabled. */
import { afterEach, describe, expect, it, vi } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Prng } from "../../src/base/prng.ts"
import { Downloader } from "../../src/server/transfer/download.ts"
import type { RangeReply } from "../../src/server/transfer/offers.ts"
import { PartialBlob } from "../../src/server/transfer/partialBlob.ts"
import type { ReplicaDecorator, ScriptContext, SimulationRun } from "../../src/testing/internal.ts"
import { encodeCalls, simulate } from "../../src/testing/internal.ts"
import { forgeFetchReply } from "../../src/testing/simulator/replica/serveFetches.ts"
import { scaleSeeds } from "../support/seeds.ts"
import { type Group, isolate, PAXOS, TINY_LIMITS } from "./instrumentedRun.ts"

const value = "a".repeat(900)
const puts = Array.from({ length: 40 }, (_, i) => put(`k${i}`, value))
const LARGE: Group = {
  ...PAXOS,
  choices: encodeCalls(ReplicatedStore.spec, { submit: puts.map((it) => encodeCommand(it)) }),
  faults: "all",
  crash: true,
  callsPerClient: 80,
  limits: {
    ...TINY_LIMITS,
    bodyBytesMax: 4096,
    fetchBytesMax: 1_048_576,
    fetchChunkBytes: 512,
    fetchRangeBytes: 1_024,
    fetchSmallBytes: 0,
    fetchBytesPerSecond: 200_000,
    fetchTimeoutMs: 500,
    fetchStallMs: 2_000,
    fetchIdleMs: 5_000
  }
}

/** Totals over all nodes and runs. */
const counts = { fetched: 0, chunks: 0, reused: 0, wrong: 0 }
const count = (run: SimulationRun): void => {
  for (const { running } of run.nodes) {
    if (running === undefined) continue
    const { chunks, reused, wrong } = running.transfer.counters
    counts.chunks += chunks
    counts.reused += reused
    counts.wrong += wrong
    expect(running.transfer.size.offers).toBeLessThanOrEqual(2)
  }
}

/** The nodes of the current run. */
let members: ScriptContext["nodes"] = []
/** The faults can leave both other members behind, and no protocol can then do without this one. */
const isOnlySource = (source: number): boolean => {
  const getSlots = (id: number) => members[id - 1]!.running?.engine.state.lanes.get("slots")
  const first = getSlots(source)?.lowWatermark ?? 0
  return members.every(
    ({ node }) => node === source || (getSlots(node)?.applied ?? first) < first - 1
  )
}

const pickAbsentNode = (seed: number): number => 2 + (seed % 2)
/** Simulates a run in which one member is partitioned from all others for most of the time. */
const runPartitioned = (
  seed: number,
  decorate: ReplicaDecorator = {},
  base = LARGE
): SimulationRun => {
  const { behavior: _, ...group } = base
  const away = pickAbsentNode(seed)
  const script = (parts: ScriptContext): void => {
    members = parts.nodes
    parts.world.time.after(500, () => isolate(parts, away, 2_500))
  }
  const start = Downloader.prototype.start
  const starts = vi.spyOn(Downloader.prototype, "start").mockImplementation(function (
    this: Downloader,
    ...args
  ) {
    counts.fetched++
    return start.apply(this, args)
  })
  const run = simulate({ ...group, seed, script, decorate })
  starts.mockRestore()
  count(run)
  return run
}

const flipped = (bytes: Uint8Array, at: number): Uint8Array => bytes.with(at, bytes[at]! ^ 1)
/** Flips a bit in the middle of a reply, where it corrupts a stored value. */
const corruptReply = (answer: RangeReply): RangeReply =>
  answer.kind !== "ok" || answer.bytes.length === 0
    ? answer
    : { kind: "ok", bytes: flipped(answer.bytes, answer.bytes.length >> 1) }

afterEach(() => {
  vi.restoreAllMocks()
  Object.assign(counts, { fetched: 0, chunks: 0, reused: 0, wrong: 0 })
})

const SEEDS = scaleSeeds(2)
const SEEDS_MAX = 40
/**
 * Runs `SEEDS` seeds, and then more until `hasAsked` reports that the case was exercised.
 * @param bad Transforms the replies of one member, which is never the partitioned member.
 */
const runSeeds = (
  bad: (answer: RangeReply) => RangeReply | undefined = (answer) => answer,
  hasAsked = () => true
): void => {
  for (let seed = 1; seed <= SEEDS || (seed <= SEEDS_MAX && !hasAsked()); seed++) {
    const fetch: ReplicaDecorator["fetch"] = (answer, node) =>
      node === 5 - pickAbsentNode(seed) && !isOnlySource(node) ? bad(answer) : answer
    expect(runPartitioned(seed, { fetch }).failure, `seed ${seed}`).toBeUndefined()
  }
}

describe("state transfer of a multi-chunk snapshot", () => {
  it("completes despite broken links, crashes and lost requests", () => {
    runSeeds(undefined, () => counts.fetched > SEEDS / 4 && counts.chunks > 20)
    expect(counts.fetched).toBeGreaterThan(SEEDS / 4)
    expect(counts.chunks).toBeGreaterThan(20)
  })

  it("completes when one member corrupts a byte of each reply", () => {
    runSeeds(corruptReply, () => counts.wrong > 0)
    expect(counts.wrong).toBeGreaterThan(0)
  })

  it("completes when one member sends arbitrary forged replies", () => {
    const random = new Prng(7)
    runSeeds(
      (answer) => (random.chance(500) ? answer : forgeFetchReply(random, answer)),
      () => counts.wrong > 0
    )
    expect(counts.wrong).toBeGreaterThan(0)
  })

  it("completes when one member never replies", () => {
    let unanswered = 0
    const hasFetched = (): boolean => unanswered > 0 && counts.chunks > 20
    runSeeds(() => void unanswered++, hasFetched)
    expect(hasFetched()).toBe(true)
  })

  it("fails the installed-state check when chunk verification is disabled", () => {
    vi.spyOn(PartialBlob.prototype, "accept").mockImplementation(function (this: any, ...chunk) {
      this.put(...chunk)
      return true
    })
    let found = ""
    // Leave the manifest intact, because a corrupt manifest is detected immediately.
    const isManifest = (answer: RangeReply): boolean =>
      answer.kind === "ok" && String.fromCharCode(...answer.bytes.subarray(0, 7)) === "quorate"
    const fetch = (answer: RangeReply): RangeReply =>
      isManifest(answer) ? answer : corruptReply(answer)
    const WRONG = /state: at \S+, node \d installed/
    // Most runs fail for a different reason, such as a digest mismatch. A short run is more likely
    // to reach the check of the installed state.
    const short: Group = { ...LARGE, faults: "none", callsPerClient: 20 }
    for (let seed = 1; !WRONG.test(found) && seed <= 100; seed++) {
      found = runPartitioned(seed, { fetch }, short).failure ?? ""
    }
    expect(found).toMatch(WRONG)
  })
})

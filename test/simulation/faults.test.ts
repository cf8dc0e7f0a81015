/** Tests how the simulator plans timed faults, and how they affect networks, disks and groups. */
import { describe, expect, it } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { Prng } from "../../src/base/prng.ts"
import { runToEnd } from "../../src/base/runToEnd.ts"
import {
  encodeCalls,
  type SimulateOptions,
  shrink,
  simulate,
  TRIGGERED_STRATEGIES
} from "../../src/testing/internal.ts"
import { planFaults } from "../../src/testing/simulator/adversary/timedFaults.ts"
import { SimLinks } from "../../src/testing/simulator/network/simLinks.ts"
import { SimNetwork } from "../../src/testing/simulator/network/simNetwork.ts"
import { diffTraffic, sumTrafficByKind } from "../../src/testing/simulator/network/traffic.ts"
import { SimDisk } from "../../src/testing/simulator/replica/simDisk.ts"
import { VirtualTime } from "../../src/testing/simulator/time/virtualTime.ts"
import { findSeed } from "../support/seeds.ts"
import { encodeNumbered, ignoresRetransmits, makeRecordingPort } from "./mutations.ts"

const broadcast = [{ text: "a" }, { text: "b" }, { text: "c" }]
const RB: Omit<SimulateOptions, "seed"> = {
  spec: Bracha.spec,
  nodes: 4,
  byzantine: 0,
  model: "byzantine",
  choices: encodeCalls(Bracha.spec, { broadcast }),
  faults: "all",
  without: TRIGGERED_STRATEGIES,
  crash: true,
  guarantees: { totality: true, quorums: true }
}
const [key, value] = ["k", "v"]
const submit = [encodeCommand(put(key, value))]
const PAXOS: Omit<SimulateOptions, "seed"> = {
  ...RB,
  spec: ReplicatedStore.spec,
  nodes: 3,
  model: "crash",

  choices: encodeCalls(ReplicatedStore.spec, { submit })
}

const runAll = (time: VirtualTime): void => {
  while (time.next());
}

/** Runs the first `seeds` seeds, asserts that they pass, and returns their combined trace. */
const traceSeeds = (options: Omit<SimulateOptions, "seed">, seeds: number): string => {
  const lines: Array<string> = []
  for (let seed = 1; seed <= seeds; seed++) {
    const run = simulate({ ...options, seed, trace: (line) => void lines.push(line) })
    expect(run.failure, `seed ${seed}`).toBeUndefined()
  }
  return lines.join("\n")
}

describe("planned faults", () => {
  const OPTIONS = {
    nodes: [1, 2, 3, 4, 5],
    clients: [100_000, 100_001],
    crashing: [1, 2, 3, 4, 5],
    losingDisk: [2],
    amnesia: true,
    restored: [],
    durable: true,
    fromMs: 300,
    untilMs: 3500,
    gapMsMax: 300,
    downMsMax: 1000
  }
  const planned = Array.from({ length: 200 }, (_, i) => planFaults(new Prng(i), OPTIONS))
  const faults = planned.flat()

  it("cover every kind, stay within the time range, and are the same for the same seed", () => {
    expect(new Set(faults.map(({ kind }) => kind)).size).toBe(9)
    for (const { atMs } of planned.flat()) {
      expect(atMs).toBeGreaterThanOrEqual(300)
      expect(atMs).toBeLessThan(3500)
    }
    expect(planFaults(new Prng(7), OPTIONS)).toEqual(planned[7])
    const memoryLost = faults.filter(({ kind }) => kind === "diskLoss" || kind === "diskRollback")
    expect(memoryLost).toHaveLength(200)
  })

  it("include link delays in some runs, or in all on request, and end them in time", () => {
    const delayed = planned.filter((plan) => plan.some(({ kind }) => kind === "delay"))
    expect(delayed.length).toBeGreaterThan(40)
    expect(delayed.length).toBeLessThan(100)
    for (const [seed, plan] of planned.entries()) {
      const forced = planFaults(new Prng(seed), { ...OPTIONS, delays: true })
      const ends = forced.flatMap((it) => (it.kind === "delay" ? [it.atMs + it.drawn.forMs] : []))
      expect(ends).not.toEqual([])
      expect(Math.max(...ends)).toBeLessThanOrEqual(OPTIONS.untilMs)
      expect(forced.slice(0, plan.length)).toEqual(plan)
    }
  })

  it("include two-way, three-way, bridge and ring partitions", () => {
    const shapes = new Set<string>()
    for (const fault of faults) {
      if (fault.kind !== "partition") continue
      const members = fault.drawn.pairs.filter(([, b]) => b <= 5)
      const cutOff = [1, 2, 3, 4, 5].map(
        (node) => members.filter((pair) => pair.includes(node)).length
      )
      shapes.add(cutOff.sort().join(""))
    }
    // Each digit is the number of peers that one of the five nodes cannot reach.
    expect(shapes).toContain("22233")
    expect(shapes).toContain("33334")
    expect(shapes).toContain("02222")
    expect(shapes).toContain("22222")
  })

  it("exclude disk faults in a non-durable group, and crashes if no node may crash", () => {
    const options = { ...OPTIONS, durable: false, crashing: [], losingDisk: [] }
    const kinds = Array.from({ length: 100 }, (_, i) => planFaults(new Prng(i), options))
      .flat()
      .map(({ kind }) => kind)
    expect(new Set(kinds)).toEqual(
      new Set(["partition", "partitionOneWay", "delay", "clientCrash"])
    )
  })

  it("can be dropped individually without changing the rest of the plan", () => {
    const all = simulate({ ...RB, seed: 3 })
    const none = simulate({
      ...RB,
      seed: 3,
      drop: new Set(Array.from({ length: all.plannedFaults }, (_, i) => i + 1))
    })
    expect([none.crashes, none.failure]).toEqual([0, undefined])
    expect(none.faults).toEqual([])
    const dropped = all.faults[1]!.position
    const again = simulate({ ...RB, seed: 3, drop: new Set([dropped]) })
    expect(again.faults).toEqual(all.faults.filter(({ position }) => position !== dropped))
    expect(again.hash).not.toBe(all.hash)
    expect(again.hash).toBe(simulate({ ...RB, seed: 3, drop: new Set([dropped]) }).hash)
  })

  it("mark no node as faulty if the run excludes disk loss", () => {
    const faulty = (faults: SimulateOptions["faults"]) =>
      Array.from({ length: 50 }, (_, seed) =>
        simulate({ ...RB, faults, seed, clients: 1, callsPerClient: 1 })
      ).flatMap(({ byzantine }) => byzantine)
    expect(faulty("all")).not.toEqual([])
    expect(faulty({ diskLoss: false, diskRollback: false })).toEqual([])
  })

  it("excuse a stranded call after a membership change only if a node may lose its disk", () => {
    // Random runs rarely strand a call, so the client only reports one. No planned fault occurs,
    // because a node that has failed permanently would also excuse the call.
    const stranded = { done: { value: false }, hasPendingCalls: { value: true } }
    const strand = (seed: number, faults: SimulateOptions["faults"]) =>
      simulate({
        ...RB,
        seed,
        faults,
        epochs: 2,
        clients: 1,
        callsPerClient: 1,
        drop: new Set(Array.from({ length: 1_000 }, (_, i) => i + 1)),
        script: ({ clients }) => void Object.defineProperties(clients[0], stranded)
      })
    const seed = findSeed("a node that may lose its disk", 100, (seed) => {
      const { byzantine, failure } = strand(seed, "all")
      expect(failure === undefined, `seed ${seed}: ${failure}`).toBe(byzantine.length > 0)
      return byzantine.length > 0
    })
    expect(strand(seed, { diskLoss: false, diskRollback: false }).failure).toMatch(/never finished/)
  })

  it("are shrunk to the faults that a failing run needs", () => {
    const options = { ...RB, decorate: ignoresRetransmits }
    let seed = 1
    while (simulate({ ...options, seed }).failure === undefined) seed++
    const { run, drop } = runToEnd(shrink({ ...options, seed }))!
    expect(run.failure).toBeDefined()
    expect(run.plannedFaults).toBeGreaterThan(5)
    expect(run.plannedFaults - drop.size).toBeLessThan(4)
    expect(simulate({ ...options, seed, drop }).failure).toBe(run.failure)
    expect(runToEnd(shrink({ ...RB, seed: 1 }))).toBeUndefined()
  })
})

describe("a link that is muted in one direction", () => {
  const TIMING = { delayMsMax: 5, slowPerMille: 0, slowMsMax: 5, dialMsMax: 30, noticeMsMax: 60 }

  it("drops every message after the first loss, until an endpoint detects the failure", () => {
    const time = new VirtualTime()
    const network = new SimNetwork(time, new Prng(1), TIMING)
    const events: { [end: number]: Array<string> } = { 1: [], 2: [] }
    network.join(1, 2)
    for (const end of [1, 2]) network.attach(end, makeRecordingPort(end, events[end]!))
    const send = (atMs: number, from: number, value: number): void =>
      time.after(atMs, () => void network.send(from, 3 - from, encodeNumbered(value)))
    time.after(100, () => network.mute(1, 2, 50))
    for (const [at, value] of [
      [90, 1],
      [110, 2],
      [160, 3]
    ] as const)
      send(at, 1, value)
    send(120, 2, 4)
    send(3000, 1, 5)
    runAll(time)
    expect(events[2]).toEqual(["open 1", "1", "close 1", "open 1", "5"])
    expect(events[1]).toEqual(["open 2", "4", "close 2", "open 2"])
    expect(network.traffic()).toEqual([
      { from: 1, to: 2, kind: "bytes", messages: 4, bytes: 16 },
      { from: 2, to: 1, kind: "bytes", messages: 1, bytes: 4 }
    ])
    const before = network.traffic()
    network.send(1, 2, encodeNumbered(6), "phase")
    const since = diffTraffic(before, network.traffic())
    expect(since).toEqual([{ from: 1, to: 2, kind: "phase", messages: 1, bytes: 4 }])
    expect(sumTrafficByKind(before, since)).toEqual({
      bytes: { messages: 5, bytes: 20 },
      phase: { messages: 1, bytes: 4 }
    })
  })
})

describe.each(["envelopes", "links"] as const)("a link delay on the %s network", (kind) => {
  const connect = () => {
    const time = new VirtualTime()
    const random = new Prng(1)
    const timing = { delayMsMax: 5, slowPerMille: 0, slowMsMax: 5, dialMsMax: 30, noticeMsMax: 60 }
    const plan = { security: "plaintext", bytesPerMs: 100_000, noise: false } as const
    const links = { time, random, timing, plan, limits: LIMITS, getFaultsEndMs: () => 0 }
    const network =
      kind === "links"
        ? new SimLinks({ ...links, fail: ({ detail }) => expect.fail(detail) })
        : new SimNetwork(time, random, timing)
    const events: { [end: number]: Array<string> } = { 1: [], 2: [] }
    network.join(1, 2)
    for (const end of [1, 2]) network.attach(end, makeRecordingPort(end, events[end]!))
    const runUntil = (atMs: number): void => {
      time.after(atMs - time.nowMs, () => {})
      while (time.nowMs < atMs) time.next()
    }
    runUntil(200)
    return { network, events, runUntil, random }
  }

  it("lets a given number of arrivals pass a closing gate", () => {
    const gate = connect().network.getGate(1, 2)!
    const arrived: Array<number> = []
    gate.close(2)
    for (const number of [1, 2, 3]) gate.pass(() => arrived.push(number))
    expect(arrived).toEqual([1, 2])
  })

  it("holds one direction until its gate opens, including the messages in flight", () => {
    const { network, events, runUntil, random } = connect()
    const gate = network.getGate(1, 2)!
    network.send(1, 2, encodeNumbered(1))
    gate.close(0)
    network.send(2, 1, encodeNumbered(2))
    runUntil(500)
    network.send(1, 2, encodeNumbered(3))
    runUntil(1000)
    expect(events).toEqual({ 1: ["open 2", "2"], 2: ["open 1"] })
    gate.open(random)
    network.send(1, 2, encodeNumbered(4))
    runUntil(1100)
    expect(events[2]).toEqual(["open 1", "1", "3", "4"])
  })

  it("holds one direction until it ends, without losing or reordering messages", () => {
    const { network, events, runUntil } = connect()
    network.delay(1, 2, { delayMs: 600, untilMs: 1200 })
    network.send(1, 2, encodeNumbered(1))
    network.send(2, 1, encodeNumbered(2))
    runUntil(790)
    expect(events).toEqual({ 1: ["open 2", "2"], 2: ["open 1"] })
    network.send(1, 2, encodeNumbered(3))
    runUntil(1190)
    expect(events[2]).toEqual(["open 1", "1"])
    network.send(1, 2, encodeNumbered(4))
    runUntil(1220)
    expect(events[2]).toEqual(["open 1", "1", "3", "4"])
  })
})

describe("SimDisk", () => {
  const DISK = { syncMsMax: 10, slowPerMille: 0, slowMsMax: 10 }

  it("persists a random prefix of a failed write, and recovers after a crash", () => {
    const kept = new Set<number>()
    for (let seed = 1; seed <= 50; seed++) {
      const time = new VirtualTime()
      const disk = new SimDisk(time, new Prng(seed), DISK)
      const answers: Array<string | undefined> = []
      disk.fail()
      disk.mount().append("log", [Uint8Array.of(1, 2, 3)], (failure) => answers.push(failure))
      runAll(time)
      expect(answers).toEqual(["no space left on device"])
      expect(disk.hasFailedWrite).toBe(true)
      disk.crash()
      const after = disk.mount()
      if (after.list().length > 0) kept.add(after.read("log").length)
      after.append("log", [Uint8Array.of(4)], (failure) => answers.push(failure))
      runAll(time)
      expect(answers[1]).toBeUndefined()
    }
    expect([...kept].sort()).toEqual([0, 1, 2, 3])
  })

  it("completes no fsync while it is stalled", () => {
    const time = new VirtualTime()
    const disk = new SimDisk(time, new Prng(1), DISK)
    disk.stall(2000)
    let doneMs = 0
    disk.mount().append("log", [Uint8Array.of(1)], () => (doneMs = time.nowMs))
    runAll(time)
    expect(doneMs).toBeGreaterThan(2000)
    expect(doneMs).toBeLessThan(2100)
  })
})

describe("a simulated group", () => {
  it("remains available without durability if at most f nodes restart", () => {
    expect(traceSeeds({ ...RB, durable: false }, 10)).toContain("crash 0")
  })

  it.each([
    ["durable", RB],
    ["non-durable", { ...RB, durable: false }],
    ["leader-based", PAXOS]
  ])("remains available when clocks are off by minutes or years (%s)", (_, options) => {
    const trace = traceSeeds(options, 10)
    const wrong = [...trace.matchAll(/clock is ahead (-?\d+)/g)].map(([, ms]) => Number(ms))
    expect(wrong.some((ms) => ms < -300_000)).toBe(true)
    expect(Math.max(...wrong)).toBeGreaterThan(365 * 86_400_000)
  })

  it("serves clients that call during startup when it is non-durable", () => {
    const options = { ...RB, nodes: 3, model: "crash", durable: false, faults: "none" } as const
    for (let seed = 1; seed <= 5; seed++) {
      const { calls } = simulate({ ...options, seed, clients: 5, callsPerClient: 1 })
      expect(calls).toHaveLength(5)
      expect(calls.filter(({ outcome }) => outcome.kind !== "ok")).toEqual([])
    }
  })

  it("rejects lanes without durability, because a restarted node could equivocate", () => {
    expect(() => simulate({ ...PAXOS, durable: false, seed: 1 })).toThrow(
      /paxos.* requires a durable group/
    )
  })

  it.each([
    ["broadcast", RB],
    ["paxos", PAXOS]
  ])("remains available without the nodes that lost their disks: %s", (_, options) => {
    const unseen = new Set([
      "lost its disk",
      "rejected its empty disk",
      "halted",
      "refused: stale_store"
    ])
    const trace = (line: string): void => {
      for (const event of unseen) if (line.includes(event)) unseen.delete(event)
    }
    findSeed("every fault of a disk", 400, (seed) => {
      expect(simulate({ ...options, seed, trace }).failure, `seed ${seed}`).toBeUndefined()
      return unseen.size === 0 && seed >= 20
    })
  })
})

/**
 * Runs the production link code in the simulator with all faults enabled, and checks that the
 * simulator detects bugs injected into it. For longer runs, use `npm run sim -- --network links`.
 */
import { afterEach, describe, expect, it, TestRunner } from "vitest"
import { recordMarks } from "../../src/base/coverageMark.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { runToEnd } from "../../src/base/runToEnd.ts"
import { Channel } from "../../src/link/channel.ts"
import { KeepAlive } from "../../src/link/keepAlive.ts"
import { LinkCore, LinkDriver } from "../../src/link/link.ts"
import { Reassembler } from "../../src/link/reassembler.ts"
import { SendQueue } from "../../src/link/sendQueue.ts"
import {
  encodeCalls,
  type ScriptContext,
  type SimulateOptions,
  shrink,
  simulate,
  TRIGGERED_STRATEGIES
} from "../../src/testing/internal.ts"
import type { SimLinks } from "../../src/testing/simulator/network/simLinks.ts"
import { decodeFrame } from "../../src/wire/frame.ts"
import { PROTOCOLS } from "../sim/protocols.ts"
import { findKnownSeed, scaleSeeds } from "../support/seeds.ts"
import { findFirstFailure } from "./mutations.ts"

const makeOptions = (name: string): Omit<SimulateOptions, "seed"> => {
  const { spec, model, nodes, calls, guarantees } = PROTOCOLS[name]!
  const byzantine = model === "byzantine" ? Math.floor((nodes - 1) / 3) : 0
  const faults = { byzantine, faults: "all", crash: true, network: "links" } as const
  return { spec, model, nodes, choices: encodeCalls(spec, calls), guarantees, ...faults }
}
const RB = makeOptions("reliable-broadcast")
const CALM = { ...RB, byzantine: 0, faults: "none", crash: false } as const

describe("simulation over links", () => {
  it.each(["reliable-broadcast", "counter", "paxos"])("preserves the guarantees of %s", (name) => {
    const failed = findFirstFailure(makeOptions(name), scaleSeeds(2))
    expect(failed?.failure, `seed ${failed?.seed}`).toBeUndefined()
  })

  it("is deterministic for a given seed (P13)", () => {
    const [one, two] = [1, 2].map(() => simulate({ ...RB, seed: 1 }))
    expect([two!.hash, two!.steps]).toEqual([one!.hash, one!.steps])
    expect(simulate({ ...RB, seed: 1, network: "envelopes" }).hash).not.toBe(one!.hash)
  })

  it("exercises tampering, sequence gaps, silent failures and link replacement", () => {
    for (const mark of ["link: gap", "link: silent", "links: channels migrated"])
      findKnownSeed(`the mark "${mark}"`, 60, (seed) =>
        recordMarks(() => simulate({ ...RB, seed })).has(mark)
      )
  })

  it("keeps members connected when links are renewed every 300 ms", () => {
    let breaks = 0
    for (let seed = 1; seed <= 3; seed++) {
      const run = simulate({ ...CALM, seed, limits: { linkRenewMs: 300 } })
      expect(run.failure).toBeUndefined()
      breaks += run.breaks
    }
    expect(breaks).toBeGreaterThan(0)
    const { linkRenewMs, linkAgeMsMax, linkBytesMax } = LIMITS
    const limits = { linkRenewMs, linkAgeMsMax, linkBytesMax }
    const run = simulate({ ...CALM, seed: 3, limits })
    expect(run.breaks, "no link is replaced").toBe(0)
  })
})

/** Returns the mean and maximum call latency in virtual milliseconds. */
const measureLatency = (options: Partial<SimulateOptions>): { mean: number; max: number } => {
  const { linkRenewMs, linkAgeMsMax, linkBytesMax } = LIMITS
  const limits = { linkRenewMs, linkAgeMsMax, linkBytesMax }
  const all = [1, 2, 3].flatMap((seed) => {
    const run = simulate({ ...CALM, limits, seed, ...options })
    expect(run.failure).toBeUndefined()
    return run.checkers.calls.map(({ calledMs, endedMs }) => endedMs - calledMs)
  })
  return { mean: all.reduce((sum, ms) => sum + ms, 0) / all.length, max: Math.max(...all) }
}

describe("links without faults", () => {
  it("have a mean latency within 1.5× that of the envelope network", () => {
    const [links, envelopes] = [
      measureLatency({}),
      measureLatency({ network: "envelopes", limits: {} })
    ]
    expect(links.mean).toBeLessThan(1.5 * envelopes.mean)
    expect(links.max).toBeLessThan(3 * envelopes.max)
  })

  it("isolate a group from another group that floods them and consumes nothing (P14)", () => {
    const release = Channel.prototype.release
    Channel.prototype.release = function () {
      if (this.port.hello().group !== "noise") release.call(this)
    }
    try {
      const quiet = { security: "plaintext", bytesPerMs: 100_000, noise: false } as const
      const [alone, beside] = [quiet, { ...quiet, noise: true }].map((links) =>
        measureLatency({ links })
      )
      expect(beside!.mean).toBeLessThan(1.5 * alone!.mean)
    } finally {
      Channel.prototype.release = release
    }
  })
})

describe("the simulator with an injected link bug", () => {
  let undo: Array<() => void> = []
  afterEach(() => {
    for (const restore of undo.splice(0)) restore()
  })

  /** Replaces a method until the test ends. */
  const mutate = <T extends object>(of: T, name: string, make: (old: any) => unknown): void => {
    const whole = of as any
    const old = whole[name]
    whole[name] = make(old)
    undo = [...undo, () => void (whole[name] = old)]
  }
  const findFailure = (seeds: number, options: Partial<SimulateOptions> = {}): string => {
    let failure: string | undefined
    findKnownSeed(`a failure in "${TestRunner.getCurrentTest()!.name}"`, seeds, (seed) => {
      failure = simulate({ ...RB, ...options, seed }).failure
      return failure !== undefined
    })
    return failure!
  }

  it("detects a sender that ignores flow-control credit", () => {
    mutate(SendQueue.prototype, "hasCredit", () => () => true)
    const links = { security: "plaintext", noise: true } as const
    expect(findFailure(60, { links })).toMatch(/credit: \d+ bytes were sent on channel/)
  })

  it("detects a receiver that grants more credit than its window", () => {
    mutate(
      Channel.prototype,
      "takeCredit",
      (old) =>
        function (this: any) {
          const credit = old.call(this)
          return credit === 0 ? 0 : (this.granted = 2 * credit)
        }
    )
    const links = { security: "plaintext", noise: true } as const
    expect(findFailure(60, { links })).toMatch(/credit: \d+ bytes were granted/)
  })

  it("detects a receiver that never replenishes credit", () => {
    mutate(Channel.prototype, "release", () => () => {})
    const sizes = { bodyBytesMax: 100, fragmentBytes: 64, batchBytesTarget: 200 }
    const limits = { ...sizes, creditBytes: 1600 }
    expect(findFailure(60, { limits })).toMatch(/never completed|FIFO|have been disconnected|P5/)
  })

  it("detects a link that accepts sequence gaps and duplicate frames", () => {
    mutate(
      LinkCore.prototype,
      "receive",
      (old) =>
        function (this: any, packet: any) {
          const frame = decodeFrame(packet.frame)
          if (frame !== undefined && this.isOpen) this.received = frame.sequence - 1
          return old.call(this, packet)
        }
    )
    expect(findFailure(100, { links: { security: "plaintext", noise: true } })).toMatch(/FIFO/)
  })

  it("detects a dropped fragment", () => {
    mutate(
      Reassembler.prototype,
      "take",
      (old) =>
        function (this: any, part: Uint8Array, left: number, bytesMax: number) {
          return left % 7 === 3 ? undefined : old.call(this, part, left, bytesMax)
        }
    )
    expect(findFailure(100, { limits: { fragmentBytes: 24 } })).toMatch(
      /inconsistent fragment|reassembled envelope is malformed|FIFO/
    )
  })

  it("detects a keepalive that never notices a dead link", () => {
    mutate(KeepAlive.prototype, "tick", () => () => "alive")
    expect(findFailure(100)).toMatch(
      /been disconnected for|never completed|never reached|still open without a channel/
    )
  })

  it("detects a paused process that times out a link before reading queued packets", () => {
    mutate(
      KeepAlive.prototype,
      "tick",
      (old) =>
        function (this: any, nowMs: number) {
          this.overdue = true
          return old.call(this, nowMs)
        }
    )
    const script = ({ world: { time, network } }: ScriptContext): void =>
      time.after(500, () =>
        (network as SimLinks).injectFault({ kind: "suspend", node: 1, forMs: 2_500 })
      )
    const limits = { keepAliveMs: 300, silenceMsMax: 1_500 }
    expect(
      findFailure(100, { byzantine: 0, without: TRIGGERED_STRATEGIES, limits, script })
    ).toMatch(/closed as idle although received packets were still queued/)
  })

  it("detects superseded links that stay open", () => {
    mutate(
      Channel.prototype,
      "close",
      (old) =>
        function (this: any, goodbye: any) {
          if (goodbye.code !== "replaced") old.call(this, goodbye)
        }
    )
    const options = { ...RB, limits: { linkRenewMs: 500 } }
    expect(findFirstFailure(options, 100, /superseded links between|P6/)).toBeDefined()
  })

  it("detects unused links that stay open", () => {
    mutate(LinkDriver.prototype, "close", () => () => {})
    expect(findFailure(100, { limits: { linkRenewMs: 500 } })).toMatch(
      /still open without a channel/
    )
  })

  it("detects a sender that ignores credit updates", () => {
    mutate(Channel.prototype, "onCredit", () => () => undefined)
    const sizes = { bodyBytesMax: 100, fragmentBytes: 64, batchBytesTarget: 200 }
    expect(findFailure(60, { limits: { ...sizes, creditBytes: 1600 } })).toMatch(
      /never completed|FIFO|have been disconnected|P5/
    )
  })

  it("shrinks the failure to fewer than six faults", () => {
    mutate(KeepAlive.prototype, "tick", () => () => "alive")
    const seed = findFirstFailure(RB, 100)!.seed
    const { run, drop } = runToEnd(shrink({ ...RB, seed }))!
    expect(run.failure).toBeDefined()
    expect(run.plannedFaults - drop.size).toBeLessThan(6)
  })
})

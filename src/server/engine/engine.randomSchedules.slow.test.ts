/**
 * Runs random schedules of calls, deliveries, link failures and restarts under tiny limits, then
 * heals the network and checks that every call finishes.
 */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../../test/support/protocols/counter.ts"
import { scaleSeeds } from "../../../test/support/seeds.ts"
import { bracha, makeRequest } from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import type { Limits } from "../../base/limits.ts"
import { Prng } from "../../base/prng.ts"
import type { PeerMessage } from "../../wire/messages/message.ts"
import type { ProtocolSpec } from "./types/protocol.ts"

interface Setup {
  readonly protocol: ProtocolSpec
  readonly nodes: number
  readonly model: "crash" | "byzantine"
  readonly limits: Partial<Limits>
  readonly method: readonly [protocol: string, method: string]
  readonly calls: number
  /** The number of nodes that the client reaches. The rest learn of its calls from their peers. */
  readonly reached: number
  readonly steps: number
}

class Schedule {
  readonly random: Prng
  readonly nodes: SteppedGroup
  readonly up = new Set<string>()
  private next = 1
  private readonly setup: Setup
  /** Whether each directed link has delivered its rewind, which must precede any phase message. */
  readonly resumed = new Map<string, boolean>()

  constructor(setup: Setup, seed: number) {
    this.setup = setup
    this.random = new Prng(seed)
    this.nodes = new SteppedGroup(setup.protocol, setup.nodes, setup.model, setup.limits)
    for (const [a, b] of this.pairs()) this.up.add(`${a} ${b}`)
  }

  pairs(): Array<[number, number]> {
    const { ids } = this.nodes
    return ids.flatMap((a) => ids.filter((b) => a < b).map((b): [number, number] => [a, b]))
  }

  /**
   * Returns the indexes of the calls that took effect on a node. Throws on a second final reply.
   */
  finals(id: number): ReadonlyArray<number> {
    const done = new Set<number>()
    for (const entry of this.nodes.logs.get(id)!.flatMap((r) => r.entries)) {
      if (entry.kind === "final") {
        if (done.has(entry.index)) throw new Error(`node ${id} answered ${entry.index} twice`)
        done.add(entry.index)
      }
      if (entry.kind === "decided") for (const item of entry.items) done.add(item.call!.index)
    }
    return [...done].sort((x, y) => x - y)
  }

  cut(a: number, b: number): void {
    if (!this.up.delete(`${a} ${b}`)) return
    this.nodes.cut(a, b)
    for (const pair of [`${a}>${b}`, `${b}>${a}`]) this.resumed.delete(pair)
  }
  link(a: number, b: number): void {
    if (this.up.has(`${a} ${b}`)) return
    this.up.add(`${a} ${b}`)
    this.nodes.link(a, b)
  }
  restart(id: number): void {
    for (const [a, b] of this.pairs()) if (a === id || b === id) this.cut(a, b)
    this.nodes.boot(id)
  }

  call(index: number): void {
    for (const id of this.nodes.ids.slice(0, this.setup.reached)) {
      const more = { index, ackedBelow: Math.min(index, this.acked()) }
      this.nodes.call(id, makeRequest(...this.setup.method, { text: `m${index}`, by: index }, more))
    }
  }

  /** Returns the client's `ackedBelow`. It waits for all nodes but one, which may be faulty. */
  private acked(): number {
    let acked = 1
    while (this.nodes.ids.filter((id) => this.finals(id).includes(acked)).length >= this.most)
      acked++
    return acked
  }
  private get most(): number {
    return this.setup.nodes - 1
  }
  everywhere(index: number): boolean {
    return this.nodes.ids.every((id) => this.finals(id).includes(index))
  }

  /** Whether the window has room for a call, and no node lags far enough to lose calls. */
  private mayCall(): boolean {
    const window = this.setup.limits.windowCalls!
    const acked = this.acked()
    let low = 1
    while (low < acked && this.everywhere(low)) low++
    return this.next <= this.setup.calls && this.next < acked + window && low > acked - window
  }

  deliver(pair: string, queue: Array<PeerMessage>): void {
    const message = queue.shift()
    if (message === undefined) return
    const [from, to] = pair.split(">").map(Number) as [number, number]
    if (message.kind === "rewind") this.resumed.set(pair, true)
    if (message.kind === "phase" && !this.resumed.get(pair))
      throw new Error("a phase message before the rewind")
    this.nodes.input(to, { kind: "message", from, message })
  }

  step(): void {
    const { random, nodes } = this
    const [a, b] = random.pick(this.pairs())
    switch (random.below(20)) {
      case 0:
        return random.chance(400) ? this.cut(a, b) : undefined
      case 1:
      case 2:
        return this.link(a, b)
      case 3:
        return random.chance(60) ? this.restart(random.pick(nodes.ids)) : undefined
      case 4:
      case 5:
        return nodes.input(random.pick(nodes.ids), { kind: "tick" })
      case 6:
        return nodes.input(random.pick(nodes.ids), { kind: "turnEnd" })
      case 7:
        return this.mayCall() ? this.call(this.next++) : undefined
      default: {
        const open = [...nodes.queues].filter(([, queue]) => queue.length > 0)
        if (open.length > 0) this.deliver(...random.pick(open))
      }
    }
  }

  /** Restores all links and retries until every node answers every call. Describes any stall. */
  heal(): string | undefined {
    const { nodes, setup } = this
    for (const [a, b] of this.pairs()) this.link(a, b)
    for (let round = 0; round < 4 * setup.calls; round++) {
      for (let index = 1; index < this.next; index++) if (!this.everywhere(index)) this.call(index)
      this.settle()
      if (this.mayCall()) this.call(this.next++)
    }
    this.settle()
    const all = Array.from({ length: setup.calls }, (_, i) => i + 1)
    for (const id of nodes.ids) {
      const finals = this.finals(id)
      if (String(finals) !== String(all)) return `node ${id} answered ${finals}`
      const size = nodes.engines.get(id)!.status.size()
      if (size["sent"] !== 0) return `node ${id} keeps ${size["sent"]} sent messages`
      if (size["earlyVotes"] !== 0) return `node ${id} keeps ${size["earlyVotes"]} early votes`
    }
    return undefined
  }

  private settle(): void {
    const { nodes } = this
    for (let moves = 0, idle = 0; idle < 4; moves++) {
      if (moves > 10_000) throw new Error("it never comes to rest")
      let moved = false
      for (const id of nodes.ids) nodes.input(id, { kind: "tick" })
      for (const [pair, queue] of nodes.queues) {
        while (queue.length > 0) {
          moved ||= queue[0]!.kind !== "progress"
          this.deliver(pair, queue)
        }
      }
      idle = moved ? 0 : idle + 1
    }
  }
}

const failure = (setup: Setup, seed: number): string | undefined => {
  const schedule = new Schedule(setup, seed)
  try {
    for (let step = 0; step < setup.steps; step++) schedule.step()
    const stalled = schedule.heal()
    return stalled && `seed ${seed}: ${stalled}`
  } catch (thrown) {
    return `seed ${seed}: ${(thrown as Error).stack}`
  }
}

const tiny: Setup = {
  protocol: bracha,
  method: ["rb", "broadcast"],
  nodes: 4,
  model: "byzantine",
  limits: { windowCalls: 2, earlyVotesMax: 2, peerInFlightBytesMax: 1 },
  calls: 8,
  reached: 4,
  steps: 600
}
const slots: Setup = {
  protocol: makeCounter(2),
  method: ["ctr", "add"],
  nodes: 3,
  model: "crash",
  limits: { windowCalls: 16, earlyVotesMax: 16, peerInFlightBytesMax: 400 },
  calls: 12,
  reached: 1,
  steps: 600
}
const setups: ReadonlyArray<readonly [name: string, setup: Setup]> = [
  ["the smallest limits", tiny],
  ["a window of four", { ...tiny, limits: { ...tiny.limits, windowCalls: 4 }, calls: 12 }],
  ["one node that the client never reaches", { ...tiny, reached: 3 }],
  ["few tracked messages", { ...tiny, limits: { ...tiny.limits, peerUnfinishedMax: 3 } }],
  ["a protocol lane", slots],
  [
    "a protocol lane with few messages in flight",
    { ...slots, limits: { ...slots.limits, peerInFlightBytesMax: 1 } }
  ],
  [
    "a low limit on bytes in flight",
    { ...tiny, limits: { ...tiny.limits, peerInFlightBytesMax: 400 } }
  ]
]

describe("P5: messages from correct nodes reach every node once links recover", () => {
  it.each(setups)("%s", (_, setup) => {
    const failures: Array<string> = []
    for (let seed = 1; seed <= scaleSeeds(8); seed++) {
      const failed = failure(setup, seed)
      if (failed !== undefined) failures.push(failed)
    }
    expect(failures).toEqual([])
  })
})

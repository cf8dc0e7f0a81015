/**
 * A partitioned node keeps raising its ballot. Ballots are rounds of a single instance that retains
 * only the latest round, so they cannot fill any table. After the partition heals, the other nodes
 * can follow the last ballot or choose a higher ballot.
 */
import { describe, expect, it } from "vitest"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { ballots } from "../../support/protocols/ballots.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const CLIMBS = 20_000
const HEARD = 3_000
const LONE = 3

/** A Paxos variant whose nodes can be told to start a new ballot every 10 ms. */
const climbing: ProtocolSpec = {
  ...ballots,
  methods: ballots.methods.map((method) =>
    method.name === "lead"
      ? {
          ...method,
          handler: ({ message, forward, setTimer }: any) =>
            message.climb === true ? setTimer("climb", 10) : forward.prepare(message)
        }
      : method
  ),
  stateful: {
    ...ballots.stateful!,
    timers: {
      climb: ({ state, forward, setTimer }) => [
        forward.prepare({ ballot: state.promised + 1 }),
        setTimer("climb", 10)
      ]
    }
  }
}

class Group extends SteppedGroup {
  private calls = 0

  constructor() {
    // The sent log fills up early in the test, which must not make later turns slower.
    super(climbing, 3, "crash", { sentLogBytesMax: 65_536 })
  }
  ask(id: number, method: "lead" | "put", message: object): void {
    this.call(id, method, message, { index: ++this.calls })
  }
  turns(id: number, count: number): void {
    for (let n = 0; n < count; n++) this.wait(id, 10)
  }
  promised(id: number): number {
    return this.state<{ promised: number }>(id).promised
  }
  prepares(id: number): ReadonlyArray<number> {
    return this.sent(id).flatMap(({ phase, round }) => (phase === "prepare" ? [round] : []))
  }
}

/** Partitions node 3 while it raises its ballot. Nodes 1 and 2 continue, led by node 1. */
const parted = (climbs: number): Group => {
  const group = new Group()
  group.ask(1, "lead", { ballot: 1 })
  group.pass()
  group.isolate(LONE)
  group.ask(LONE, "lead", { climb: true })
  group.turns(LONE, climbs)
  for (const [i, value] of ["a", "b"].entries())
    group.ask(1, "put", { ballot: 1, slot: i + 1, value })
  group.pass()
  return group
}

describe("a partitioned node that keeps raising its ballot", () => {
  it("keeps its sent log small and does not affect the majority", () => {
    const group = parted(CLIMBS)
    expect(group.promised(LONE)).toBe(CLIMBS + 1)
    expect(group.prepares(LONE)).toHaveLength(CLIMBS)
    expect(group.counts(LONE)["handler_threw"]).toBeUndefined()
    // Only the latest ballot needs to be retained.
    expect(group.sizes(LONE)["sent"]).toBeLessThan(10)
    for (const id of [1, 2]) {
      expect(group.promised(id)).toBe(1)
      expect(group.application(id)).toEqual(["a", "b"])
    }
  })

  it("leads after the partition heals, and preserves the values chosen without it", () => {
    const group = parted(HEARD)
    group.reconnect(LONE)
    group.pass()
    for (const id of group.ids) expect(group.promised(id)).toBe(HEARD + 1)
    for (const id of group.ids) expect(group.application(id)).toEqual(["a", "b"])
    group.ask(LONE, "put", { ballot: HEARD + 1, slot: 3, value: "c" })
    group.pass()
    for (const id of group.ids) expect(group.application(id)).toEqual(["a", "b", "c"])
  })

  it("continues from its highest ballot after a restart", () => {
    const group = parted(200)
    group.restart(LONE)
    group.ask(LONE, "lead", { climb: true })
    group.turns(LONE, 3)
    const climbed = group.prepares(LONE)
    expect(climbed).toEqual([...climbed].sort((a, b) => a - b))
    expect(new Set(climbed).size).toBe(203)
    group.reconnect(LONE)
    group.pass()
    for (const id of group.ids) expect(group.promised(id)).toBe(204)
  })

  it("does not report superseded ballots as truncated messages", () => {
    const group = new Group()
    group.restart(LONE)
    group.ask(LONE, "lead", { climb: true })
    group.turns(LONE, 50)
    group.compact(LONE)
    group.restart(LONE)
    group.reconnect(LONE)
    group.pass()
    for (const id of [1, 2]) expect(group.reports(id)).toEqual([])
    for (const id of group.ids) expect(group.promised(id)).toBe(50)
  })

  it("can be replaced by a node with a higher ballot", () => {
    const group = parted(200)
    group.reconnect(LONE)
    group.pass()
    group.ask(2, "lead", { ballot: 500 })
    group.pass()
    group.ask(2, "put", { ballot: 500, slot: 3, value: "c" })
    group.pass()
    for (const id of group.ids) expect(group.promised(id)).toBe(500)
    for (const id of group.ids) expect(group.application(id)).toEqual(["a", "b", "c"])
  })
})

/** Accepted and executed values must survive state transfer and restarts. */

import { describe, expect, it } from "vitest"
import { runLaneHook } from "../../../src/server/engine/voting/steps.ts"
import { decodeState } from "../../../src/state/stateCodec.ts"
import {
  getMethodId,
  type PeerMessage,
  type PhaseMessage
} from "../../../src/wire/messages/message.ts"
import { type Accepted, ballots } from "../../support/protocols/ballots.ts"
import { makeRequest } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const is = (message: PeerMessage, phase: string): message is PhaseMessage =>
  message.kind === "phase" && message.method === getMethodId(`bal/${phase}`)

class Group extends SteppedGroup {
  /** Selects the messages to drop. */
  lost = (_to: number, _message: PeerMessage): boolean => false
  private calls = 0

  constructor() {
    super(ballots, 3, "crash")
  }
  override input(id: number, input: Parameters<SteppedGroup["input"]>[1]): void {
    if (input.kind === "message" && this.lost(id, input.message)) return
    super.input(id, input)
    if (this.engines.get(id)!.status.awaitsTransfer) this.endFetch(id)
  }
  lead(id: number, ballot: number): void {
    this.call(id, makeRequest("bal", "lead", { ballot }, { index: ++this.calls }))
  }
  put(id: number, ballot: number, slot: number, value: string): void {
    this.call(id, makeRequest("bal", "put", { ballot, slot, value }, { index: ++this.calls }))
  }
  reportLagging(id: number): void {
    runLaneHook(this.engines.get(id)!.state, "onLagging", "slots", { own: 1 })
    this.input(id, { kind: "turnEnd" })
  }
  /** Returns the applied log and the accepted slots from a new checkpoint of the node. */
  kept(id: number): { readonly log: ReadonlyArray<string>; readonly slots: ReadonlyArray<number> } {
    const { entries } = this.engines.get(id)!.checkpoint()
    const body = (kind: "installed" | "state") =>
      entries.flatMap((e) => (e.kind === kind ? [decodeState(e.body) as any] : []))[0]
    const accepted: Map<number, Accepted> = body("state").accepted
    return { log: body("installed")[2], slots: [...accepted.keys()] }
  }
  /** A crash loses everything that is not durable, and all messages in flight. */
  crash(id: number, recordsLost = 0): void {
    this.isolate(id)
    const log = this.logs.get(id)!
    this.logs.set(id, log.slice(0, log.length - recordsLost))
    this.boot(id)
  }
}

/**
 * Returns a group in which only nodes 1 and 3 accepted "a" in slot 1 and "b" in slot 2. Node 3
 * learned neither decision, and was partitioned while slots 3 and 4 were decided.
 */
const laggard = (): Group => {
  const group = new Group()
  group.lead(1, 1)
  group.settle()
  group.lost = (to, message) =>
    (to === 3 && is(message, "learn")) || (to === 2 && is(message, "accept") && message.index <= 2)
  group.put(1, 1, 1, "a")
  group.put(1, 1, 2, "b")
  group.settle()
  group.isolate(3)
  group.put(1, 1, 3, "c")
  group.put(1, 1, 4, "d")
  group.settle()
  return group
}

describe("a lagging node with accepted values", () => {
  it("keeps those values until the fetched snapshot is durable", () => {
    const group = laggard()
    group.reportLagging(3)
    expect(group.kept(3).slots).toEqual([1, 2])
    // Before a snapshot arrives, node 1 leaves and node 2, which accepted neither value, leads.
    group.isolate(1)
    group.crash(2)
    expect(group.kept(2)).toEqual({ log: ["a", "b", "c", "d"], slots: [3, 4] })
    group.lost = (to, message) => to === 3 && is(message, "state")
    group.link(2, 3)
    group.lead(2, 5)
    group.settle()
    expect(group.kept(3)).toEqual({ log: ["a", "b", "c", "d"], slots: [1, 2, 3, 4] })
    expect(group.outputs.some(({ output }) => output.kind === "halt")).toBe(false)
  })

  it("recovers its old state if it crashes before the snapshot is durable", () => {
    const group = laggard()
    group.reconnect(3)
    group.reportLagging(3)
    const before = group.logs.get(3)!.length
    group.settle()
    const installing = group.logs
      .get(3)!
      .findIndex(({ entries }) => entries.some(({ kind }) => kind === "installed"))
    expect(installing).toBeGreaterThanOrEqual(before)
    // A single record holds the snapshot and the low watermark, so they persist atomically.
    const kinds = group.logs.get(3)![installing]!.entries.map(({ kind }) => kind)
    expect(kinds).toEqual(expect.arrayContaining(["installed", "stored", "lowWatermark"]))
    expect(group.kept(3)).toMatchObject({ log: ["a", "b", "c", "d"], slots: [] })

    group.crash(3, group.logs.get(3)!.length - installing)
    expect(group.kept(3)).toEqual({ log: [], slots: [1, 2, 3, 4] })
    group.reconnect(3)
    group.settle()
    expect(group.kept(3)).toMatchObject({ log: ["a", "b", "c", "d"], slots: [] })
  })
})

describe("an executed operation", () => {
  it("survives a view change after the nodes that executed it restarted", () => {
    const group = new Group()
    group.isolate(3)
    group.lead(1, 1)
    group.settle()
    group.put(1, 1, 1, "a")
    group.settle()
    for (const id of [1, 2]) expect(group.kept(id).log).toEqual(["a"])
    for (const id of [1, 2]) group.crash(id)
    for (const id of [1, 2]) expect(group.kept(id).log).toEqual(["a"])

    // Node 1 stays partitioned. Node 3, which has no state, takes over and proposes a value.
    group.isolate(1)
    group.link(2, 3)
    group.lead(3, 7)
    group.settle()
    for (const id of [2, 3]) expect(group.kept(id).log).toEqual(["a"])
    group.put(3, 7, 2, "b")
    group.settle()
    for (const id of [2, 3]) expect(group.kept(id).log).toEqual(["a", "b"])
    group.reconnect(1)
    group.settle()
    expect(group.kept(1).log).toEqual(["a", "b"])
  })
})

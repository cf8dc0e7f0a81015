/** Tests `EventLog` and the events that a simulation records in it. */
import { describe, expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { CounterNode } from "../../examples/counter/counter.ts"
import {
  EventLog,
  encodeCalls,
  type LoggedEvent,
  type SimulateOptions,
  simulate
} from "../../src/testing/internal.ts"
import { findSeed } from "../support/seeds.ts"

const OPTIONS: SimulateOptions = {
  spec: Bracha.spec,
  nodes: 4,
  byzantine: 0,
  model: "byzantine",
  seed: 8,
  faults: "none",
  crash: false,
  clients: 1,
  callsPerClient: 1,
  choices: encodeCalls(Bracha.spec, { broadcast: [{ text: "a" }] }),
  guarantees: { totality: true, quorums: true }
}
const recorded = (options: SimulateOptions) => {
  const eventLog = new EventLog()
  const run = simulate({ ...options, events: eventLog })
  expect(run.failure).toBeUndefined()
  return { run, events: eventLog.events() }
}
const count = (
  events: ReadonlyArray<LoggedEvent>,
  kind: LoggedEvent["kind"],
  message?: string
): number =>
  events.filter((it) => it.kind === kind && (!("message" in it) || it.message === message)).length

/** Records a run whose client has connected to every node before its call ends. */
const recordFullCall = () => {
  const seed = findSeed("a call that reaches all nodes", 40, (seed) => {
    const { events } = recorded({ ...OPTIONS, seed })
    return count(events, "received", "request") === 4
  })
  return recorded({ ...OPTIONS, seed })
}

describe("the event log of a simulated run", () => {
  it("does not change the run", () => {
    for (let seed = 1; seed <= 3; seed++) {
      const options = { ...OPTIONS, seed, faults: "all", crash: true, byzantine: 1 } as const
      expect(recorded(options).run.hash).toBe(simulate(options).hash)
    }
  })

  it("records every call, message, vote, result and reply", () => {
    const { events } = recordFullCall()
    expect([count(events, "called"), count(events, "ended")]).toEqual([1, 1])
    expect(count(events, "sent", "request")).toBe(4)
    expect(count(events, "received", "request")).toBe(4)
    // Each of the four nodes sends an echo to three peers, and at least three nodes send a ready.
    const logged = count(events, "logged")
    expect([7, 8]).toContain(logged)
    expect(count(events, "sent", "phase")).toBe(3 * logged)
    expect(count(events, "received", "phase")).toBe(3 * logged)
    expect(count(events, "final")).toBe(4)
    expect(count(events, "received", "reply")).toBe(4)
    const handled = events.filter((event) => event.kind === "handled")
    const entries = handled.filter(({ author }) => author === undefined)
    // A node that finishes the call before the request arrives runs no handler for it.
    expect(entries.length).toBeGreaterThanOrEqual(3)
    expect(entries.every(({ directives }) => directives.join() === "forward")).toBe(true)
    const votes = handled.filter(({ author }) => author !== undefined)
    expect(votes.filter(({ directives }) => directives.includes("reply"))).toHaveLength(4)
    const [call] = events.filter((event) => event.kind === "sent" && event.message === "request")
    const { lane } = call as { readonly lane?: string }
    expect(lane).toMatch(/^[0-9a-f]{44}$/)
    expect(votes.every((vote) => vote.lane === lane && vote.index === 1)).toBe(true)
    expect(votes.every(({ value }) => value === "a")).toBe(true)
  })

  it("records the content of each message once per receiving node", () => {
    const { events } = recordFullCall()
    const contents = events.filter((event) => "content" in event)
    expect(contents).toHaveLength(count(events, "received", "phase") + 4 + 4)
    for (const event of contents) expect(event).toMatchObject({ content: { text: "a" } })
  })

  it("records the protocol state of every node", () => {
    const { events } = recorded({
      spec: CounterNode.spec,
      nodes: 3,
      byzantine: 0,
      model: "crash",
      seed: 1,
      faults: "none",
      crash: false,
      guarantees: { totality: true, quorums: true },
      choices: encodeCalls(CounterNode.spec, { add: [{ amount: 1 }] })
    })
    const states = events.filter((event) => event.kind === "state")
    expect(new Set(states.map(({ at }) => at))).toEqual(new Set([1, 2, 3]))
    for (const { protocol, state } of states) {
      expect(protocol).toBe(CounterNode.spec.name)
      expect(state).toBeTypeOf("object")
    }
    // These phases have no `agreeOn`, so the value of a vote is the whole message.
    const votes = events.filter((it) => it.kind === "handled" && it.author !== undefined)
    expect(votes.length).toBeGreaterThan(0)
    for (const vote of votes) expect(vote).toHaveProperty("value")
  })

  it("records decisions, timers, hooks and dropped messages under faults", () => {
    const kinds = ["decided", "timer", "hook", "dropped", "up", "down", "started", "fault"] as const
    findSeed(`events of the kinds ${kinds.join(", ")}`, 100, (seed) => {
      const { events } = recorded({
        spec: CounterNode.spec,
        nodes: 3,
        byzantine: 0,
        model: "crash",
        seed,
        faults: "all",
        crash: true,
        guarantees: { totality: true, quorums: true },
        choices: encodeCalls(CounterNode.spec, { add: [{ amount: 1 }] })
      })
      return kinds.every((kind) => count(events, kind) > 0)
    })
  })
})

describe("EventLog", () => {
  it("keeps the newest events and counts the evicted events", () => {
    const eventLog = new EventLog(3)
    const seen: Array<number> = []
    const stop = eventLog.subscribe(({ atMs }) => seen.push(atMs))
    for (let atMs = 1; atMs <= 5; atMs++) eventLog.push({ atMs, at: 1, kind: "started" })
    stop()
    eventLog.push({ atMs: 6, at: 1, kind: "started" })
    expect(eventLog.events().map(({ atMs }) => atMs)).toEqual([4, 5, 6])
    expect([eventLog.missed, seen]).toEqual([3, [1, 2, 3, 4, 5]])
  })
})

/** Tests how the trace viewer derives messages, calls and node state from recorded events. */
import { describe, expect, it } from "vitest"
import { at, CLIENT, ECHO, makeBroadcastEvents } from "../../test/support/telemetry/recordedRuns.ts"
import type { LoggedEvent } from "../telemetry/eventLog.ts"
import { describe as describeEvent } from "./describe.ts"
import { formatMessageValue, placeLabels } from "./labels.ts"
import { type Filter, layOut } from "./layout.ts"
import { computeReplicaView } from "./nodeState.ts"
import { type Run, readRun } from "./run.ts"

const LANE = "019a".padEnd(44, "b")
const OTHER = "019a".padEnd(44, "c")
const ALL: Filter = { hidden: new Set() }

const oneCall = readRun({ events: makeBroadcastEvents(LANE, 0) })
const twoCalls = readRun({
  events: [...makeBroadcastEvents(LANE, 0), ...makeBroadcastEvents(OTHER, 100, 2)]
})

const find = (run: Run, wanted: (event: LoggedEvent) => boolean): number =>
  run.events.findIndex(wanted)

describe("readRun messages", () => {
  it("pairs each send with its receipt, and leaves a lost message unpaired", () => {
    expect(oneCall.messages).toHaveLength(3 + 6 + 3 + 1)
    const missing = oneCall.messages.filter(({ arrived }) => arrived === undefined)
    expect(missing).toMatchObject([{ from: 3, to: 1 }])
  })

  it("marks a message lost if a later one arrived, its link closed or its receiver stopped", () => {
    const message = { message: "phase", lane: "log", method: "a.B/C" } as const
    const sent = (atMs: number, to: number, index: number) =>
      ({ ...at(atMs, 1), kind: "sent", to, ...message, index }) as const
    const lostOf = (...events: ReadonlyArray<LoggedEvent>) =>
      [...readRun({ events }).lost].map(({ to }) => to)
    expect(lostOf(sent(0, 2, 1), sent(0, 3, 1), sent(0, 4, 1))).toEqual([])
    expect(
      lostOf(
        ...[sent(0, 2, 1), sent(0, 3, 1), sent(0, 4, 1), sent(0, 5, 1), sent(1, 2, 2)],
        { ...at(2, 2), kind: "received", from: 1, ...message, index: 2 },
        { ...at(2, 1), kind: "down", peer: 3 },
        { ...at(2, 4), kind: "halted", reason: "crash" }
      )
    ).toEqual([2, 3, 4])
  })

  it("attributes a receipt to the retransmission rather than the original", () => {
    const message = {
      message: "phase",
      lane: "log",
      index: 3,
      method: "a.B/C",
      sequence: 1
    } as const
    const { messages } = readRun({
      events: [
        { ...at(0, 1), kind: "sent", to: 2, ...message },
        { ...at(5, 1), kind: "sent", to: 2, ...message },
        { ...at(7, 2), kind: "received", from: 1, ...message }
      ]
    })
    expect(messages.map(({ arrived }) => arrived)).toEqual([undefined, 2])
  })

  it("addresses a reply to its receiving client when the node does not know its name", () => {
    const reply = { message: "reply", lane: LANE, index: 1 } as const
    const { messages } = readRun({
      events: [
        { ...at(0, 1), kind: "sent", to: "route 7", ...reply },
        { ...at(5, CLIENT), kind: "received", from: 1, ...reply }
      ]
    })
    expect(messages).toMatchObject([{ from: 1, to: CLIENT, arrived: 1 }])
  })
})

describe("readRun calls", () => {
  it("matches each call to its instance through the client's requests", () => {
    expect(twoCalls.calls.map(({ number, instances }) => [number, [...instances]])).toEqual([
      [1, [`${LANE}/1`]],
      [2, [`${OTHER}/1`]]
    ])
  })

  it("includes the instances whose messages reference the call", () => {
    const id = { session: `0x${LANE}`, index: 1, method: "broadcast" }
    const proposal = { message: "phase", lane: "log", index: 3, content: { items: [id] } } as const
    const events = [
      ...makeBroadcastEvents(LANE, 0),
      { ...at(50, 2), kind: "received", from: 1, ...proposal } as const
    ]
    expect([...readRun({ events }).calls[0]!.instances]).toEqual([`${LANE}/1`, "log/3"])
  })
})

describe("layOut", () => {
  it("orders events downward by time and separates the events of one participant", () => {
    const { stops, ys, height } = layOut(twoCalls, ALL)
    const heights = stops.map((stop) => ys[stop]!)
    expect(heights).toEqual(heights.toSorted((a, b) => a - b))
    expect(height).toBeGreaterThan(heights.at(-1)!)
    const places = stops.map((stop) => `${twoCalls.events[stop]!.at} ${ys[stop]}`)
    expect(new Set(places).size).toBe(places.length)
  })

  it("filters by call or by message group", () => {
    const [call] = twoCalls.calls
    const alone = layOut(twoCalls, { call, hidden: new Set() })
    // One message belongs to no call.
    expect(alone.messages).toHaveLength(oneCall.messages.length - 1)
    expect(alone.height).toBeLessThan(layOut(twoCalls, ALL).height / 2 + 50)
    const quiet = layOut(twoCalls, { hidden: new Set([ECHO, "reply"]) })
    expect(quiet.messages).toHaveLength(6 + 2)
  })

  it("shows only the faults that precede the end of the selected call", () => {
    const fault = { at: "simulator", kind: "fault", type: "partition", detail: "" } as const
    const run = readRun({
      events: [{ ...fault, atMs: 0 }, ...makeBroadcastEvents(LANE, 10), { ...fault, atMs: 90 }]
    })
    const { stops } = layOut(run, { call: run.calls[0], hidden: new Set() })
    expect(stops.filter((stop) => run.events[stop]!.kind === "fault")).toEqual([0])
  })

  it("interrupts a node's lifeline while the node is down", () => {
    const { pauses } = layOut(
      readRun({
        events: [
          { ...at(0, 1), kind: "started" },
          { ...at(10, 1), kind: "halted", reason: "crash" },
          { ...at(20, 1), kind: "started" },
          { ...at(30, 2), kind: "halted", reason: "the disk is full" }
        ]
      }),
      ALL
    )
    expect(pauses).toMatchObject([{ participant: 1 }, { participant: 2, until: undefined }])
    expect(pauses[0]!.until! - pauses[0]!.from).toBe(40)
  })
})

describe("computeReplicaView", () => {
  it("returns the votes that the node had counted at the given event", () => {
    const authorsAt = (wanted: (event: LoggedEvent) => boolean) =>
      computeReplicaView(oneCall, 2, find(oneCall, wanted)).votes.map(({ authors }) => authors)
    const fromNode = (node: number) => (event: LoggedEvent) =>
      event.kind === "received" && event.at === 2 && event.from === node
    expect(authorsAt((event) => event.at === 2)).toEqual([[2]])
    expect(authorsAt(fromNode(1))).toEqual([[2, 1]])
    expect(authorsAt(({ kind, at }) => kind === "final" && at === 2)).toEqual([[2, 1, 3]])
  })

  it("returns the state and the latest fault, and clears the state when the node halts", () => {
    const run = readRun({
      events: [
        { ...at(0, 1), kind: "state", protocol: "a.B", state: { leader: 1 } },
        { ...at(1, "simulator"), kind: "fault", type: "diskLoss", detail: "node 1 loses its disk" },
        { ...at(2, 1), kind: "timer", name: "silence", directives: [] },
        { ...at(3, 1), kind: "halted", reason: "crash" }
      ]
    })
    const { running, states, fault } = computeReplicaView(run, 1, 2)
    expect([running, [...states], fault?.type]).toEqual([
      true,
      [["a.B", { leader: 1 }]],
      "diskLoss"
    ])
    expect(computeReplicaView(run, 1, 3)).toMatchObject({ running: false, states: new Map() })
  })
})

describe("message descriptions", () => {
  it("include the timing, the content, the receiver's directives and the reply", () => {
    const request = find(oneCall, ({ kind, at }) => kind === "received" && at === 2)
    const { title, facts, content, reply } = describeEvent(oneCall, request)
    expect(title).toBe("Broadcast from client 1 to node 2")
    expect(facts[0]).toBe("sent at 0 ms, arrived 4 ms later")
    expect(facts).toContain("Broadcast returns forward")
    expect(content).toEqual({ text: "a" })
    expect(oneCall.events[reply!]).toMatchObject({ at: CLIENT, from: 2, message: "reply" })
  })

  it("take the content of a lost message from a copy that was delivered", () => {
    const { sent } = oneCall.messages.find(({ arrived }) => arrived === undefined)!
    const { facts, content } = describeEvent(oneCall, sent)
    expect(facts[0]).toBe("sent at 6 ms, lost")
    expect(content).toEqual({ text: "a" })
  })
})

describe("arrow labels", () => {
  it("show the value of a message, without the name of its only field", () => {
    const request = oneCall.messages.find(({ from }) => from === CLIENT)!
    expect(formatMessageValue(oneCall, request)).toBe('"a"')
  })

  it("move along their arrows instead of overlapping, and are omitted when no room is left", () => {
    const labels = placeLabels(oneCall, oneCall.messages, () => ({ x1: 0, y1: 0, x2: 100, y2: 0 }))
    expect(labels.map(({ x }) => x)).toEqual([75, 45, 15])
  })
})

describe("a violation", () => {
  const violation = { kind: "violation", property: "agreement", detail: "", nodes: [1, 2] } as const
  const run = readRun({
    events: [...twoCalls.events, { ...at(200, "simulator"), ...violation, call: 1, byzantine: [3] }]
  })

  it("identifies the failing call and the Byzantine nodes", () => {
    expect(run.violation?.failingCall).toBe(run.calls[0])
    expect([...run.byzantine]).toEqual([3])
    expect(run.participants).toEqual(twoCalls.participants)
  })

  it("is shown with the failing call, but not with other calls", () => {
    const isShown = run.calls.map((call) =>
      layOut(run, { call, hidden: new Set() }).stops.includes(run.violation!.index)
    )
    expect(isShown).toEqual([true, false])
  })
})

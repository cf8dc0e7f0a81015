import { describe, expect, it } from "vitest"
import { makeCounter } from "../../../../test/support/protocols/counter.ts"
import { jsonCodec, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { Codec } from "../types/protocol.ts"

const counter = makeCounter(4)
const add = (index: number, by = 1) => makeRequest("ctr", "add", { by }, { index })

describe("protocol lanes", () => {
  it("apply decided commands in order on every node and reply with their results", () => {
    const nodes = new SteppedGroup(counter, 3, "crash")
    for (const index of [1, 2, 3]) for (const id of nodes.ids) nodes.call(id, add(index, index))
    nodes.settle()
    const totals = [1, 3, 6].flatMap((total) => nodes.ids.map((n) => `${n}: {"total":${total}}`))
    const redirects = [2, 3].flatMap((n) => [1, 2, 3].map(() => `${n}: redirect`))
    expect(nodes.answers()).toEqual([...totals, ...redirects].sort())
  })

  it("reject calls while the window is full and advance it as slots are applied", () => {
    const nodes = new SteppedGroup(counter, 3, "crash")
    for (let index = 1; index <= 6; index++) nodes.call(1, add(index))
    expect(nodes.answers()).toEqual(["1: resource_exhausted", "1: resource_exhausted"])
    nodes.settle()
    for (let index = 5; index <= 6; index++) nodes.call(1, add(index))
    nodes.settle()
    expect(nodes.answers().filter((a) => a === '1: {"total":6}')).toHaveLength(1)
  })

  it("report a persistently full window once", () => {
    const nodes = new SteppedGroup(counter, 3, "crash")
    const reports = () =>
      nodes.outputs.flatMap(({ output }) => (output.kind === "report" ? [output.detail] : []))
    for (const id of [2, 3]) nodes.cut(1, id)
    for (let index = 1; index <= 4; index++) nodes.call(1, add(index))
    for (let ticks = 0; ticks < 400; ticks++) {
      if (ticks === 100) expect(reports()).toEqual([])
      nodes.input(1, { kind: "tick" })
      nodes.atMs += 50
    }
    const why = "lane slots is full: 4 slots starting at 1 are open"
    expect(reports()).toEqual([`${why}; check that a quorum of nodes is running`])
  })

  it("let a partitioned node catch up on every decision in order", () => {
    const nodes = new SteppedGroup(counter, 3, "crash")
    for (const id of [1, 2]) nodes.cut(id, 3)
    for (let index = 1; index <= 40; index++) {
      nodes.call(1, add(index))
      nodes.settle()
    }
    for (const id of [1, 2]) nodes.link(id, 3)
    nodes.settle()
    const decided = (id: number) =>
      nodes.logs
        .get(id)!
        .flatMap((r) => r.entries)
        .filter((e) => e.kind === "decided")
    expect(decided(3).map((d) => d.index)).toEqual(Array.from({ length: 40 }, (_, i) => i + 1))
    expect(decided(3).map((d) => d.items)).toEqual(decided(1).map((d) => d.items))
  })

  it("rebuild the state machine after a restart and answer a retry with the same reply", () => {
    const nodes = new SteppedGroup(counter, 3, "crash")
    for (const index of [1, 2]) nodes.call(1, add(index))
    nodes.settle()
    nodes.boot(1)
    nodes.replies.length = 0
    nodes.call(1, add(2))
    nodes.call(1, add(3))
    nodes.settle()
    for (const id of [2, 3]) nodes.link(1, id)
    nodes.settle()
    expect(nodes.answers()).toEqual(['1: {"total":2}', '1: {"total":3}'])
  })

  it("fail only the affected call if a result is unencodable or too large", () => {
    const output: Codec = {
      ...jsonCodec,
      encode: (message: any) => {
        if (message.total === 1) throw new Error("no")
        return message.total === 2 ? new Uint8Array(1_000) : jsonCodec.encode(message)
      }
    }
    const methods = counter.methods.map((method) => ({ ...method, output }))
    const nodes = new SteppedGroup({ ...counter, methods }, 3, "crash", { bodyBytesMax: 500 })
    for (const index of [1, 2, 3]) nodes.call(1, add(index))
    nodes.settle()
    expect(nodes.answers()).toEqual(["1: handler_threw", "1: handler_threw", '1: {"total":3}'])
    expect(nodes.outputs.some(({ output: { kind } }) => kind === "halt")).toBe(false)
  })

  it("halt the node if the state machine throws", () => {
    const broken = {
      ...counter,
      stateful: {
        ...counter.stateful!,
        stateMachine: {
          ...counter.stateful!.stateMachine!,
          apply: () => {
            throw new Error("no")
          }
        }
      }
    }
    const nodes = new SteppedGroup(broken, 1, "crash")
    nodes.call(1, add(1))
    expect(nodes.outputs.filter(({ output }) => output.kind === "halt")).toMatchObject([
      { output: { reason: "state machine threw at slots/1: Error: no" } }
    ])
  })

  it.each([
    ["slots", { window: 0 }, 'invalid "window" for lane "slots" of ctr: expected 1 to 4096'],
    ["slots", { window: 5_000 }, 'invalid "window" for lane "slots" of ctr: expected 1 to 4096'],
    [
      "slots",
      { window: 4, rounds: 129 },
      'invalid "rounds" for lane "slots" of ctr: expected 1 to 128'
    ],
    [
      "No",
      { window: 4 },
      'invalid name for lane "No" of ctr: expected a match for /^[a-z][a-zA-Z0-9]{0,14}$/'
    ]
  ])("reject an invalid lane definition at startup: %s %j", (name, lane, message) => {
    const stateful = { ...counter.stateful!, lanes: { [name]: lane } }
    expect(() => new SteppedGroup({ ...counter, stateful: stateful }, 3, "crash")).toThrow(message)
  })
})

import { describe, expect, it } from "vitest"
import { BatchSchema } from "../../gen/pbft/v1/pbft_pb.ts"
import { makeKeyring, signAs } from "../../test/support/harnesses/signingNode.ts"
import { echo } from "../../test/support/stepped/engineHelpers.ts"
import { bracha, makeRequest } from "../../test/support/stepped/jsonProtocol.ts"
import { NO_BYTES } from "../base/bytes.ts"
import { LIMITS } from "../base/limits.ts"
import { getCodec } from "../protocol/codec.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "./engine/types/protocol.ts"
import type { CoreOptions } from "./node.ts"
import { makeCore } from "./node.ts"
import { type Sender, WORK, WorkBudget } from "./workBudget.ts"

const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
/** Each tick earns one message, and a sender can be ten messages ahead. */
const limits = { ...LIMITS, workPerTick: WORK.message, workBurst: 10 * WORK.message }

const NOTHING = { commands: 0, bytes: 0, varints: 0 }

const makeBudget = (overrides = {}, group = system) => {
  const admitted: Array<[Sender, number]> = []
  const delayed: Array<number> = []
  const budget = new WorkBudget({
    system: group,
    limits: { ...limits, ...overrides },
    admit: (sender, input) => admitted.push([sender, "atMs" in input ? input.atMs : 0]),
    onDelay: (member) => delayed.push(member)
  })
  let count = 0
  const request = (index: number) => makeRequest("p", "ask", {}, { index, body: NO_BYTES })
  /** Returns the number of messages that were not rejected. */
  const send = (from: Sender, messages: number): number =>
    Array.from({ length: messages }, () => {
      const atMs = ++count
      if (typeof from === "string") {
        const route = from.charCodeAt(0)
        return budget.fromClient(from, { kind: "request", atMs, route, request: request(atMs) })
      }
      const message = echo(1, { body: NO_BYTES })
      budget.fromMember(from, { kind: "message", atMs, from, message })
      return true
    }).filter(Boolean).length
  const run = (ticks: number, each: () => void = () => {}) => {
    for (let i = 0; i < ticks; i++) {
      each()
      budget.tick(NOTHING)
    }
  }
  const countFrom = (sender: Sender) => admitted.filter(([from]) => from === sender).length
  return { budget, admitted, delayed, send, run, countFrom }
}

describe("WorkBudget", () => {
  it("spreads a member's burst over ticks, then admits workPerTick, and loses nothing", () => {
    const { budget, admitted, delayed, send, run } = makeBudget()
    send(2, 200)
    expect([admitted.length, budget.isHolding(2), budget.isHolding(3)]).toEqual([5, true, false])
    run(100)
    expect(admitted).toHaveLength(111)
    run(100)
    expect(admitted.map(([, order]) => order)).toEqual(Array.from({ length: 200 }, (_, i) => i + 1))
    expect(budget.held).toBe(0)
    expect(new Set(delayed)).toEqual(new Set([2]))
  })

  it("pauses after an input that costs more than a tick's peak, even during a burst", () => {
    const { budget, send, run, countFrom } = makeBudget({ workBurst: 1_000 * WORK.message })
    send(2, 1)
    budget.charge(2, 39 * WORK.message)
    send(2, 1)
    run(8)
    expect(countFrom(2)).toBe(1)
    run(1)
    expect(countFrom(2)).toBe(2)
  })

  it.each<[string, Sender]>([
    ["the clients", "a"],
    ["another member", 3]
  ])("lets a member cause as much work as %s", (_, other) => {
    const { send, run, countFrom } = makeBudget()
    run(100, () => [send(other, 10), send(2, 10)])
    expect(countFrom(2)).toBe(1_000)
  })

  it("does not let f members raise each other's budgets", () => {
    const large = makeQuorumSystem([1, 2, 3, 4, 5, 6, 7], "byzantine")
    const { admitted, send, run } = makeBudget({}, large)
    for (const from of [6, 7]) send(from, 1_000)
    run(100)
    expect(admitted).toHaveLength(222)
  })

  it("lets a member forward the commands that the node executes", () => {
    const { budget, send, countFrom } = makeBudget()
    for (let commands = 1; commands <= 100; commands++) {
      send(2, 10)
      budget.tick({ ...NOTHING, commands })
    }
    expect(countFrom(2)).toBe(1_000)
  })

  it("limits a client only while another client is active", () => {
    const { send, run, countFrom } = makeBudget()
    run(10, () => send("a", 100))
    expect(countFrom("a")).toBe(1_000)
    send("b", 1)
    run(100, () => send("a", 100))
    expect(countFrom("a")).toBeGreaterThan(1_600)
    expect(countFrom("a")).toBeLessThan(1_750)
    run(102)
    expect(countFrom("a")).toBe(11_000)
  })

  it("makes busy clients share one amount", () => {
    const { send, run, countFrom } = makeBudget()
    run(100, () => ["a", "b", "c", "d", "e"].map((client) => send(client, 10)))
    expect(countFrom("a")).toBeLessThan(230)
  })

  it("charges a signed request for its execution, and never rejects it for that", () => {
    const { budget, send, run } = makeBudget({ workBurst: 1e9 })
    const countTicks = (client: string, more: object) => {
      const request = makeRequest("p", "ask", {}, { body: new Uint8Array(300_000), ...more })
      budget.fromClient(client, { kind: "request", atMs: 0, route: 1, request })
      expect(budget.isOverrun(client)).toBe(false)
      send(client, 1)
      let ticks = 0
      for (; budget.isHolding(client); ticks++) run(1)
      return ticks
    }
    send("other", 1)
    run(1)
    const proof = { clientKey: NO_BYTES, nonce: NO_BYTES, signature: NO_BYTES }
    expect(countTicks("a", { proof })).toBeGreaterThan(4 * countTicks("b", {}))
  })

  it("P8: rejects a client's inputs beyond its fair share of unverifiedBytesMax", () => {
    const { send, run } = makeBudget({ unverifiedBytesMax: 100 * 256 })
    send("c", 1)
    run(1)
    expect([send("a", 1_000), send("b", 1_000)]).toEqual([60, 35])
  })

  it("P8: rejects a new client while addressesMax senders are active", () => {
    const { send, run } = makeBudget({ addressesMax: 2 })
    expect(["a", "b", "c", "a"].map((client) => send(client, 1))).toEqual([1, 1, 0, 1])
    run(200)
    expect(send("c", 1)).toBe(1)
  })

  it("stops fetching from a member that has used half of its burst", () => {
    const { budget, run } = makeBudget()
    budget.charge(2, 6 * WORK.message)
    expect([budget.canFetchFrom(2), budget.canFetchFrom(3)]).toEqual([false, true])
    run(1)
    expect(budget.canFetchFrom(2)).toBe(true)
  })

  it("stops fetching from a member whose inputs are waiting", () => {
    const { budget, send, run } = makeBudget({ workBurst: 1e9 })
    send(2, 6)
    expect(budget.canFetchFrom(2)).toBe(false)
    run(1)
    expect(budget.canFetchFrom(2)).toBe(true)
  })

  it("drops a reconnecting member's inputs, and charges it for their bytes", () => {
    const { budget, send } = makeBudget()
    send(2, 1_000)
    expect(budget.isInDebt(2)).toBe(false)
    budget.dropMember(2)
    expect([budget.held, budget.isInDebt(2)]).toEqual([0, true])
  })
})

describe("ReplicaCore charges a member", () => {
  const makeByzantineCore = (phaseOptions: object, overrides: object, keyring?: object) => {
    const methods = bracha.methods.map((it) =>
      it.call === "phase" ? { ...it, ...phaseOptions } : it
    )
    const protocols: Array<ProtocolSpec> = [{ ...bracha, methods }]
    const ports = { clock: { nowMs: () => 0 }, report() {}, wake() {}, wakeAt() {} }
    const options = { self: 1, system, protocols, ports, keyring, isEffect: () => false }
    const limits = { ...LIMITS, ...overrides }
    return makeCore({ ...options, limits } as unknown as CoreOptions)
  }

  /** Returns whether one message makes the next one wait. */
  const delays = (change: object, message: ReturnType<typeof echo>, keyring?: object) => {
    const { core } = makeByzantineCore(change, { workPerTick: 50 }, keyring)
    core.boot()
    core.receive(2, message)
    core.drain()
    core.receive(2, { ...message, sequence: 2 })
    return core.isBacklogged(2)
  }

  it("for what a message decodes to, and not only for its size", () => {
    const input = getCodec(BatchSchema)
    const inLane = { input, proofs: () => [] }
    const send = (body: Uint8Array) => delays(inLane, echo(1, { body }), makeKeyring(1))
    expect(send(input.encode({ requests: [{ body: new Uint8Array(8_000) }] }))).toBe(false)
    expect(send(input.encode({ requests: new Array(4_000).fill({}) }))).toBe(true)
  })

  it("for a relayed message only if the node did not need it", () => {
    const { core, budget } = makeByzantineCore({ signed: true }, { workBurst: 1 }, makeKeyring(1))
    core.boot(false)
    core.begin(0, -LIMITS.sessionAheadMsMax)
    core.handleClientMessage(1, makeRequest("rb", "broadcast", { text: "a" }))
    core.drain()
    const relay = () => {
      core.receive(4, { ...signAs(2, echo(1)), author: 2, sequence: 0 })
      core.drain()
      return budget!.isInDebt(4)
    }
    expect([relay(), relay()]).toEqual([false, true])
  })

  it("for its signatures", () => {
    const message = signAs(2, echo(1))
    expect(delays({ signed: false }, message, makeKeyring(1))).toBe(false)
    expect(delays({ signed: true }, message, makeKeyring(1))).toBe(true)
  })
})

import { describe, expect, it, vi } from "vitest"
import { BatchSchema } from "../../gen/pbft/v1/pbft_pb.ts"
import { makeKeyring, signAs } from "../../test/support/harnesses/signingNode.ts"
import { echo } from "../../test/support/stepped/engineHelpers.ts"
import { bracha, makeRequest } from "../../test/support/stepped/jsonProtocol.ts"
import { NO_BYTES } from "../base/bytes.ts"
import { LIMITS } from "../base/limits.ts"
import { Memory } from "../base/memory.ts"
import { getCodec } from "../protocol/codec.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { Accounts, HELD_CONTROL_MAX, type Sender, WORK } from "./accounts.ts"
import type { ProtocolSpec } from "./engine/types/protocol.ts"
import type { CoreOptions } from "./node.ts"
import { makeCore } from "./node.ts"

const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
/** Each tick earns one message, and a sender can be ten messages ahead. */
const limits = { ...LIMITS, workPerTick: WORK.message, workBurst: 10 * WORK.message }

const NOTHING = { commands: 0, bytes: 0, varints: 0 }

const makeAccounts = (overrides = {}, group = system) => {
  const admitted: Array<[Sender, number]> = []
  const reports: Array<string> = []
  const accounts = new Accounts({
    clock: { nowMs: () => 0 },
    disconnect: () => expect.unreachable("work is never a reason for a ban"),
    system: group,
    limits: { ...limits, ...overrides },
    memory: new Memory({ ...limits, ...overrides }.clientsBytesMax),
    admit: (sender, input) => admitted.push([sender, "atMs" in input ? input.atMs : 0]),
    report: (line) => reports.push(line)
  })
  let count = 0
  const request = (index: number) => makeRequest("p", "ask", {}, { index, body: NO_BYTES })
  /** Returns the number of messages that were not rejected. */
  const send = (from: Sender, messages: number): number =>
    Array.from({ length: messages }, () => {
      const atMs = ++count
      if (typeof from === "string") {
        const route = from.charCodeAt(0)
        return accounts.fromClient(from, { kind: "request", atMs, route, request: request(atMs) })
      }
      const message = echo(1, { body: NO_BYTES })
      accounts.fromMember(from, { kind: "message", atMs, from, message })
      return true
    }).filter(Boolean).length
  const run = (ticks: number, each: () => void = () => {}) => {
    for (let i = 0; i < ticks; i++) {
      each()
      accounts.tick(NOTHING)
    }
  }
  const countFrom = (sender: Sender) => admitted.filter(([from]) => from === sender).length
  return { accounts, admitted, reports, send, run, countFrom }
}

describe("Accounts: work", () => {
  it("spreads a member's burst over ticks, then admits workPerTick, and loses nothing", () => {
    const { accounts, admitted, reports, send, run } = makeAccounts()
    send(2, 200)
    expect([admitted.length, accounts.isHolding(2), accounts.isHolding(3)]).toEqual([
      5,
      true,
      false
    ])
    run(100)
    expect(admitted).toHaveLength(111)
    run(100)
    expect(admitted.map(([, order]) => order)).toEqual(Array.from({ length: 200 }, (_, i) => i + 1))
    expect(accounts.held).toBe(0)
    expect(reports).toEqual([expect.stringContaining("node 2 is exceeding its work budget")])
  })

  it("pauses after an input that costs more than a tick's peak, even during a burst", () => {
    const { accounts, send, run, countFrom } = makeAccounts({ workBurst: 1_000 * WORK.message })
    send(2, 1)
    accounts.charge(2, 39 * WORK.message)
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
    const { send, run, countFrom } = makeAccounts()
    run(100, () => [send(other, 10), send(2, 10)])
    expect(countFrom(2)).toBe(1_000)
  })

  it("does not let f members raise each other's budgets", () => {
    const large = makeQuorumSystem([1, 2, 3, 4, 5, 6, 7], "byzantine")
    const { admitted, send, run } = makeAccounts({}, large)
    for (const from of [6, 7]) send(from, 1_000)
    run(100)
    expect(admitted).toHaveLength(222)
  })

  it("lets a member forward the commands that the node executes", () => {
    const { accounts, send, countFrom } = makeAccounts()
    for (let commands = 1; commands <= 100; commands++) {
      send(2, 10)
      accounts.tick({ ...NOTHING, commands })
    }
    expect(countFrom(2)).toBe(1_000)
  })

  it.each([
    ["bytes", { bytes: 30_000 }],
    ["fields, which the node decodes several times", { varints: 400 }]
  ])("lets a member forward the executed %s", (_, perTick) => {
    const { accounts, send, countFrom } = makeAccounts()
    const { bytes, varints } = { ...NOTHING, ...perTick }
    for (let ticks = 1; ticks <= 100; ticks++) {
      send(2, 10)
      accounts.tick({ commands: 0, bytes: ticks * bytes, varints: ticks * varints })
    }
    expect(countFrom(2)).toBe(1_000)
  })

  it("in a crash-tolerant group, delays no member, and only a runaway client", () => {
    const { send, run, countFrom } = makeAccounts({}, makeQuorumSystem([1, 2, 3], "crash"))
    run(100, () => [send(2, 100), send("a", 50), send("b", 50), send("c", 100)])
    expect([2, "a", "b"].map(countFrom)).toEqual([10_000, 5_000, 5_000])
    expect(countFrom("c")).toBeLessThan(5_300)
  })

  it("limits a client only while another client is active", () => {
    const { send, run, countFrom } = makeAccounts()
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
    const { send, run, countFrom } = makeAccounts()
    run(100, () => ["a", "b", "c", "d", "e"].map((client) => send(client, 10)))
    expect(countFrom("a")).toBeLessThan(230)
  })

  it("charges a signed request for its execution, and never rejects it for that", () => {
    const { accounts, send, run } = makeAccounts({ workBurst: 1e9 })
    const countTicks = (client: string, more: object) => {
      const request = makeRequest("p", "ask", {}, { body: new Uint8Array(300_000), ...more })
      accounts.fromClient(client, { kind: "request", atMs: 0, route: 1, request })
      expect(accounts.isOverrun(client)).toBe(false)
      send(client, 1)
      let ticks = 0
      for (; accounts.isHolding(client); ticks++) run(1)
      return ticks
    }
    send("other", 1)
    run(1)
    const proof = { clientKey: NO_BYTES, nonce: NO_BYTES, signature: NO_BYTES }
    expect(countTicks("a", { proof })).toBeGreaterThan(4 * countTicks("b", {}))
  })

  it("admits few of a client's requests if they are rejected", () => {
    const { accounts, send, run, countFrom } = makeAccounts()
    const request = makeRequest("p", "ask", {}, { body: NO_BYTES })
    let charged = 0
    run(100, () => {
      send("a", 10)
      send("b", 1)
      for (; charged < countFrom("a"); charged++)
        accounts.chargeRejected("a", { kind: "request", atMs: 0, route: 1, request }, 0)
    })
    expect(countFrom("a")).toBeLessThan(100)
  })

  it("rejects the admitted requests of a client whose replies have overrun the tick", () => {
    const { accounts, send, run } = makeAccounts()
    run(1, () => [send("a", 1), send("b", 1)])
    const reply = { kind: "reply", session: "s", index: 1, body: new Uint8Array(60_000) } as const
    const isOverrun = () => {
      accounts.chargeReply("a".charCodeAt(0), reply)
      return accounts.isOverrun("a")
    }
    expect([isOverrun(), isOverrun(), accounts.isOverrun("b")]).toEqual([false, true, false])
    run(1)
    expect(accounts.isOverrun("a")).toBe(false)
  })

  it("P8: rejects a client's inputs beyond its share of clientsBytesMax", () => {
    const { send, run, reports } = makeAccounts({ clientsBytesMax: 100 * 256 })
    send("c", 1)
    run(1)
    expect([send("a", 1_000), send("b", 1_000)]).toEqual([16, 16])
    expect(reports).toEqual(["a", "b"].map((it) => expect.stringContaining(`client ${it} is`)))
  })

  it("P8: evicts a client for a new one, unless all addressesMax clients are waiting", () => {
    const { accounts, send, run, countFrom } = makeAccounts({ addressesMax: 2 })
    expect(["a", "b", "c", "a"].map((client) => send(client, 1))).toEqual([1, 1, 1, 1])
    run(1)
    for (const client of ["a", "c"]) accounts.charge(client, 100 * WORK.message)
    expect(["a", "c", "d"].map((client) => send(client, 1))).toEqual([1, 1, 0])
    run(200)
    expect([countFrom("a"), countFrom("c"), send("d", 1)]).toEqual([3, 2, 1])
  })

  it("refuses the channels of a member that reconnects faster than a correct host can", () => {
    const isRefused = (linksPerTick: number): boolean => {
      const { accounts, run } = makeAccounts(LIMITS)
      run(1_000, () => {
        for (let i = 0; i < linksPerTick; i++) accounts.chargeLink(2)
      })
      return accounts.getRefusal(2) !== undefined
    }
    // Per `redialMsMin`, a correct host redials at most twice and replaces a link at most once.
    const correct = (3 * LIMITS.tickMs) / LIMITS.redialMsMin
    expect([isRefused(correct), isRefused(2 * correct)]).toEqual([false, true])
  })

  it("drops a reconnecting member's inputs, and charges it for their bytes", () => {
    const { accounts, send } = makeAccounts()
    send(2, 1_000)
    expect(accounts.isInDebt(2)).toBe(false)
    accounts.dropMember(2)
    expect([accounts.held, accounts.isInDebt(2)]).toEqual([0, true])
  })
})

describe("ReplicaCore charges a member", () => {
  const makeByzantineCore = (phaseOptions: object, overrides: object, keyring?: object) => {
    const methods = bracha.methods.map((it) =>
      it.call === "phase" ? { ...it, ...phaseOptions } : it
    )
    const protocols: Array<ProtocolSpec> = [{ ...bracha, methods }]
    const disconnect = vi.fn()
    const ports = { clock: { nowMs: () => 0 }, report() {}, wake() {}, wakeAt() {}, disconnect }
    const options = { self: 1, system, protocols, ports, keyring, isEffect: () => false }
    const limits = { ...LIMITS, ...overrides }
    return { ...makeCore({ ...options, limits } as unknown as CoreOptions), disconnect }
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

  it("for a message that the node requests by digest, but only at the peak rate", () => {
    const isInDebt = (sequence: number): boolean => {
      const { core, accounts } = makeByzantineCore(
        { signed: true },
        { workBurst: 1 },
        makeKeyring(1)
      )
      core.boot()
      core.receive(4, { ...signAs(2, echo(1)), author: 2, sequence })
      core.drain()
      return accounts.isInDebt(4)
    }
    expect([isInDebt(0), isInDebt(1)]).toEqual([false, true])
  })

  it("for hashing a signature that the node has already verified", () => {
    const limits = { workBurst: WORK.message + 1 }
    const { core, accounts } = makeByzantineCore({ signed: true }, limits, makeKeyring(1))
    core.boot()
    for (const from of [2, 3]) {
      core.receive(from, { ...signAs(2, echo(1)), author: 2 })
      core.drain()
    }
    expect(accounts.isInDebt(3)).toBe(true)
  })

  it("for control messages, and closes its channel if too many of them wait", () => {
    const { core, accounts, disconnect } = makeByzantineCore({}, {})
    core.boot()
    const acknowledge = () => core.receive(2, { kind: "progress", received: 0, finished: 0 })
    for (let i = 0; i < HELD_CONTROL_MAX; i++) acknowledge()
    expect(accounts.held).toBeGreaterThan(0.9 * HELD_CONTROL_MAX)
    while (accounts.held < HELD_CONTROL_MAX) acknowledge()
    expect(disconnect).not.toHaveBeenCalled()
    acknowledge()
    expect(disconnect).toHaveBeenCalledWith(2, expect.stringContaining("control messages"))
    expect([accounts.held, accounts.isBanned(2)]).toEqual([0, false])
  })

  it("for the duplicates that it drops, and then grants it no credit", () => {
    const { core, accounts } = makeByzantineCore({}, {})
    core.boot()
    core.peerUp(2, "store")
    for (let i = 0; i <= LIMITS.faultsMax; i++) core.receive(2, echo(1))
    expect(core.isBacklogged(2)).toBe(false)
    for (let i = 0; i < 30; i++) core.receive(2, echo(1, { body: new Uint8Array(1_000_000) }))
    expect([accounts.held, core.isBacklogged(2)]).toEqual([0, true])
  })

  it("for its signatures", () => {
    const message = signAs(2, echo(1))
    expect(delays({ signed: false }, message, makeKeyring(1))).toBe(false)
    expect(delays({ signed: true }, message, makeKeyring(1))).toBe(true)
  })
})

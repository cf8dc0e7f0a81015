/** Fuzzes one engine with structurally valid inputs from peers, clients and handlers. */

import { describe, expect, it } from "vitest"
import {
  METHODS,
  PERIOD_MS,
  PHASES,
  PROTOCOLS,
  SESSIONS,
  STATES,
  TEXTS
} from "../../../test/support/protocols/arbitraryProtocol.ts"
import { jsonCodec, latin1Bytes } from "../../../test/support/stepped/jsonProtocol.ts"
import { LIMITS, type Limits } from "../../base/limits.ts"
import { Prng } from "../../base/prng.ts"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { Counts } from "../../telemetry/metrics.ts"
import { computeMemoryBounds } from "../../testing/invariants/worstCase.ts"
import { encodeMessage } from "../../wire/envelope.ts"
import type { EpochStatus } from "../../wire/messages/epochStatus.ts"
import {
  type CallKind,
  getMethodId,
  isAbandonment,
  type PeerMessage,
  type PhaseMessage
} from "../../wire/messages/message.ts"
import { decodeRecord, encodeRecord } from "../wal/recordCodec.ts"
import { Engine } from "./engine.ts"
import type { Input } from "./types/input.ts"
import type { Output } from "./types/output.ts"
import type { PhaseSpec } from "./types/protocol.ts"

const LIMITS_TINY: Limits = {
  ...LIMITS,
  windowCalls: 4,
  sessionsMax: 4,
  earlyVotesMax: 8,
  clientsBytesMax: 400_000,
  bodyBytesMax: 600,
  peerVoteBytesMax: 600,
  peerInFlightBytesMax: 1_200,
  sentLogBytesMax: 4_000
}
const TURN = (atMs: number): Input => ({ kind: "turnEnd", atMs })
const HUGE = Number.MAX_SAFE_INTEGER

class Fuzz {
  readonly random: Prng
  engine: Engine
  log: Array<Uint8Array> = []
  atMs = 11_000
  tokens: Array<number> = []
  /** The bodies of sent messages by position. Two bodies at one position are an equivocation. */
  readonly sent = new Map<string, string>()
  /** The sequence number of the engine's newest message. */
  last = 0
  /** The last sequence number assigned to a peer's message. */
  positions = 0
  readonly finals = new Set<string>()
  readonly own = new Map<string, number>()

  constructor(seed: number) {
    this.random = new Prng(seed)
    this.engine = this.boot()
  }

  boot(): Engine {
    this.engine = new Engine({
      self: 1,
      system: makeQuorumSystem([1, 2, 3, 4], "byzantine"),
      protocols: PROTOCOLS,
      limits: LIMITS_TINY,
      isEffect: (value: any) => value?.effect === true
    })
    this.tokens = []
    for (const bytes of this.log) {
      const record = decodeRecord(bytes)!
      for (const output of this.engine.step({ kind: "replay", record })) this.output(output)
    }
    this.step({ kind: "started", atMs: this.atMs, expiryWatermarkMs: 0 })
    return this.engine
  }

  step(input: Input): void {
    const outputs = this.engine.step(input)
    for (const output of outputs) this.output(output)
    for (const output of outputs) {
      if (output.kind !== "fetch") continue
      const result = this.random.pick([...STATES, "no peer can provide the snapshot"])
      this.step({ ...output, kind: "fetched", atMs: this.atMs, result })
    }
  }

  private output(output: Output): void {
    switch (output.kind) {
      case "store": {
        this.log.push(encodeRecord(output.record))
        for (const entry of output.record.entries) {
          if (entry.kind === "final") this.final(`${entry.session}/${entry.index}`)
          if (entry.kind !== "phase") continue
          const name = `${entry.lane}/${entry.index}/${entry.method}/${entry.round}`
          if (this.sent.has(name) && !isAbandonment(entry)) throw new Error("sent twice")
          this.sent.set(name, String(entry.body))
          this.last = entry.sequence
        }
        return
      }
      case "send":
        encodeMessage(output.message)
        return
      case "reply":
        encodeMessage(output.reply)
        return
      case "run":
        this.tokens.push(output.token)
        return
      case "halt":
        throw new Error(output.reason)
    }
  }

  private final(name: string): void {
    if (this.finals.has(name)) throw new Error("answered twice")
    this.finals.add(name)
  }

  /** Takes a checkpoint, which sometimes replaces the log that the next restart replays. */
  check(): void {
    const { entries } = this.engine.checkpoint()
    const bytes = encodeRecord({ entries })
    for (const entry of decodeRecord(bytes)!.entries) {
      if (entry.kind !== "lane") continue
      if (entry.lowWatermark < (this.own.get(entry.lane) ?? 1)) throw new Error("own went back")
      this.own.set(entry.lane, entry.lowWatermark)
    }
    if (this.random.chance(200)) this.log = [bytes]
  }

  /** The sessions to choose from, which usually belong to the current time period. */
  get sessions(): ReadonlyArray<string> {
    const period = Math.min(2, Math.floor(this.atMs / PERIOD_MS))
    return this.random.chance(100) ? SESSIONS : SESSIONS.slice(4 * period, 4 * period + 4)
  }

  /**
   * A round for the next message. It rises over time to exercise lanes that keep only the latest
   * round.
   */
  get round(): number {
    return this.random.chance(500) ? this.random.below(2) : 2 + (this.positions >> 4)
  }

  number(): number {
    const small = this.random.below(9)
    return this.random.pick([small, small, small, small, 1_000, 2 ** 32, HUGE - 1, HUGE])
  }
  index(): number {
    return Math.max(1, this.number())
  }
  body(fixed?: object): Uint8Array {
    const { random } = this
    if (random.chance(50)) return latin1Bytes(random.pick(["{", "null", "1", "", "[]"]))
    const junk = random.pick<unknown>([undefined, null, 1, "x", [], [null], {}, { kind: "reply" }])
    const call = random.pick<unknown>([
      undefined,
      null,
      {},
      { session: "x".repeat(22), index: 1, method: "multi" },
      {
        session: latin1Bytes(random.pick(SESSIONS)),
        index: random.pick([1, 2, 1.5, -1, HUGE, "1"]),
        method: "multi"
      },
      { session: latin1Bytes("short"), index: this.index(), method: "multi" },
      { session: latin1Bytes(random.pick(SESSIONS)), index: this.number(), method: null }
    ])
    return jsonCodec.encode({
      text: random.pick(TEXTS),
      junk,
      call,
      to: random.pick([undefined, ...PHASES]),
      whom: random.pick<unknown>([undefined, "others", 2, [1, 3], [], [9], null, "x", -1]),
      slot: random.pick([
        1,
        2,
        3,
        (this.own.get("slots") ?? 1) + random.below(3),
        this.index(),
        1.5
      ]),
      round: random.pick([0, 0, 1, 2]),
      value: random.pick<unknown>([undefined, { of: 1 }, { of: [1, "2", [3]] }, { of: {} }]),
      ...fixed
    })
  }
  /** Picks a method ID, usually of a call kind that satisfies `fitting`. */
  method(fitting: (call: CallKind) => boolean): number {
    const { random } = this
    if (random.chance(20)) return 7
    const some = random.chance(900) ? METHODS.filter(({ call }) => fitting(call)) : METHODS
    return getMethodId(random.pick(some).fullName)
  }

  peerMessage(): PeerMessage {
    const { random } = this
    const name = random.chance(300)
      ? random.pick(["slots", "high", "views"])
      : random.pick([...this.sessions, "nope"])
    switch (random.below(13)) {
      case 10:
        return { kind: "truncated", sequence: this.index() }
      case 11:
        return { kind: "lagging", lane: name, lowWatermark: this.index() }
      case 12:
        return this.status()
      case 0:
        return { kind: "retransmit", sequence: random.chance(700) ? this.last : this.number() }
      case 1:
        return { kind: "rewind", sequence: this.index() }
      case 2: {
        const from = this.random.below(2) + Math.min(this.index(), HUGE - 9)
        return { kind: "retransmitLane", lane: name, from, to: from + 1 + this.random.below(8) }
      }
      case 3:
        return random.chance(800)
          ? { kind: "progress", received: this.last, finished: this.last }
          : { kind: "progress", received: this.number(), finished: this.number() }
      default:
        return this.phaseMessage(name)
    }
  }

  /** Generates a phase message, which is usually a valid vote. */
  phaseMessage(name: string): PhaseMessage {
    const { random } = this
    const wild = random.chance(200)
    const phase = random.pick(METHODS.filter(({ call }) => call === "phase"))
    const keyed: PhaseSpec = typeof phase.handler === "function" ? {} : phase.handler
    const lane = keyed.lane ?? random.pick(this.sessions)
    const near = lane === "views" ? 1 : (this.own.get(lane) ?? 1) + random.below(3)
    const [index, round] = wild ? [this.index(), random.pick([1, 2 ** 52 - 1])] : [near, this.round]
    const decides = phase.name === "slot" && random.chance(400) && { text: "apply" }
    return {
      kind: "phase",
      sequence: random.chance(200) ? this.index() : ++this.positions,
      lane: wild ? name : lane,
      index,
      method: wild ? this.method(() => true) : getMethodId(phase.fullName),
      round: keyed.lane === undefined ? 0 : round,
      ackedBelow: random.chance(800) ? 1 : this.number(),
      body: this.body(wild ? {} : { slot: index, round, value: { of: 1 }, ...decides }),
      ...random.pick<object>([{}, {}, {}, { author: random.pick([1, 2, 3, 9]) }]),
      ...random.pick<object>([{}, { signature: new Uint8Array(64) }]),
      ...(random.chance(50) && { forged: true as const })
    }
  }

  status(): EpochStatus {
    const { random } = this
    const state = random.chance(50) ? random.pick(["closing", "over"] as const) : "active"
    return { kind: "epoch", state, chain: latin1Bytes(random.pick(["", "next"])) }
  }

  turn(): void {
    const { random } = this
    const atMs = (this.atMs += random.below(40))
    const peer = random.chance(100) ? random.pick([1, 9]) : 2 + random.below(3)
    const route = 1 + random.below(3)
    const name = random.pick(this.sessions)
    switch (random.below(16)) {
      case 0:
        return this.step({ kind: "peerUp", atMs, peer, storeId: random.chance(100) ? "x" : "s" })
      case 1:
        return this.step({ kind: "peerDown", atMs, peer })
      case 2:
        this.step(random.chance(5) ? { kind: "epoch", atMs, status: this.status() } : TURN(atMs))
        return this.step({ kind: "tick", atMs })
      case 3:
        return this.step({ kind: "turnEnd", atMs })
      case 4:
        return this.step({ kind: "cancel", atMs, route, session: name, index: this.index() })
      case 5:
        return this.step({
          kind: "oneWay",
          atMs,
          route,
          message: {
            kind: "oneWay",
            method: this.method((call) => call === "unicast"),
            body: this.body()
          }
        })
      case 6: {
        const result = random.pick<any>([[], { failure: "f" }, undefined, null, 1, "x", [null]])
        const token = this.tokens.splice(random.below(this.tokens.length + 1), 1)[0] ?? 99
        return this.step({ kind: "effectResult", atMs, token, result })
      }
      case 7:
      case 8:
      case 9:
      case 10:
        return this.step({
          kind: "request",
          atMs,
          route,
          request: {
            kind: "request",
            session: name,
            index: this.index(),
            ackedBelow: random.chance(700) ? 1 : this.number(),
            method: this.method((call) => call !== "phase" && call !== "unicast"),
            deadlineMs: this.random.pick([0, 1, 2 ** 32 - 1]),
            body: this.body()
          }
        })
      default:
        return this.step({ kind: "message", atMs, from: peer, message: this.peerMessage() })
    }
  }
}

/** The tables that random inputs try to fill, with their size limits. */
const BOUNDS = computeMemoryBounds(LIMITS_TINY, {
  members: 4,
  rows: 8,
  laneInstances: 3,
  applications: 1
})

/** Runs one seed and describes the first violated guarantee, if any. */
const findViolation = (seed: number, turns: number): string | undefined => {
  const fuzz = new Fuzz(seed)
  for (let turn = 0; turn < turns; turn++) {
    try {
      fuzz.turn()
      if (turn % 20 === 19) fuzz.check()
      if (turn % 250 === 249) fuzz.boot()
    } catch (thrown) {
      return `seed ${seed} turn ${turn}: ${(thrown as Error).stack}`
    }
    const size: Counts = fuzz.engine.status.size()
    for (const { table, count } of BOUNDS) {
      if (table !== undefined && !(size[table]! <= count))
        return `seed ${seed} turn ${turn}: ${size[table]} ${table}`
    }
  }
  return undefined
}

describe("an engine under random input", () => {
  it("P8, P15: never throws, equivocates or exceeds its bounds, even across restarts", () => {
    for (let seed = 1; seed <= 15; seed++) expect(findViolation(seed, 1_000)).toBeUndefined()
  })
})

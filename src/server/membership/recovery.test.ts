import fc from "fast-check"
import { expect, it } from "vitest"
import { concatAll, encodeAscii, NO_BYTES } from "../../base/bytes.ts"
import { runToEnd } from "../../base/runToEnd.ts"
import {
  decodeState,
  decodeSteps,
  EncodedValue,
  encodePieces,
  encodeState
} from "../../state/stateCodec.ts"
import { PACKED_SIZE_MIN, Table } from "../../state/Table.ts"
import { isStopSignSession, makeStopSignSession } from "../../wire/messages/laneKey.ts"
import { getMethodId } from "../../wire/messages/message.ts"
import { ReplyCache } from "../engine/replication/replyCache.ts"
import type { Batch } from "../engine/types/batch.ts"
import type { WalEntry, WalRecord } from "../engine/types/walRecord.ts"
import { buildRecoveryWal, buildRestoreWal, peekSnapshot } from "./recovery.ts"

/** A model state machine that replays WAL entries. Its state is the list of executed commands. */
class Application {
  epoch = 1
  applied = 0
  commands: Array<string> = []
  readonly decided = new Map<number, Batch>()
  private readonly lane: string
  private ran = new ReplyCache()
  private parts: Array<Uint8Array> = []

  constructor(lane: string) {
    this.lane = lane
  }
  get at() {
    return { protocol: getMethodId(this.lane), lane: this.lane }
  }
  get isOver(): boolean {
    return this.ran.getStopSign(this.epoch) !== undefined
  }
  /** Returns the WAL entries that install a snapshot, either whole or in parts. */
  saved(isInParts: boolean, extraCommands: ReadonlyArray<string> = []): ReadonlyArray<WalEntry> {
    const pieces = encodePieces([
      0,
      new EncodedValue(this.ran.data),
      [...this.commands, ...extraCommands]
    ])
    const index = this.applied + extraCommands.length
    const installed = { kind: "installed", ...this.at, index } as const
    if (!isInParts) return [{ ...installed, body: concatAll(pieces) }]
    const parts = pieces.map((body, partNumber) => {
      return { kind: "part", protocol: this.at.protocol, partNumber, body } as const
    })
    // The extra first part is the remnant of an earlier sequence that a crash interrupted.
    return [parts[0]!, ...parts, { ...installed, body: NO_BYTES }]
  }
  take(entry: WalEntry): void {
    if (!("protocol" in entry) || entry.protocol !== this.at.protocol) return
    if (entry.kind === "part") this.parts = [...this.parts.slice(0, entry.partNumber), entry.body]
    if (entry.kind === "installed") {
      const bytes = entry.body.length > 0 ? entry.body : concatAll(this.parts.splice(0))
      const [, ran, commands] = decodeState(bytes) as [number, object, Array<string>]
      Object.assign(this, { applied: entry.index, replyCache: new ReplyCache(ran), commands })
    }
    if (entry.kind === "decided" && !this.decided.has(entry.index))
      this.decided.set(entry.index, entry.items)
    for (const index of this.decided.keys()) if (index <= this.applied) this.decided.delete(index)
    this.run()
  }
  private run(): void {
    for (let next = this.decided.get(this.applied + 1); next !== undefined && !this.isOver; ) {
      this.decided.delete(++this.applied)
      for (const { command, call } of next) {
        if (this.isOver) break
        if (call !== undefined && isStopSignSession(call.session)) this.ran.add(call, undefined)
        else this.commands.push(String.fromCharCode(...command))
      }
      next = this.decided.get(this.applied + 1)
    }
  }
}

/** A model of a group member that runs two state machines. */
class Member {
  readonly applications = ["a", "b"].map((lane) => new Application(lane))
  logs: Array<{ readonly number: number; records: Array<WalRecord> }> = [{ number: 1, records: [] }]
  private names = 0

  private get log() {
    return this.logs.at(-1)!
  }
  private write(...entries: ReadonlyArray<WalEntry>): void {
    this.log.records.push({ entries })
    for (const entry of entries) for (const one of this.applications) one.take(entry)
  }
  private item = () => ({ command: encodeAscii(`${++this.names}`) })

  /** Decides a slot. `ahead` skips slots, because decisions can arrive out of order. */
  decide(which: number, ahead: number): void {
    const { at, applied, decided } = this.applications[which]!
    const index = applied + 1 + ahead
    if (!decided.has(index)) this.write({ kind: "decided", ...at, index, items: [this.item()] })
  }
  /** Decides a batch that contains the stop sign. Commands after the stop sign are not executed. */
  end(which: number): void {
    const { at, applied, decided, isOver } = this.applications[which]!
    const { number } = this.log
    const call = {
      session: makeStopSignSession(encodeAscii(`${number}`)),
      index: number,
      method: ""
    }
    const items = [this.item(), { command: NO_BYTES, call }, this.item()]
    if (!isOver && !decided.has(applied + 1))
      this.write({ kind: "decided", ...at, index: applied + 1, items })
  }
  /** Installs a newer snapshot, as a lagging member does after a state transfer. */
  fetch(which: number, isInParts: boolean): void {
    const one = this.applications[which]!
    if (!one.isOver) this.write(...one.saved(isInParts, [`${++this.names}`, `${++this.names}`]))
  }
  checkpoint(isInParts: boolean): void {
    const entries = this.applications.flatMap((one): ReadonlyArray<WalEntry> => {
      const decided = [...one.decided].map(([index, items]) => {
        return { kind: "decided", ...one.at, index, items } as const
      })
      return [...one.saved(isInParts), ...decided]
    })
    const begins = { kind: "checkpoint", firstSent: 1, lastSent: 0 } as const
    this.log.records = [{ entries: [begins, ACTIVE, ...entries] }]
  }
  /** Ends the current epoch and starts the next epoch from its final states. */
  goOn(): void {
    for (const which of this.applications.keys()) {
      while (!this.applications[which]!.isOver) {
        this.end(which)
        this.decide(which, 0)
      }
    }
    this.begin(this.log.number + 1)
    this.write(ACTIVE)
  }
  private begin(number: number): void {
    this.logs.push({ number, records: [] })
    for (const one of this.applications) {
      one.epoch = number
      one.decided.clear()
    }
  }

  /** Recovers from the loss of all other members, and checks that no command is lost. */
  recover(): void {
    if (this.applications.some(({ isOver }) => isOver)) this.goOn()
    const number = this.log.number + 2
    const records: Array<WalRecord> = []
    // The WALs include an epoch that was announced but never started.
    const logs = [...this.logs, { number: number - 1, records: [] }].map((log) => ({
      number: log.number,
      replay: (each: (record: WalRecord) => void) => log.records.forEach(each)
    }))
    buildRecoveryWal(logs, (record) => records.push(record))
    const recovered = this.applications.map(({ at }) => new Application(at.lane))
    for (const one of recovered) one.epoch = number
    for (const entry of records.flatMap(({ entries }) => entries)) {
      for (const one of recovered) {
        if (entry.kind === "lowWatermark" && entry.lane === one.at.lane)
          expect(entry.index).toBe(one.applied + 1)
        one.take(entry)
      }
    }
    expect(recovered.map(({ commands }) => commands)).toEqual(
      this.applications.map(({ commands }) => commands)
    )
    records.push({ entries: [ACTIVE] })
    this.logs = [{ number, records }]
    for (const one of this.applications) one.epoch = number
  }
}
const ACTIVE = { kind: "epoch", state: "active", next: NO_BYTES } as const

it("buildRecoveryWal drops the epochs that build on the missing end of a salvaged log", () => {
  const member = new Member()
  member.decide(0, 0)
  member.decide(0, 0)
  member.goOn()
  member.decide(0, 0)
  const [first, second] = member.logs
  const salvaged = first!.records.slice(0, 1)
  const records: Array<WalRecord> = []
  buildRecoveryWal(
    [
      { number: 1, replay: (each) => salvaged.forEach(each), isSalvaged: true },
      { number: 2, replay: (each) => second!.records.forEach(each) }
    ],
    (record) => records.push(record)
  )
  expect(records).toEqual(salvaged)
})

/** Returns the entries of the WAL that `buildRecoveryWal` builds from the given logs. */
const recoverEntries = (logs: Member["logs"]): Array<WalEntry> => {
  const entries: Array<WalEntry> = []
  buildRecoveryWal(
    logs.map(({ number, records }) => ({ number, replay: (each) => records.forEach(each) })),
    (record) => entries.push(...record.entries)
  )
  return entries
}

it("buildRecoveryWal raises the low watermark above an earlier epoch's last index", () => {
  const member = new Member()
  member.decide(0, 0)
  member.goOn()
  expect(recoverEntries(member.logs).filter(({ kind }) => kind === "lowWatermark")).toEqual([
    { kind: "lowWatermark", lane: "a", index: 3 },
    { kind: "lowWatermark", lane: "b", index: 2 }
  ])
})

it("buildRecoveryWal keeps undecided state if the next epoch has not begun", () => {
  const accepted = { kind: "stored", protocol: 1, body: Uint8Array.of(7) } as const
  const connected = { kind: "member", node: 2, storeId: "store 2", finished: 0 } as const
  const logs = [accepted, connected].map((entry, at) => ({
    number: at + 1,
    records: [{ entries: [entry] }]
  }))
  expect(recoverEntries(logs)).toEqual([accepted])
})

it("buildRecoveryWal preserves every executed command across any sequence of epochs", () => {
  const [which, isInParts] = [fc.nat(1), fc.boolean()]
  const step = fc.oneof(
    { weight: 5, arbitrary: fc.tuple(fc.constant("decide" as const), which, fc.nat(2)) },
    fc.tuple(fc.constant("end" as const), which),
    fc.tuple(fc.constant("fetch" as const), which, isInParts),
    fc.tuple(fc.constant("checkpoint" as const), isInParts),
    fc.tuple(fc.constant("goOn" as const)),
    fc.tuple(fc.constant("recover" as const))
  )
  fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: "max" }), (steps) => {
      const member = new Member()
      for (const [name, ...args] of steps) (member[name] as (...args: any) => void)(...args)
      member.recover()
    }),
    { numRuns: 300 }
  )
})

it.each([1, 7, 4_096, 2 ** 30])(
  "restores a snapshot that arrives in chunks of %i bytes",
  (size) => {
    const [cache, table] = [new ReplyCache(), new Table<number>()]
    cache.add({ session: makeStopSignSession(NO_BYTES), index: 3, method: "" }, undefined, false)
    for (let i = 0; i < PACKED_SIZE_MIN; i++) table.set(`${i}`, i)
    const bytes = encodeState([0, cache.data, { table }])
    const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, i) =>
      bytes.subarray(i * size, (i + 1) * size)
    )
    const { replyCache, taken } = peekSnapshot(chunks.values())
    expect(replyCache.lastEndedEpoch).toBe(3)
    expect(taken.length).toBeLessThanOrEqual(Math.ceil(512 / size))
    const records = [...buildRestoreWal({ service: "a", lane: "a", index: 1 }, chunks)]
    const parts = records.flatMap(({ entries: [entry] }) =>
      entry!.kind === "part" ? entry!.body : []
    )
    expect(Buffer.compare(encodeState(runToEnd(decodeSteps(parts))), bytes)).toBe(0)
  }
)

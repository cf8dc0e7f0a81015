import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { arbEntry, arbEnvelope, mutate } from "../../../test/support/models/messages.ts"
import { scaleSeeds } from "../../../test/support/seeds.ts"
import { bytesEqual, concatBytes, NO_BYTES } from "../../base/bytes.ts"
import { Prng } from "../../base/prng.ts"
import { encodeMessage } from "../../wire/envelope.ts"
import { decodeLane, SESSION_BYTES } from "../../wire/messages/laneKey.ts"
import type { PhaseMessage } from "../../wire/messages/message.ts"
import type { Batch } from "../engine/types/batch.ts"
import type { Snapshot } from "../engine/types/snapshot.ts"
import type { WalEntry, WalRecord } from "../engine/types/walRecord.ts"
import { RecentBodies } from "./recentBodies.ts"
import {
  decodeRecord,
  encodeParts,
  encodeRecord,
  findEntries,
  RECORD_VERSION
} from "./recordCodec.ts"

const record = fc.record({ entries: fc.array(arbEntry, { maxLength: 5 }) })
const { trace: _, ...message }: PhaseMessage = (
  await fc.sample(arbEnvelope, { seed: 5, numRuns: 1 })
)[0]!
const getBody = (e: WalEntry): Uint8Array =>
  e.kind === "decided"
    ? (e.items[0]?.command ?? NO_BYTES)
    : e.kind === "epoch"
      ? e.chain
      : "body" in e
        ? e.body
        : NO_BYTES
const withoutWire = ({ entries }: WalRecord): WalRecord => ({
  entries: entries.map((e) => {
    if (e.kind !== "phase") return e
    const { wire: _, ...plain } = e
    return plain
  })
})

describe("WAL record codec", () => {
  it("round-trips the entries of a record in order", async () => {
    await fc.assert(
      fc.property(record, (r) => {
        expect(decodeRecord(encodeRecord(r))).toEqual(withoutWire(r))
      }),
      { numRuns: 400 }
    )
  })

  it("preserves the recipients of a phase message: all, some or none", () => {
    for (const to of [undefined, [], [1], [3, 65_535]]) {
      const sent: PhaseMessage = to === undefined ? { ...message } : { ...message, to }
      const read = decodeRecord(encodeRecord({ entries: [sent] }))!.entries[0] as PhaseMessage
      expect(read.to).toEqual(to)
      expect("to" in read).toBe(to !== undefined)
    }
  })

  it("stores a phase message in its wire encoding and caches that encoding", () => {
    const sent: PhaseMessage = { ...message }
    const bytes = encodeRecord({ entries: [sent] })
    expect(sent.wire).toBeDefined()
    expect(Buffer.from(bytes).indexOf(encodeMessage(sent))).toBeGreaterThan(0)
  })

  it("omits the trace context", () => {
    const trace = new Uint8Array(25).fill(7)
    const bytes = encodeRecord({ entries: [{ ...message, trace }] })
    expect(bytes).toEqual(encodeRecord({ entries: [message] }))
  })

  it("decodes into copies that do not alias the segment buffer", async () => {
    await fc.assert(
      fc.property(record, (r) => {
        const bytes = encodeRecord(r)
        const read = decodeRecord(bytes)!
        bytes.fill(0xff)
        expect(read).toEqual(withoutWire(r))
        for (const e of read.entries) {
          if (getBody(e).length > 0) expect(getBody(e).buffer).not.toBe(bytes.buffer)
        }
      }),
      { numRuns: 50 }
    )
  })

  it.each([0, RECORD_VERSION + 1])("rejects a record with unknown version %i", (version) => {
    const bytes = encodeRecord({ entries: [message] })
    expect(bytes[0]).toBe(1)
    bytes[0] = version
    expect(decodeRecord(bytes)).toBeUndefined()
  })

  it("rejects a command whose call presence flag is invalid", () => {
    const encodeCommand = (item: Batch[number]): Uint8Array =>
      encodeRecord({
        entries: [{ kind: "decided", protocol: 1, lane: "a", index: 1, items: [item] }]
      })
    const call = { session: decodeLane(new Uint8Array(SESSION_BYTES)), index: 3, method: "put" }
    const bytes = encodeCommand({ command: NO_BYTES, call })
    // The flag is the last byte of a command that has no call.
    const flagAt = encodeCommand({ command: NO_BYTES }).length - 1
    expect(decodeRecord(bytes.with(flagAt, 1))).toBeDefined()
    expect(decodeRecord(bytes.with(flagAt, 2))).toBeUndefined()
  })

  it("refuses to encode a lane key that is too long to decode", () => {
    const lane = "a".repeat(SESSION_BYTES + 1)
    expect(() => encodeRecord({ entries: [{ kind: "lowWatermark", lane, index: 1 }] })).toThrow(
      "lane key must be"
    )
  })

  it("rejects a record that is truncated in the middle of an entry", async () => {
    const entries: ReadonlyArray<WalEntry> = await fc.sample(arbEntry, { seed: 6, numRuns: 12 })
    const whole = new Set(
      entries.map((_, i) => encodeRecord({ entries: entries.slice(0, i) }).length)
    )
    const bytes = encodeRecord({ entries }).subarray(0, 3000)
    for (let length = 0; length < bytes.length; length++) {
      const read = decodeRecord(bytes.subarray(0, length))
      expect(read !== undefined, `cut at ${length}`).toBe(whole.has(length))
    }
  })
})

describe("encodeParts", () => {
  it("starts a new record once the current record has reached partBytes", () => {
    const entry: WalEntry = { kind: "stored", protocol: 1, body: new Uint8Array(10) }
    const record = encodeRecord({ entries: [entry] })
    expect([...encodeParts({ entries: [entry, entry] }, record.length)]).toEqual([record, record])
  })

  it("stores a small snapshot in one entry, and splits a large snapshot into parts", () => {
    const pieces = [Uint8Array.of(1, 2), Uint8Array.of(3, 4), Uint8Array.of(5)]
    const snapshot = { encode: () => pieces.values() } as unknown as Snapshot
    const installed = { kind: "installed", protocol: 1, lane: "a", index: 1 } as const
    const roundTrip = (partBytes: number) =>
      [
        ...encodeParts({ entries: [{ ...installed, body: NO_BYTES, snapshot }] }, partBytes)
      ].flatMap((record) => decodeRecord(record)!.entries)
    expect(roundTrip(6)).toEqual([{ ...installed, body: Uint8Array.of(1, 2, 3, 4, 5) }])
    expect(roundTrip(4)).toEqual([
      ...pieces.map((body, partNumber) => ({ kind: "part", protocol: 1, partNumber, body })),
      { ...installed, body: NO_BYTES }
    ])
  })

  it("puts all effects of a step in the last record, so that a crash keeps all or none", () => {
    const pieces = [Uint8Array.of(1, 2), Uint8Array.of(3, 4)]
    const snapshot = { encode: () => pieces.values() } as unknown as Snapshot
    const stored: WalEntry = { kind: "stored", protocol: 1, body: new Uint8Array(10) }
    const position = { protocol: 1, lane: "a", index: 1 }
    const installed: WalEntry = { kind: "installed", ...position, body: NO_BYTES, snapshot }
    const records = [
      ...encodeParts({ entries: [stored, installed, stored, { ...installed }] }, 2, true)
    ]
    expect(records.map((it) => decodeRecord(it)!.entries.map(({ kind }) => kind))).toEqual([
      ["part"],
      ["part", "stored", "installed", "stored", "part", "part", "installed"]
    ])
  })
})

describe("references to earlier bodies", () => {
  const prng = new Prng(7)
  const random = (length: number) => Uint8Array.from({ length }, () => prng.below(256))
  const body = random(3000)
  const call = { session: decodeLane(new Uint8Array(SESSION_BYTES)), index: 3, method: "put" }
  const stored: WalEntry = { kind: "stored", protocol: 1, body }
  const decided = (...commands: ReadonlyArray<Uint8Array>): WalEntry => {
    const items = commands.map((command) => ({ command, call }))
    return { kind: "decided", protocol: 1, lane: "slots", index: 9, items }
  }
  const batch = decided(body.subarray(10, 1500), body.subarray(1500, 2990))
  /** Encodes each entry as its own record, and then decodes all the records. */
  const roundTrip = (entries: ReadonlyArray<WalEntry>, written = new RecentBodies()) => {
    const records = entries.map((entry) => encodeRecord({ entries: [entry] }, written))
    const read = new RecentBodies()
    return { records, entries: records.flatMap((one) => decodeRecord(one, read)?.entries) }
  }

  it("encodes commands as back-references to an earlier record and resolves them on decode", () => {
    const { records, entries } = roundTrip([stored, batch])
    expect(entries).toEqual([stored, batch])
    expect(records[1]!.length).toBeLessThan(120)
    expect(decodeRecord(records[1]!), "without that record").toBeUndefined()
  })

  it.each([
    ["32 bodies", 3_000, 31],
    ["16 MiB", 2 ** 20, 15]
  ])("refers only to the last %s", (_, length, fitting) => {
    const between = (count: number): Array<WalEntry> =>
      Array.from({ length: count }, (_, i) => ({ ...stored, body: new Uint8Array(length).fill(i) }))
    for (const count of [fitting, fitting + 1]) {
      const { records, entries } = roundTrip([stored, ...between(count), batch])
      expect(entries.at(-1)).toEqual(batch)
      expect(records.at(-1)!.length < 120).toBe(count === fitting)
    }
  })

  it("logs values once although they are encoded anew for each entry", () => {
    const values = [random(20_000), random(100), random(600), random(20_000)]
    const wrap = (...parts: ReadonlyArray<Uint8Array>) =>
      concatBytes(random(9), ...parts, random(40))
    const requests = values.map((value) => wrap(value, random(400)))
    const [sent] = withoutWire({ entries: [{ ...message, body: wrap(...requests) }] }).entries
    const commands = values.map((value) => wrap(value))
    const written = [sent!, { ...stored, body: wrap(...requests) }, decided(...commands)]
    const { records, entries } = roundTrip(written)
    expect(entries.slice(1)).toEqual(written.slice(1))
    expect(records.map(({ length }) => length > 1_000)).toEqual([true, false, false])
  })

  it("round-trips any sequence of overlapping bodies, even when the writer forgets", () => {
    const pool = concatBytes(random(4_000), new Uint8Array(3_000), random(4_000))
    const draw = (): Uint8Array => {
      const start = prng.below(pool.length)
      const view = pool.subarray(start, start + prng.below(6_000))
      return prng.chance(300) ? view : concatBytes(random(prng.below(200)), view, random(3))
    }
    const [writer, reader] = [new RecentBodies(), new RecentBodies()]
    for (let i = 0; i < scaleSeeds(1_000); i++) {
      const sent = withoutWire({ entries: [{ ...message, body: draw() }] }).entries[0]!
      const entry = prng.pick([sent, { ...stored, body: draw() }, decided(draw(), draw())])
      const isCheckpoint = prng.chance(20)
      if (isCheckpoint) writer.clear()
      const record = encodeRecord({ entries: [entry] }, isCheckpoint ? undefined : writer)
      const literal = encodeRecord(decodeRecord(record, reader)!)
      expect(bytesEqual(literal, encodeRecord({ entries: [entry] }))).toBe(true)
    }
  })

  it("omits a call's session and method only if the previous command has both", () => {
    const [other, renamed] = [{ session: decodeLane(random(SESSION_BYTES)) }, { method: "get" }]
    const withCalls = (...changes: ReadonlyArray<object | undefined>): WalEntry => {
      const items = changes.map((change, i) => ({
        command: NO_BYTES,
        ...(change && { call: { ...call, index: i + 1, ...change } })
      }))
      return { kind: "decided", protocol: 1, lane: "slots", index: 9, items }
    }
    const written = [
      withCalls({}),
      withCalls({}, {}),
      withCalls({}, other, other, {}, { ...other, ...renamed }, other, undefined, other)
    ]
    const { records, entries } = roundTrip(written)
    expect(entries).toEqual(written)
    expect(records[1]!.length - records[0]!.length).toBeLessThan(SESSION_BYTES)
  })

  it("forgets a payload once it is decided, and still references the others", () => {
    const next = { ...stored, body: random(3000) }
    const written = [stored, next, decided(next.body), batch, batch, decided(NO_BYTES)]
    const { records, entries } = roundTrip(written)
    expect(entries).toEqual(written)
    expect(records.slice(2, 5).map(({ length }) => length < 120)).toEqual([true, true, false])
  })

  it("round-trips a batch whose commands are not all within one earlier record", () => {
    const mixed = decided(body.subarray(0, 1100), new Uint8Array(9))
    const other = decided(body.slice())
    expect(roundTrip([stored, mixed, other]).entries).toEqual([stored, mixed, other])
  })

  it("encodes a stored value as a reference to a sent message that has most of its bytes", () => {
    const [sent] = withoutWire({ entries: [{ ...message, body: body.slice(4) }] }).entries
    const other = { ...stored, body: random(3000) }
    const { records, entries } = roundTrip([sent!, stored, batch, other])
    expect(entries.slice(1)).toEqual([stored, batch, other])
    expect(records.map(({ length }) => length > 2000)).toEqual([true, false, false, true])
    expect(decodeRecord(records[1]!), "without that message").toBeUndefined()
  })

  it("lists a record's decisions without the earlier records that it references", () => {
    const recent = new RecentBodies()
    encodeRecord(withoutWire({ entries: [{ ...message, body: body.slice(4) }] }), recent)
    const record = encodeRecord(
      { entries: [withoutWire({ entries: [{ ...message, body }] }).entries[0]!, stored, batch] },
      recent
    )
    expect(decodeRecord(record)).toBeUndefined()
    expect(findEntries(record, "decided")).toMatchObject([{ lane: "slots", index: 9 }])
  })

  it("does not reference records from before a checkpoint", () => {
    const written = new RecentBodies()
    roundTrip([stored], written)
    written.clear()
    expect(roundTrip([batch], written).entries).toEqual([batch])
  })
})

describe("WAL record codec fuzzing", () => {
  it("never throws on a mutated record, and round-trips every record that it accepts", async () => {
    const prng = new Prng(13)
    const valid = (await fc.sample(record, { seed: 13, numRuns: 300 })).map((it) =>
      encodeRecord(it)
    )
    const small = valid.filter((bytes) => bytes.length < 1000)
    let accepted = 0
    for (let i = 0; i < scaleSeeds(60_000); i++) {
      const read = decodeRecord(mutate(prng, prng.pick(small)))
      if (read === undefined) continue
      accepted++
      if (i % 8 === 0) expect(decodeRecord(encodeRecord(read))).toEqual(withoutWire(read))
    }
    expect(accepted).toBeGreaterThan(scaleSeeds(5_000))
    expect(accepted).toBeLessThan(55_000)
  })
})

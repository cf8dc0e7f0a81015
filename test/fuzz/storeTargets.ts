/** Fuzzes the decoders for stored data: WAL records and segments, state, group files and keys. */
import * as fc from "fast-check"
import type { Prng } from "../../src/base/prng.ts"
import { GroupConfigError, parseGroup } from "../../src/group/Group.ts"
import { generateKey, parseSigner } from "../../src/platform-node/keys/nodeKeys.ts"
import { decodeSegmentHeader } from "../../src/server/wal/format.ts"
import { decodeRecord, encodeRecord } from "../../src/server/wal/recordCodec.ts"
import { Wal } from "../../src/server/wal/wal.ts"
import { decodeState, encodeState, NotSerializableError } from "../../src/state/stateCodec.ts"
import { arbEntry } from "../support/models/messages.ts"
import { type Files, getReplayed, SteppedDisk, tryOpenWal } from "../support/storage/wal.ts"
import type { Target } from "./fuzz.ts"
import { roundTrip } from "./roundTrip.ts"

const decodeText = (bytes: Uint8Array): string => Buffer.from(bytes).toString("utf8")
const encodeText = (text: string): Uint8Array => new Uint8Array(Buffer.from(text))

const record: Target = {
  name: "record",
  cost: 2,
  corpus: async (seed) =>
    (
      await fc.sample(fc.array(arbEntry, { minLength: 1, maxLength: 4 }), { seed, numRuns: 300 })
    ).map((entries) => encodeRecord({ entries })),
  run: (bytes) => roundTrip(bytes, decodeRecord, encodeRecord)
}

/** Concatenates files, each with a two-byte length prefix. */
const pack = (files: Files): Uint8Array => {
  const parts = [...files.values()].flatMap((it) => [it.length >> 8, it.length & 0xff, ...it])
  return Uint8Array.from(parts)
}
/** Bounds the time per input. The valid WALs in the corpus have fewer segment files. */
const FILES_MAX = 30
const unpack = (bytes: Uint8Array): Files => {
  const files = new Map<string, Uint8Array>()
  for (let at = 0; at + 2 <= bytes.length && files.size < FILES_MAX;) {
    const end = at + 2 + (bytes[at]! << 8) + bytes[at + 1]!
    const name = `wal-${String(files.size + 1).padStart(10, "0")}`
    files.set(name, bytes.slice(at + 2, end))
    at = end
  }
  return files
}

const stores = async (seed: number): Promise<ReadonlyArray<Uint8Array>> =>
  (await fc.sample(fc.array(arbEntry, { maxLength: 12 }), { seed, numRuns: 40 })).flatMap(
    (entries) => {
      const disk = new SteppedDisk()
      const log = tryOpenWal(disk, { init: true, segment: 1_500 })
      if (!(log instanceof Wal)) throw new Error(log.reason)
      log.listen({ onDurable: () => {}, onFailure: () => {} })
      for (const it of entries) {
        log.append(encodeRecord({ entries: [it] }))
        disk.settle()
      }
      const packed = pack(disk.snapshot())
      return packed.length < 8_000 ? [packed] : []
    }
  )

const store: Target = {
  name: "store",
  cost: 30,
  corpus: stores,
  run: (bytes) => {
    const files = unpack(bytes)
    for (const it of files.values()) decodeSegmentHeader(it)
    const log = tryOpenWal(new SteppedDisk(files))
    if (!(log instanceof Wal)) {
      if (log.reason === "" || log.hint === "") throw new Error("refused without a reason")
      return false
    }
    for (const record of getReplayed(log)) decodeRecord(Uint8Array.from(record))
    return true
  }
}

const units = fc.string({ unit: "binary", maxLength: 12 })
const scalar = fc.oneof(
  fc.constantFrom<unknown>(undefined, null, true, -0, Number.NaN, Infinity, 2 ** 53, -(2 ** 53)),
  fc.integer(),
  fc.double(),
  fc.bigInt(),
  units,
  fc.uint8Array({ maxLength: 20 }),
  fc.constantFrom("__proto__", "constructor", "", "7", "\ud800")
)
const { plain } = fc.letrec<{ plain: unknown }>((tie) => ({
  plain: fc.oneof(
    { maxDepth: 4 },
    scalar,
    fc.array(tie("plain"), { maxLength: 6 }),
    fc.array(fc.tuple(scalar, tie("plain")), { maxLength: 5 }).map((it) => new Map(it)),
    fc.array(scalar, { maxLength: 5 }).map((it) => new Set(it)),
    fc.array(fc.tuple(units, tie("plain")), { maxLength: 5 }).map((it) => Object.fromEntries(it))
  )
}))

const stateTarget: Target = {
  name: "plain",
  cost: 3,
  corpus: async (seed) => (await fc.sample(plain, { seed, numRuns: 300 })).map(encodeState),
  run: (bytes) => {
    const decode = (it: Uint8Array) => {
      try {
        return { value: decodeState(it) }
      } catch (thrown) {
        if (thrown instanceof NotSerializableError) return undefined
        throw thrown
      }
    }
    return roundTrip(bytes, decode, ({ value }) => encodeState(value))
  }
}

const GROUPS: ReadonlyArray<object> = [
  { size: 4, faults: "byzantine", durable: false },
  { size: 3, faults: "crash", durable: true, f: 1 },
  { size: 1, faults: "crash", durable: false, f: 0 },
  { size: 7, faults: "byzantine", durable: true, f: 1, keys: true }
].map(({ size, keys = false, ...rest }) => ({
  group: `demo-${size}`,
  ...rest,
  nodes: Array.from({ length: size }, (_, i) => ({
    id: i + 1,
    address: i % 2 === 0 ? `127.0.0.1:${7001 + i}` : `[::1]:${7001 + i}`,
    ...(keys && { key: generateKey().publicKey })
  }))
}))

const EDGE_VALUES: ReadonlyArray<unknown> = [
  null,
  true,
  0,
  -1,
  1.5,
  1e300,
  2 ** 53,
  65_535,
  65_536,
  "",
  "0",
  "127.0.0.1:1",
  "[::1]:0",
  [],
  {},
  [[]],
  { id: 1 },
  "\n",
  "é".repeat(70),
  "crash",
  "byzantine",
  "0".repeat(64)
]

const PROPERTY = { configurable: true, enumerable: true, writable: true }

/** Replaces, adds, removes or duplicates one or two values in a group file, at any depth. */
const mutateJson = (random: Prng, bytes: Uint8Array): Uint8Array => {
  let root: unknown
  try {
    root = JSON.parse(decodeText(bytes))
  } catch {
    return bytes
  }
  const places: Array<{ readonly holder: Record<string, unknown>; readonly key: string }> = []
  const visit = (holder: unknown): void => {
    if (typeof holder !== "object" || holder === null) return
    for (const key of Object.keys(holder)) {
      places.push({ holder: holder as Record<string, unknown>, key })
      visit((holder as Record<string, unknown>)[key])
    }
  }
  visit(root)
  if (places.length === 0) return bytes
  for (let left = 1 + random.below(2); left > 0; left--) {
    const { holder, key } = random.pick(places)
    const other = random.pick(places)
    const put = (at: string, value: unknown): unknown =>
      // An assignment would fail for the key `__proto__`.
      Object.defineProperty(holder, at, { ...PROPERTY, value })
    const changes = [
      () => (holder[key] = random.pick(EDGE_VALUES)),
      () => (holder[key] = structuredClone(other.holder[other.key])),
      () => put(random.pick(["f", "key", "id", "__proto__", "x"]), random.pick(EDGE_VALUES)),
      () => delete holder[key],
      () => Array.isArray(holder) && holder.push(structuredClone(holder[Number(key)]))
    ]
    random.pick(changes)()
  }
  return encodeText(JSON.stringify(root))
}

const groupFile: Target = {
  name: "group",
  cost: 4,
  corpus: () => GROUPS.map((it) => encodeText(JSON.stringify(it))),
  mutate: mutateJson,
  run: (bytes) => {
    let value: unknown
    try {
      value = JSON.parse(decodeText(bytes))
    } catch {
      return false
    }
    const group = parseGroup(value, "g.json")
    if (group instanceof GroupConfigError) {
      if (/\n/.test(group.message)) throw new Error("the refusal has more than one line")
      return false
    }
    const { system, addresses, digest } = group
    if (digest.length !== 32 || system.members.some((node) => !addresses.has(node))) {
      throw new Error("a member has no address")
    }
    return true
  }
}

const key: Target = {
  name: "key",
  cost: 60,
  corpus: () => [encodeText(generateKey().privateKey), encodeText(generateKey().privateKey)],
  run: (bytes) => {
    const signer = parseSigner(decodeText(bytes))
    return signer !== undefined && signer.publicKey.length === 32
  }
}

export const STORAGE_TARGETS: ReadonlyArray<Target> = [record, store, stateTarget, groupFile, key]

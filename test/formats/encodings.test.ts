/** The encodings of log records, messages and metadata files. See frozen.ts. */
import { execFileSync } from "node:child_process"
import type { SchemaAST } from "effect"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { toHex } from "../../src/base/bytes.ts"
import { GroupFile } from "../../src/group/groupSchema.ts"
import { BACKUP_VERSION, BackupHeader } from "../../src/platform-node/Backup.ts"
import { IdentityFile } from "../../src/platform-node/cluster/identity.ts"
import { EpochsFile } from "../../src/runtime/host/epochStore.ts"
import type { WalEntry } from "../../src/server/engine/types/walRecord.ts"
import { METADATA_VERSION } from "../../src/server/wal/metadataFile.ts"
import {
  decodeRecord,
  ENTRIES,
  encodeRecord,
  RECORD_VERSION
} from "../../src/server/wal/recordCodec.ts"
import { LINK_VERSION } from "../../src/wire/channelHello.ts"
import { decodeMessage, encodeMessage, KIND } from "../../src/wire/envelope.ts"
import { decodeFrame, encodeFrame, type Frame } from "../../src/wire/frame.ts"
import { ROOT } from "../repository/sources.ts"
import { arbFrame } from "../support/models/frames.ts"
import { arbEntry, arbMessage } from "../support/models/messages.ts"
import { findSample, readSampleLines } from "./frozen.ts"

interface Codec<A> {
  readonly name: string
  readonly kinds: ReadonlyArray<string>
  readonly values: fc.Arbitrary<A>
  readonly encode: (value: A) => Uint8Array
  readonly decode: (bytes: Uint8Array) => A | undefined
}

const VECTORS_PER_KIND = 6
const VECTOR_BYTES_MAX = 400

/** Omits `wire`, which only caches the encoding. */
const toJson = (value: unknown): string =>
  JSON.stringify(value, (key, field) =>
    key === "wire" ? undefined : field instanceof Uint8Array ? toHex(field) : field
  )

const checkVectors = <A extends { readonly kind: string }>(codec: Codec<A>): void => {
  const sampleByKind = async () =>
    Map.groupBy(await fc.sample(codec.values, { seed: 1, numRuns: 3_000 }), ({ kind }) => kind)
  const createVectors = async () =>
    [...(await sampleByKind()).values()].flatMap((values) =>
      values
        .map(codec.encode)
        .filter(({ length }) => length <= VECTOR_BYTES_MAX)
        .slice(0, VECTORS_PER_KIND)
        .map((bytes) => `${toHex(bytes)} ${toJson(codec.decode(bytes))}`)
    )
  const readVectors = async () =>
    (await readSampleLines(codec.name, createVectors)).map((line) => {
      const [hex] = line.split(" ", 1)
      return {
        bytes: new Uint8Array(Buffer.from(hex!, "hex")),
        value: JSON.parse(line.slice(hex!.length))
      }
    })

  describe(codec.name, () => {
    it("decodes to the same values, which encode to the same bytes", async () => {
      for (const { bytes, value } of await readVectors()) {
        const decoded = codec.decode(bytes)
        expect(JSON.parse(toJson(decoded ?? "invalid"))).toEqual(value)
        expect(toHex(codec.encode(decoded!))).toBe(toHex(bytes))
      }
    })

    it("has vectors of every kind", async () => {
      const frozen = new Set((await readVectors()).map(({ value }) => value.kind))
      expect(new Set(codec.kinds)).toEqual(frozen)
    })
  })
}

checkVectors<WalEntry>({
  name: `records-${RECORD_VERSION}.txt`,
  kinds: ["phase", ...Object.keys(ENTRIES)],
  values: arbEntry,
  encode: (entry) => encodeRecord({ entries: [entry] }),
  decode: (bytes) => decodeRecord(bytes)?.entries[0]
})

checkVectors({
  name: `messages-${LINK_VERSION}.txt`,
  kinds: Object.keys(KIND),
  values: arbMessage,
  encode: encodeMessage,
  decode: (bytes) => decodeMessage(bytes, 0, bytes.length)
})

const withKind = (frame: Frame | undefined) => frame && { kind: frame.content.kind, ...frame }

checkVectors({
  name: `frames-${LINK_VERSION}.txt`,
  kinds: ["handshake", "open", "messages", "fragment", "goodbye"],
  values: arbFrame.map((frame) => withKind(frame)!),
  encode: encodeFrame,
  decode: (bytes) => withKind(decodeFrame(bytes))
})

/** Lists the path and the type of every value that a schema allows. */
const listFields = (ast: SchemaAST.AST, path = ""): ReadonlyArray<string> => {
  if (ast._tag === "Union") return ast.types.flatMap((type) => listFields(type, path))
  if (ast._tag === "Arrays") return ast.rest.flatMap((item) => listFields(item, `${path}[]`))
  if (ast._tag === "Literal") return [`${path} "${ast.literal}"`]
  if (ast._tag !== "Objects") return [`${path} ${ast._tag}`]
  return [
    ...ast.propertySignatures.flatMap(({ name, type }) =>
      listFields(type, `${path}.${String(name)}${type.context?.isOptional ? "?" : ""}`)
    ),
    ...ast.indexSignatures.flatMap(({ type }) => listFields(type, `${path}.*`))
  ]
}

it.each([
  [`epochs-${METADATA_VERSION}.txt`, EpochsFile],
  [`identity-${METADATA_VERSION}.txt`, IdentityFile],
  [`group-${METADATA_VERSION}.txt`, GroupFile],
  [`backup-header-${BACKUP_VERSION}.txt`, BackupHeader]
])("%s lists the fields of its schema", async (name, { ast }) => {
  expect(listFields(ast)).toEqual(await readSampleLines(name, () => listFields(ast)))
})

it("buf finds no breaking change in the .proto files", async () => {
  const buf = (...args: Array<string>) =>
    execFileSync(`${ROOT}node_modules/.bin/buf`, args, { cwd: ROOT, encoding: "utf8" })
  const image = await findSample(`protos-${LINK_VERSION}.binpb.gz`, (path) =>
    buf("build", "proto", "--exclude-source-info", "--output", path)
  )
  expect(buf("breaking", "proto", "--exclude-imports", "--against", image)).toBe("")
})

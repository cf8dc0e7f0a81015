/** An intact metadata file with another layout is refused, instead of misread or rewritten. */
import { readFileSync } from "node:fs"
import { expect, it } from "vitest"
import { readIdentityFile } from "../../src/platform-node/cluster/identity.ts"
import { readEpochsFile } from "../../src/runtime/host/epochStore.ts"
import { encodeMetadataFile } from "../../src/server/wal/metadataFile.ts"
import { SteppedDisk } from "../support/storage/wal.ts"

const DIRECTORY = `${import.meta.dirname}/testdata/crash-1.1.1/a-1`
const FILES = {
  "identity.json": { path: "identity.json", read: readIdentityFile },
  epochs: { path: "1/epochs", read: readEpochsFile }
}

it.each<[keyof typeof FILES, string, (file: { root: object }) => object]>([
  ["epochs", "an unknown field", () => ({ promised: 7 })],
  ["epochs", "an unknown group field", ({ root }) => ({ root: { ...root, zone: "a" } })],
  ["epochs", "another kind of certificate", () => ({ chain: [{ certificate: "AA==" }] })],
  ["epochs", "another kind of state", () => ({ initial: [{ digest: 5 }] })],
  ["identity.json", "an unknown field", () => ({ fenced: true })],
  ["identity.json", "a seed in another encoding", () => ({ seed: "AA==" })],
  ["identity.json", "an ID that is not in its group", () => ({ id: 9 })],
  ["identity.json", "the fields of both kinds", () => ({ preparedMs: 1, group: undefined })]
])("%s with %s is attributed to another version", (name, _, change) => {
  const { path, read } = FILES[name]
  const { crc32: _checksum, ...file } = JSON.parse(readFileSync(`${DIRECTORY}/${path}`, "utf8"))
  const readValue = (value: object) =>
    read(new SteppedDisk(new Map([[name, encodeMetadataFile(value)]])))
  expect(readValue(file)).toHaveProperty("value")
  expect(readValue({ ...file, ...change(file) })).toMatchObject({
    reason: "unknown metadata layout: another version of Quorate wrote this file"
  })
})

import { readdirSync } from "node:fs"
import { join } from "node:path"
import { create } from "@bufbuild/protobuf"
import { expect, it } from "vitest"
import { ItemSchema } from "../../../../gen/paxos/v1/store_pb.ts"
import { Prng } from "../../../../src/base/prng.ts"
import { makeTempDir } from "../../../../test/support/processes/program.ts"
import { decodeItemHeader, ItemSpool, splitLines } from "./itemSpool.ts"

it.each([
  ["fit in memory", Number.POSITIVE_INFINITY, 0],
  ["spill to disk", 1, 7]
])("ItemSpool yields the latest version of each item if changes %s", (_, runBytes, runs) => {
  const [directory, random] = [makeTempDir(), new Prng(1)]
  const spool = new ItemSpool(join(directory, "spool-"), runBytes)
  const expected = new Map<string, number>()
  let revision = 0
  const write = (byte: number, deleted: boolean) => {
    if (deleted) expected.delete(String.fromCharCode(byte))
    else expected.set(String.fromCharCode(byte), ++revision)
    return create(ItemSchema, { key: Uint8Array.of(byte), revision: BigInt(revision), deleted })
  }
  for (let start = 30; start <= 210; start += 30)
    spool.add(
      Array.from({ length: 15 }, (_, i) => write(start + 2 * i, false)),
      Array.from({ length: 40 }, () => write(random.below(start), random.chance(400)))
    )
  const files = readdirSync(directory, { recursive: true, encoding: "utf8" })
  expect(files.filter((name) => name.includes("changes"))).toHaveLength(runs)
  const items = Array.from(splitLines(spool.read()), decodeItemHeader)
  expect(items.map(({ key, revision }) => [key, revision])).toEqual(
    [...expected].sort(([a], [b]) => (a < b ? -1 : 1))
  )
  expect(spool.count).toBe(expected.size)
  spool.close()
  expect(readdirSync(directory)).toEqual([])
})

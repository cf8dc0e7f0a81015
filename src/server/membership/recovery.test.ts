import { expect, it } from "vitest"
import { NO_BYTES } from "../../base/bytes.ts"
import { runToEnd } from "../../base/runToEnd.ts"
import { decodeSteps, encodeState } from "../../state/stateCodec.ts"
import { PACKED_SIZE_MIN, Table } from "../../state/Table.ts"
import { ReplyCache } from "../engine/replication/replyCache.ts"
import type { WalEntry, WalRecord } from "../engine/types/walRecord.ts"
import { buildRecoveryWal, buildRestoreWal } from "./recovery.ts"

it("buildRecoveryWal keeps all but the membership entries, and stops counting at a gap", () => {
  const at = { protocol: 1, lane: "slots" }
  const decided = (index: number) => ({ kind: "decided", ...at, index, items: [] }) as const
  const kept: ReadonlyArray<WalEntry> = [
    { kind: "installed", ...at, index: 4, body: NO_BYTES },
    ...[6, 5, 8].map(decided),
    { kind: "stored", protocol: 1, body: Uint8Array.of(7) }
  ]
  const entries = [{ kind: "member", node: 2, storeId: "store 2", finished: 0 } as const, ...kept]
  const written: Array<WalRecord> = []
  const applied = buildRecoveryWal(
    (each) => each({ entries }),
    (record) => written.push(record)
  )
  expect(applied).toEqual([{ lane: "slots", index: 6 }])
  expect(written).toEqual([{ entries: kept }])
})

it.each([1, 7, 4_096, 2 ** 30])(
  "restores a snapshot that arrives in chunks of %i bytes",
  (size) => {
    const table = new Table<number>()
    for (let i = 0; i < PACKED_SIZE_MIN; i++) table.set(`${i}`, i)
    const bytes = encodeState([0, new ReplyCache().data, { table }])
    const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, i) =>
      bytes.subarray(i * size, (i + 1) * size)
    )
    const records = [...buildRestoreWal({ service: "a", lane: "a", index: 1 }, chunks)]
    const parts = records.flatMap(({ entries: [entry] }) =>
      entry!.kind === "part" ? entry!.body : []
    )
    expect(Buffer.compare(encodeState(runToEnd(decodeSteps(parts))), bytes)).toBe(0)
  }
)

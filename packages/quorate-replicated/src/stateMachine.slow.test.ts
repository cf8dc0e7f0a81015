/** These tests count work instead of measuring time, which varies on a busy machine. */
import { expect, it } from "vitest"
import { sumLengths, toHex } from "../../../src/base/bytes.ts"
import { Prng } from "../../../src/base/prng.ts"
import { encodePieces, packPages } from "../../../src/state/stateCodec.ts"
import { getTables } from "../../../src/state/Table.ts"
import { applyEntry, makeMachine } from "./stateMachine.ts"

/** Returns the share of a snapshot that 1,000 entries with random call IDs force to be encoded. */
const measureRewrittenShare = (earlierEntries: number, hasKeys: boolean): number => {
  const [machine, random] = [makeMachine(), new Prng(1)]
  const apply = (count: number) => {
    for (let i = 0; i < count; i++) {
      const id = toHex(random.bytes(8))
      const entry = { id, parent: machine.lastId, timeMs: 1, call: id, patches: [], result: i }
      const keyed = { call: `key:add ${id} ${id.repeat(4)}`, keyExpiresMs: 2 + machine.index }
      applyEntry(machine, hasKeys ? { ...entry, ...keyed } : entry)
      if (i % 8 === 7) packPages(getTables(machine))
    }
    return encodePieces(machine)
  }
  const before = new Set(apply(earlierEntries))
  const after = apply(1_000)
  return sumLengths(after.filter((piece) => !before.has(piece))) / sumLengths(after)
}

it("applyEntry rewrites only the ends of a full history", () => {
  expect(measureRewrittenShare(70_000, false)).toBeLessThan(0.12)
})

it("applyEntry does not rewrite the records of earlier idempotency keys", () => {
  expect(measureRewrittenShare(20_000, true)).toBeLessThan(0.25)
})

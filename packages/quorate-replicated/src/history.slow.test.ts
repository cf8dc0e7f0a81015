import { expect, it } from "vitest"
import { bytesEqual } from "../../../src/base/bytes.ts"
import { decodeState, encodeState } from "../../../src/state/stateCodec.ts"
import {
  appendRecord,
  BLOCK_RECORDS,
  findInHistory,
  getRecord,
  HISTORY_RECORDS,
  makeHistory
} from "./history.ts"

const makeOwner = (index = 0) => ({ history: makeHistory(), index })
type Owner = ReturnType<typeof makeOwner>

/** Some records are large, so that blocks are filled both by count and by size. */
const makeRecord = (index: number) => ({
  outcome: new Uint8Array(index % 1_000 === 50 ? 9_000 : 1).fill(index),
  name: `command ${index}`,
  isMigration: index % 11 === 0
})
const append = (owner: Owner): void =>
  appendRecord(owner.history, `call ${++owner.index}`, makeRecord(owner.index))

it("the history finds exactly its newest records, before and after a snapshot", () => {
  const live = makeOwner(500)
  while (live.index < 70_000) append(live)
  const { size } = live.history
  expect(size).toBeGreaterThanOrEqual(HISTORY_RECORDS)
  expect(size).toBeLessThan(HISTORY_RECORDS + BLOCK_RECORDS)
  for (const owner of [live, decodeState(encodeState(live)) as Owner]) {
    for (const middle of [live.index, live.index - size, 30_050]) {
      for (let index = middle - 70; index < middle + 70; index++) {
        const isRetained = index <= live.index && index > live.index - size
        expect(findInHistory(owner, `call ${index}`)).toBe(isRetained ? index : undefined)
        expect(getRecord(owner, index)).toEqual(isRetained ? makeRecord(index) : undefined)
      }
    }
  }
})

it("the history's size limit counts call IDs as well as results", () => {
  const history = makeHistory()
  for (let i = 0; i < 18; i++) appendRecord(history, `${i}`.padEnd(1_000_000), makeRecord(i))
  expect(history.size).toBe(16)
})

it("the history has the same bytes regardless of reads, snapshots and copies", () => {
  const steady = makeOwner()
  let restarting = makeOwner()
  for (let i = 1; i <= 200; i++) {
    append(steady)
    append(restarting)
    getRecord(restarting, i >> 1)
    if (i % 3 === 0) restarting = decodeState(encodeState(restarting)) as Owner
    if (i % 5 === 0) restarting = decodeState(encodeState(restarting)) as Owner
    expect(bytesEqual(encodeState(restarting), encodeState(steady))).toBe(true)
  }
})

/** P8: evidence uses bounded memory, and no author can displace the evidence against another. */

import { describe, expect, it } from "vitest"
import type { Evidence } from "../../../wire/messages/signedMessage.ts"
import { EvidenceStore } from "./evidence.ts"

const makeEvidence = (author: number, index: number, signed = false): Evidence => ({
  author,
  lane: "slots",
  index,
  method: 1,
  round: 0,
  first: Uint8Array.of(1),
  second: Uint8Array.of(2),
  ...(signed && { signatures: [new Uint8Array(64), new Uint8Array(64)] })
})
const names = (kept: EvidenceStore): ReadonlyArray<string> =>
  kept.all.map(({ author, index, signatures }) => `${author}/${index}${signatures ? "!" : ""}`)

describe("EvidenceStore", () => {
  it("keeps one record per position and replaces unsigned evidence with signed evidence", () => {
    const kept = new EvidenceStore(4)
    expect([kept.add(makeEvidence(2, 1)), kept.add(makeEvidence(2, 1))]).toEqual([true, false])
    expect([kept.add(makeEvidence(2, 1, true)), kept.add(makeEvidence(2, 1, true))]).toEqual([
      true,
      false
    ])
    expect(kept.add(makeEvidence(2, 1))).toBe(false)
    expect(names(kept)).toEqual(["2/1!"])
  })

  it("evicts the worst offender's oldest evidence when full, unsigned evidence first", () => {
    const kept = new EvidenceStore(4)
    kept.add(makeEvidence(3, 1))
    kept.add(makeEvidence(2, 1, true))
    for (let index = 2; index < 100; index++) kept.add(makeEvidence(2, index))
    expect(names(kept)).toEqual(["3/1", "2/1!", "2/98", "2/99"])
    for (let index = 100; index < 200; index++) kept.add(makeEvidence(2, index, true))
    expect(names(kept)).toEqual(["3/1", "2/197!", "2/198!", "2/199!"])
  })
})

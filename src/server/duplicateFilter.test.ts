import { describe, expect, it } from "vitest"
import type { PeerMessage, PhaseMessage } from "../wire/messages/message.ts"
import { DuplicateFilter } from "./duplicateFilter.ts"

const vote = (sequence: number, index = sequence): PhaseMessage => {
  const position = { lane: "slots", index, method: 7, round: 0 }
  return { kind: "phase", sequence, ...position, ackedBelow: 0, body: new Uint8Array(0) }
}
const votes = (count: number, make: (n: number) => PhaseMessage = (n) => vote(n)) =>
  Array.from({ length: count }, (_, i) => make(i + 1))
const flagged = (filter: DuplicateFilter, ...messages: ReadonlyArray<PeerMessage>): number =>
  messages.filter((message) => filter.isDuplicate(message)).length

const REWIND = { kind: "rewind", sequence: 1 } as const
const RETRANSMIT = { kind: "retransmit", sequence: 1 } as const

describe("DuplicateFilter", () => {
  it("flags every repeat of a sequence number", () => {
    const copies = votes(10).flatMap((message) => [message, message, message])
    expect(flagged(new DuplicateFilter(), ...copies)).toBe(20)
  })

  it("flags many copies that have fresh sequence numbers", () => {
    const copies = votes(10_000, (n) => vote(n, Math.ceil(n / 10)))
    expect(flagged(new DuplicateFilter(), ...copies)).toBeGreaterThan(2_000)
  })

  it("flags a flood of any single message under fresh sequence numbers", () => {
    const filter = new DuplicateFilter()
    let sequence = 0
    const send = (index: number) => vote(++sequence, index)
    expect(flagged(filter, ...votes(5_000, send))).toBe(0)
    for (let index = 1; index <= 100; index++)
      expect(flagged(filter, ...votes(10, () => send(index)))).toBeGreaterThanOrEqual(9)
  })

  it("flags a replay of a long history under fresh sequence numbers", () => {
    const filter = new DuplicateFilter()
    expect(flagged(filter, ...votes(20_000))).toBe(0)
    expect(flagged(filter, ...votes(20_000, (n) => vote(20_000 + n, n)))).toBeGreaterThan(64)
  })

  it("allows one more pass after a rewind that this node has requested", () => {
    const filter = new DuplicateFilter()
    expect(flagged(filter, ...votes(500), REWIND, ...votes(500))).toBe(501)
    filter.recordSent(RETRANSMIT)
    expect(flagged(filter, REWIND, ...votes(500))).toBe(0)
    expect(flagged(filter, REWIND, ...votes(500))).toBe(501)
  })

  it("allows one search for each RETRANSMIT_LANE, interleaved with new messages", () => {
    const filter = new DuplicateFilter()
    flagged(filter, ...votes(5))
    filter.recordSent({ kind: "retransmitLane", lane: "slots", from: 2, to: 9 })
    expect(flagged(filter, vote(2), vote(6), vote(3), vote(6))).toBe(0)
    expect(flagged(filter, vote(2), vote(3))).toBe(2)
  })

  it("allows one relayed message for each digest that this node has requested", () => {
    const filter = new DuplicateFilter()
    filter.recordSent({
      kind: "retransmitByDigest",
      lane: "slots",
      index: 1,
      body: new Uint8Array(64)
    })
    expect(flagged(filter, ...votes(5, () => ({ ...vote(0, 1), author: 3 })))).toBe(3)
  })

  it("flags a RETRANSMIT that is sent before the previous one was answered", () => {
    const filter = new DuplicateFilter()
    expect(flagged(filter, RETRANSMIT, RETRANSMIT, RETRANSMIT)).toBe(2)
    filter.recordSent(REWIND)
    expect(flagged(filter, RETRANSMIT)).toBe(0)
  })
})

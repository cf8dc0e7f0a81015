import { describe, expect, it } from "vitest"
import type { PeerMessage, PhaseMessage } from "../wire/messages/message.ts"
import { SequenceCheck } from "./sequenceCheck.ts"

const vote = (sequence: number, index = sequence): PhaseMessage => {
  const position = { lane: "slots", index, method: 7, round: 0 }
  return { kind: "phase", sequence, ...position, ackedBelow: 0, body: new Uint8Array(0) }
}
const votes = (count: number, make: (n: number) => PhaseMessage = (n) => vote(n)) =>
  Array.from({ length: count }, (_, i) => make(i + 1))
const flagged = (check: SequenceCheck, ...messages: ReadonlyArray<PeerMessage>): number =>
  messages.filter((message) => check.isDuplicate(message)).length

const REWIND = { kind: "rewind", sequence: 1 } as const
const RETRANSMIT = { kind: "retransmit", sequence: 1 } as const

describe("SequenceCheck", () => {
  it("flags every repeat of a sequence number", () => {
    const copies = votes(10).flatMap((message) => [message, message, message])
    expect(flagged(new SequenceCheck(), ...copies)).toBe(20)
  })

  it("allows one more pass after a rewind that this node has requested", () => {
    const check = new SequenceCheck()
    expect(flagged(check, ...votes(500), REWIND, ...votes(500))).toBe(501)
    check.recordSent(RETRANSMIT)
    expect(flagged(check, REWIND, ...votes(500))).toBe(0)
    expect(flagged(check, REWIND, ...votes(500))).toBe(501)
  })

  it("allows one search for each RETRANSMIT_LANE, interleaved with new messages", () => {
    const check = new SequenceCheck()
    flagged(check, ...votes(5))
    check.recordSent({ kind: "retransmitLane", lane: "slots", from: 2, to: 9 })
    expect(flagged(check, vote(2), vote(6), vote(3), vote(6))).toBe(0)
    expect(flagged(check, vote(2), vote(3))).toBe(2)
  })

  it("allows one relayed message for each digest that this node has requested", () => {
    const check = new SequenceCheck()
    check.recordSent({
      kind: "retransmitByDigest",
      lane: "slots",
      index: 1,
      body: new Uint8Array(64)
    })
    expect(flagged(check, ...votes(5, () => ({ ...vote(0, 1), author: 3 })))).toBe(3)
  })

  it("flags a RETRANSMIT that is sent before the previous one was answered", () => {
    const check = new SequenceCheck()
    expect(flagged(check, RETRANSMIT, RETRANSMIT, RETRANSMIT)).toBe(2)
    check.recordSent(REWIND)
    expect(flagged(check, RETRANSMIT)).toBe(0)
  })
})

/** Tests the simulator's adversaries: Byzantine nodes and rogue clients. */
import { describe, expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { Prng } from "../../src/base/prng.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../src/testing/internal.ts"
import { ATTACKS, Corrupter } from "../../src/testing/simulator/adversary/corrupter.ts"
import { garble } from "../../src/testing/simulator/adversary/forgedMessages.ts"
import { encodeMessage } from "../../src/wire/envelope.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import {
  getMethodId,
  type PeerMessage,
  type PhaseMessage,
  type Progress,
  type Reply,
  type RetransmitLane
} from "../../src/wire/messages/message.ts"
import { scaleSeeds } from "../support/seeds.ts"

const broadcast = [{ text: "a" }, { text: "b" }, { text: "c" }]
const RB: Omit<SimulateOptions, "seed"> = {
  spec: Bracha.spec,
  nodes: 4,
  byzantine: 1,
  model: "byzantine",
  choices: encodeCalls(Bracha.spec, { broadcast }),
  faults: "all",
  crash: true,
  guarantees: { totality: true, quorums: true }
}
const SESSION = makeSessionKey(1000, new Uint8Array(16))
const envelope = (sequence: number, index = 1): PhaseMessage => ({
  kind: "phase",
  sequence,
  lane: SESSION,
  index,
  method: getMethodId("test.Sum/Echo"),
  round: 0,
  ackedBelow: 1,
  body: Uint8Array.of(sequence)
})

/** Returns the messages that the corrupter sends in place of `messages`. */
const mutateAll = (
  corrupter: Corrupter,
  messages: ReadonlyArray<PeerMessage>
): ReadonlyArray<PeerMessage> => messages.flatMap((message) => corrupter.mutatePeerMessage(message))
const envelopes = Array.from({ length: 200 }, (_, i) => envelope(i + 1, 1 + (i % 7)))

const TARGET = { methods: [], bodyBytesMax: 1_024 }

describe("Corrupter", () => {
  it("replays old messages unchanged, with new sequence numbers, and in other instances", () => {
    const corrupter = new Corrupter(new Prng(1), TARGET, "replay")
    const all = mutateAll(corrupter, envelopes) as ReadonlyArray<PhaseMessage>
    expect(all.length).toBeGreaterThan(250)
    const renumbered = all.filter((one) => one.body[0] !== one.sequence)
    expect(renumbered.length).toBeGreaterThan(20)
    const same = all.filter((one) => one.body[0] === one.sequence)
    expect(same.length).toBeGreaterThan(new Set(same.map((one) => one.sequence)).size)
  })

  it("fabricates messages for sessions and calls that no client created", () => {
    const corrupter = new Corrupter(new Prng(1), TARGET, "fabricate")
    const all = mutateAll(corrupter, envelopes) as ReadonlyArray<PhaseMessage>
    expect(all.some((one) => one.lane !== SESSION)).toBe(true)
    expect(all.some((one) => one.lane === SESSION && one.index > 7)).toBe(true)
  })

  it("floods a peer with phase messages and control messages", () => {
    const all = mutateAll(new Corrupter(new Prng(1), TARGET, "flood"), envelopes)
    expect(new Set(all.map(({ kind }) => kind))).toEqual(
      new Set(["phase", "retransmit", "rewind", "retransmitLane", "truncated", "lagging"])
    )
    expect(all.length).toBeLessThan(envelopes.length * 3)
  })

  it("corrupts message bodies and encoded messages", () => {
    const corrupter = new Corrupter(new Prng(1), TARGET, "corrupt")
    const bodies = (mutateAll(corrupter, envelopes) as ReadonlyArray<PhaseMessage>).map(
      ({ body }) => body.length
    )
    expect(new Set(bodies).size).toBeGreaterThan(3)
    const bytes = new Uint8Array(50)
    const all = Array.from({ length: 1000 }, () => corrupter.mutateBytes(bytes))
    expect(all.filter((it) => it !== bytes).length).toBeGreaterThan(5)
    expect(garble(new Prng(2), bytes)).not.toEqual(garble(new Prng(3), bytes))
  })

  const reply: Reply = { kind: "reply", session: SESSION, index: 1, body: Uint8Array.of(1) }

  it("sends nothing in the silent attack", () => {
    const corrupter = new Corrupter(new Prng(1), TARGET, "silent")
    expect(mutateAll(corrupter, [envelope(1), { kind: "retransmit", sequence: 1 }])).toEqual([])
    expect(corrupter.mutateReply(reply)).toBeUndefined()
  })

  it("turns some tentative replies into final failures that can still be encoded", () => {
    const corrupter = new Corrupter(new Prng(1), TARGET, "corrupt")
    const replies = Array.from({ length: 200 }, () =>
      corrupter.mutateReply({ ...reply, tentative: { index: 1, round: 0 } })
    ).filter((sent) => sent !== undefined)
    expect(replies.filter(({ code }) => code !== undefined).length).toBeGreaterThan(2)
    for (const sent of replies) expect(() => encodeMessage(sent)).not.toThrow()
  })

  it("renumbers phase and control messages without modifying their bodies", () => {
    const corrupter = new Corrupter(new Prng(1), TARGET, "renumber")
    const sentFor = <M extends PeerMessage>(message: M) =>
      mutateAll(corrupter, new Array(100).fill(message)) as ReadonlyArray<M>
    const messages = sentFor(envelope(1))
    expect(new Set(messages.map(({ body }) => body[0]))).toEqual(new Set([1]))
    expect(new Set(messages.map(({ sequence }) => sequence)).size).toBeGreaterThan(2)
    const request: RetransmitLane = { kind: "retransmitLane", lane: SESSION, from: 2, to: 3 }
    for (const { from, to } of sentFor(request)) expect(to).toBeGreaterThan(from)
    const reports = sentFor<Progress>({ kind: "progress", received: 5, finished: 4 })
    expect(new Set(reports.map(({ finished }) => finished)).size).toBeGreaterThan(2)
  })

  it("combines one to three attacks, depending on the seed", () => {
    const attacks = Array.from(
      { length: 200 },
      (_, i) => new Corrupter(new Prng(i), TARGET).attacks
    )
    expect(new Set(attacks.flat())).toEqual(new Set(ATTACKS))
    expect(new Set(attacks.map((some) => some.length))).toEqual(new Set([1, 2, 3]))
  })
})

it("P15: rogue clients and Byzantine nodes violate no guarantee with 4 or 7 nodes", () => {
  for (const nodes of [4, 7]) {
    const byzantine = Math.floor((nodes - 1) / 3)
    for (let seed = 500; seed < 500 + scaleSeeds(nodes === 4 ? 10 : 3); seed++) {
      const run = simulate({ ...RB, nodes, byzantine, seed })
      expect(run.failure, `${nodes} nodes, seed ${seed}`).toBeUndefined()
    }
  }
})

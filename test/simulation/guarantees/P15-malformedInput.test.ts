/** P15: No network input crashes a node, even if it makes a user codec or `agreeOn` throw. */
import { describe, expect, it } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import { Prng } from "../../../src/base/prng.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { Engine } from "../../../src/server/engine/engine.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { decodeMessage, encodeMessage } from "../../../src/wire/envelope.ts"
import { getMethodId, type PeerMessage } from "../../../src/wire/messages/message.ts"
import { broadcastRequest, echo, makeSingleEngine } from "../../support/stepped/engineHelpers.ts"
import {
  bracha,
  jsonCodec,
  latin1Bytes,
  makeProtocol,
  makeRequest
} from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

const PEER: ReadonlyArray<string> = [
  "phase",
  "retransmit",
  "rewind",
  "retransmitLane",
  "progress",
  "truncated",
  "lagging"
]

describe("P15: malformed input", () => {
  it("keeps the group working while a peer sends randomly mutated messages", () => {
    const random = new Prng(15)
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.settle()
    let received = 0
    for (let i = 0; i < 20_000; i++) {
      const bytes = encodeMessage(
        echo(1 + random.below(50), { index: 1 + random.below(4) })
      ).slice()
      for (let flips = 1 + random.below(6); flips > 0; flips--) {
        bytes[random.below(bytes.length)] = random.below(256)
      }
      const message = decodeMessage(bytes, 0, bytes.length)
      if (message === undefined || !PEER.includes(message.kind)) continue
      received++
      nodes.input(1, { kind: "message", from: 2, message: message as PeerMessage })
    }
    expect(received).toBeGreaterThan(1_000)
    for (const id of [1, 3, 4]) nodes.call(id, broadcastRequest(3))
    for (let i = 0; i < 3; i++) nodes.settle()
    expect(nodes.ended(3)).toEqual([3])
    expect(nodes.ended(4)).toEqual([3])
  })

  it("drops only the message if a codec or agreeOn throws, or its index does not match", () => {
    const nodes = new SteppedGroup(
      makeProtocol(
        "rb",
        {
          broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
          echo: [
            "phase",
            {
              lane: "slots",
              index: (m) => m.slot.at,
              agreeOn: (m) => m.deep.value,
              each: ({ wait }) => wait
            }
          ]
        },
        { lanes: { slots: { window: 4 } } }
      ),
      3,
      "crash"
    )
    const hostile = ["{", "null", "7", '{"slot":null}', '{"slot":{"at":2}}', '{"slot":{"at":1}}']
    for (const [i, text] of hostile.entries()) {
      const message = echo(i + 1, { lane: "slots", ackedBelow: 0, body: latin1Bytes(text) })
      nodes.input(1, { kind: "message", from: 2, message })
    }
    const { counters } = nodes.engines.get(1)!.status
    expect(counters).toMatchObject({ malformed: 4, key_mismatch: 1, agree_on_threw: 1 })
  })

  it("silently counts an undecodable one-way message, and rejects an unknown method", () => {
    const { engine, step, codes } = makeSingleEngine(
      makeProtocol("w", { hint: ["unicast", () => []] })
    )
    const message = { kind: "oneWay", method: getMethodId("w/hint"), body: latin1Bytes("{") }
    expect(step({ kind: "oneWay", route: 1, message })).toEqual([])
    expect(engine.status.counters).toEqual({ malformed: 1 })
    const asked = { ...makeRequest("w", "hint", {}), method: 7 }
    expect(codes({ kind: "request", route: 1, request: asked })).toEqual(["unimplemented"])
  })

  it("halts a node that cannot replay its own WAL", () => {
    const stateful = {
      record: jsonCodec,
      evolve: () => {
        throw new Error("no")
      }
    }
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.call(1, broadcastRequest(1))
    const record = nodes.logs.get(1)![0]!
    const torn = {
      entries: record.entries.map((e) =>
        e.kind === "phase" ? { ...e, body: latin1Bytes("{") } : e
      )
    }
    const boot = (protocol: ProtocolSpec, log: typeof record) =>
      new Engine({
        self: 1,
        system: makeQuorumSystem([1, 2, 3, 4], "byzantine"),
        protocols: [protocol],
        limits: LIMITS,
        isEffect: () => false
      }).step({ kind: "replay", record: log })
    expect(boot(bracha, torn)).toMatchObject([{ kind: "halt" }])
    const stored = { kind: "stored", protocol: getMethodId("rb"), body: latin1Bytes("{}") } as const
    expect(boot({ ...bracha, stateful }, { entries: [stored] })).toMatchObject([{ kind: "halt" }])
  })
})

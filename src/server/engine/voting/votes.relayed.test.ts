/** A relayed message counts as its author's vote if the author signed it. */
import { describe, expect, it } from "vitest"
import { echo, receive } from "../../../../test/support/stepped/engineHelpers.ts"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { LIMITS } from "../../../base/limits.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import { makeCertificate } from "../../../wire/messages/signedMessage.ts"

const votes: Array<ReadonlyArray<number>> = []
const listening = (signed: boolean) => {
  const spec = makeProtocol(
    "rb",
    {
      broadcast: ["multiparty", ({ wait }) => wait],
      echo: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot ?? 1,
          each: (it) => {
            votes.push(it.votes.all.map((vote: { from: number }) => vote.from))
            return it.wait
          }
        }
      ]
    },
    { lanes: { slots: { window: 4, rounds: 2 } } }
  )
  const methods = spec.methods.map((m) => ({ ...m, signed: m.name === "echo" && signed }))
  return { ...spec, methods }
}
const signature = new Uint8Array(64).fill(1)
const inSlot = (sequence: number, more = {}) => echo(sequence, { lane: "slots", ...more })
const setUp = (signed: boolean) => {
  votes.length = 0
  const nodes = new SteppedGroup(listening(signed), 4, "byzantine", LIMITS)
  const counted = () => nodes.engines.get(1)!.status.counters
  return { nodes, counted }
}

describe("a relayed message", () => {
  it("counts as its author's vote if it is signed", () => {
    const { nodes } = setUp(true)
    receive(nodes, 1, 2, inSlot(1, { author: 3, signature }))
    receive(nodes, 1, 2, inSlot(2, { signature }))
    expect(votes).toEqual([[3], [2, 3]])
  })

  it("does not count in an unsigned phase", () => {
    const { nodes, counted } = setUp(false)
    receive(nodes, 1, 2, inSlot(1, { author: 3 }))
    expect([votes, counted()["unsigned_author"]]).toEqual([[], 1])
  })

  it("P1: is a duplicate of the vote that came directly from its author", () => {
    const { nodes, counted } = setUp(true)
    receive(nodes, 1, 3, inSlot(1, { signature }))
    receive(nodes, 1, 2, inSlot(1, { author: 3, signature }))
    receive(nodes, 1, 4, inSlot(1, { author: 3, signature }))
    expect([votes, counted()["duplicate"]]).toEqual([[[3]], 2])
  })

  it("P1: is recorded as evidence, with both signatures, if its author equivocated", () => {
    const { nodes } = setUp(true)
    receive(nodes, 1, 3, inSlot(1, { signature }))
    const other = new Uint8Array(64).fill(2)
    const body = new TextEncoder().encode('{"text":"b"}')
    receive(nodes, 1, 2, inSlot(1, { author: 3, signature: other, body }))
    expect(votes).toEqual([[3]])
    expect(nodes.engines.get(1)!.state.equivocations.all).toMatchObject([
      { author: 3, signatures: [signature, other] }
    ])
  })

  it("does not count if its author is the receiving node or is not a member", () => {
    const { nodes, counted } = setUp(true)
    for (const author of [1, 9]) receive(nodes, 1, 2, inSlot(1, { author, signature }))
    expect([votes, counted()["no_author"]]).toEqual([[], 2])
  })

  it("consumes its sender's sequence number, even if its signature is invalid", () => {
    const { nodes, counted } = setUp(true)
    nodes.input(1, { kind: "message", from: 2, message: { kind: "rewind", sequence: 1 } })
    receive(nodes, 1, 2, inSlot(1, { forged: true }))
    nodes.input(1, { kind: "tick" })
    const progress = nodes.queues.get("1>2")!.filter(({ kind }) => kind === "progress")
    expect(progress).toContainEqual({ kind: "progress", received: 1, finished: 0 })
    expect([votes, counted()["bad_signature"]]).toEqual([[], 1])
  })
})

describe("proofs in handlers", () => {
  const seen: Array<unknown> = []
  const signedEcho = (handler: object) => {
    const spec = makeProtocol("rb", {
      broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
      echo: ["phase", handler as never],
      show: [
        "phase",
        (it) => {
          seen.push(it.proof.author)
          return it.countVotes(it.message.proof)
        }
      ]
    })
    const methods = spec.methods.map((m) => ({ ...m, signed: m.name !== "broadcast" }))
    return { ...spec, methods }
  }

  it.each<[string, (votes: any) => unknown]>([
    ["the value", (votes) => votes.certificate],
    ["any value", (votes) => votes.for("a").certificate]
  ])("collect all votes for %s into a signed certificate", (_, certificate) => {
    const agreed = ({ votes, forward }: any) => forward.show({ proof: certificate(votes) })
    const nodes = new SteppedGroup(
      signedEcho({ agreeOn: (m: any) => m.text, agreed }),
      4,
      "byzantine"
    )
    nodes.call(1, makeRequest("rb", "broadcast", { text: "a" }))
    for (const from of [2, 3]) receive(nodes, 1, from, echo(1, { signature }))
    const show = nodes.logEntries(1).findLast((it) => it.kind === "phase")!
    expect(jsonCodec.decode(show.body)).toMatchObject({
      proof: {
        index: 1,
        round: 0,
        votes: [{ author: 1, signature }, { author: 2, signature }, { author: 3 }]
      }
    })
  })

  it("let countVotes count certified votes that the node never received directly", () => {
    seen.length = 0
    const counted: Array<number> = []
    const watch = (it: any) => {
      counted.push(it.votes.author)
      return it.wait
    }
    const nodes = new SteppedGroup(signedEcho({ each: watch }), 4, "byzantine")
    nodes.call(1, makeRequest("rb", "broadcast", { text: "a" }))
    const envelope = { ...echo(1), author: 3, signature }
    const proof = makeCertificate([
      envelope,
      { ...envelope, author: 4 },
      { ...envelope, author: 1 }
    ])
    const body = jsonCodec.encode({ proof })
    const show = { ...echo(1), method: getMethodId("rb/show"), body, signature }
    receive(nodes, 1, 2, show)
    expect([counted, seen]).toEqual([[1, 3, 4], [2]])
    receive(nodes, 1, 3, echo(1, { signature }))
    expect(counted).toEqual([1, 3, 4])
    expect(nodes.engines.get(1)!.status.counters["duplicate"]).toBe(1)
  })

  it("do not count if they belong to another call or an unsigned method", () => {
    const nodes = new SteppedGroup(signedEcho({ each: ({ wait }: any) => wait }), 4, "byzantine")
    nodes.call(1, makeRequest("rb", "broadcast", { text: "a" }))
    const phaseMessage = { ...echo(1), author: 3, signature }
    const shown = [
      { ...phaseMessage, index: 2 },
      { ...phaseMessage, method: getMethodId("rb/broadcast") },
      { ...phaseMessage, index: 2 ** 53 }
    ].map((other) => makeCertificate([other]))
    for (const [i, proof] of shown.entries()) {
      const more = { method: getMethodId("rb/show"), body: jsonCodec.encode({ proof }), signature }
      receive(nodes, 1, 2 + i, { ...echo(1), ...more })
    }
    const { counters } = nodes.engines.get(1)!.status
    expect([counters["proof_dropped"], counters["no_proof"]]).toEqual([1, 1])
  })

  it("poison the instance with an explanation if the phase is not signed", () => {
    const spec = makeProtocol("rb", {
      broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
      echo: ["phase", (it) => it.forward.echo({ proof: it.proof })]
    })
    const nodes = new SteppedGroup(spec, 4, "byzantine")
    nodes.call(1, makeRequest("rb", "broadcast", { text: "a" }))
    expect(nodes.outputs.find(({ output }) => output.kind === "report")?.output).toMatchObject({
      type: "handler_threw",
      detail: expect.stringContaining("rb/echo is not signed")
    })
  })
})

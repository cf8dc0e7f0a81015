/** Tests that a node signs each turn's messages as a batch and verifies peer messages in order. */

import { describe, expect, it } from "vitest"
import {
  DIGEST,
  getSigner,
  MEMBERS,
  makeKeyring,
  makeSigningHost,
  signAs,
  withAllSigned
} from "../../../test/support/harnesses/signingNode.ts"
import { echo } from "../../../test/support/stepped/engineHelpers.ts"
import {
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../test/support/stepped/jsonProtocol.ts"
import { decodeMessage, encodeMessage } from "../../wire/envelope.ts"
import { decodeLane, encodeLane, makeSessionKey } from "../../wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage, type Request } from "../../wire/messages/message.ts"
import { makeCertificate, type Proof, toSignedMessage } from "../../wire/messages/signedMessage.ts"
import {
  computeSessionDigest,
  encodeRequestPreimage,
  makeProofJobs
} from "../../wire/signedBytes.ts"
import { SIGNATURES_PER_MESSAGE_MAX } from "../engine/types/nestedProofs.ts"
import { makeCore } from "../node.ts"

const received: Array<string> = []
const listening = makeProtocol(
  "rb",
  {
    broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
    echo: ["phase", ({ wait }) => wait],
    slot: [
      "phase",
      {
        lane: "slots",
        index: () => 1,
        each: (it) => {
          received.push(`${it.author} ${it.message.text}`)
          return it.wait
        }
      }
    ],
    show: [
      "phase",
      {
        lane: "slots",
        index: () => 1,
        each: (it) => {
          received.push(`${it.author} shows ${it.message.proofs.length}`)
          return it.wait
        }
      }
    ],
    open: [
      "phase",
      {
        lane: "slots",
        index: () => 1,
        each: (it) => {
          received.push(`${it.author} open`)
          return it.wait
        }
      }
    ]
  },
  { lanes: { slots: { window: 4 } } }
)
const spec = (() => {
  const signed = withAllSigned(listening, "broadcast", "open", "show")
  const proofs = (message: object) => (message as { proofs: ReadonlyArray<Proof> }).proofs
  const methods = signed.methods.map((m) => (m.name === "show" ? { ...m, proofs } : m))
  return { ...signed, methods }
})()
const slot = (sequence: number, method: string, message: object): PhaseMessage =>
  echo(sequence, {
    lane: "slots",
    method: getMethodId(`rb/${method}`),
    body: jsonCodec.encode(message),
    ackedBelow: 0
  })
/** A time above the expiry watermark, which rejects sessions of a previous incarnation. */
const OPENED_MS = 63_000
const call = makeRequest("rb", "broadcast", { text: "a" }, { session: makeSession(1, OPENED_MS) })
const startHost = () => {
  received.length = 0
  return makeSigningHost(spec)
}

describe("message signing", () => {
  it("signs all messages of a turn with one signature and sends them in order", () => {
    const { host, take } = startHost()
    for (const index of [1, 2]) host.handleClientMessage(7, { ...call, index })
    host.receive(2, { kind: "retransmit", sequence: 1 })
    host.drain()
    const sent = take().flatMap((it) => (typeof it === "string" || it.to !== 2 ? [] : [it.message]))
    expect(sent.map(({ kind }) => kind)).toEqual(["rewind", "phase", "phase"])
    const roots = sent.flatMap((it) => (it.kind === "phase" ? [it.signature!.slice(0, 64)] : []))
    expect(new Set(roots.map((root) => root.join())).size).toBe(1)
  })

  it("attaches a signature that can be reproduced from the encoded message", () => {
    const { host, take } = startHost()
    host.handleClientMessage(7, call)
    host.drain()
    const sent = take().flatMap((it) => (typeof it === "string" ? [] : [it.message]))
    const wire = encodeMessage(sent[0]!)
    const envelope = decodeMessage(wire, 0, wire.length) as PhaseMessage
    const { signature, ...plain } = envelope
    expect(signAs(1, plain).signature).toEqual(signature)
    expect(new Set(sent).size).toBe(1)
  })
})

describe("message verification", () => {
  it("preserves each sender's order without delaying other senders", () => {
    const { host, work, later } = startHost()
    host.receive(2, signAs(2, slot(1, "slot", { text: "a" })))
    host.receive(2, slot(2, "open", {}))
    host.receive(3, slot(1, "open", {}))
    host.drain()
    expect(received).toEqual(["3 open"])
    expect(later.length).toBe(1)
    work()
    host.drain()
    expect(received).toEqual(["3 open", "2 a", "2 open"])
  })

  it("verifies the messages of each sender as one batch per turn", () => {
    const { host, work, later } = startHost()
    host.receive(2, signAs(2, slot(1, "slot", { text: "a" })))
    host.receive(2, slot(2, "open", {}))
    for (const from of [3, 4]) host.receive(from, signAs(from, slot(1, "slot", { text: "a" })))
    host.drain()
    expect(later.length).toBe(3)
    later.splice(1, 1)[0]!()
    host.drain()
    expect(received).toEqual(["3 a"])
    work()
    host.drain()
    expect(received).toEqual(["3 a", "2 a", "2 open", "4 a"])
  })

  it("P8: does not copy a large body for each signature of a certificate", () => {
    const body = new Uint8Array(1_048_576)
    const message = { lane: "slots", index: 1, method: 1, round: 0, body }
    const signature = new Uint8Array(64).fill(9)
    const votes = MEMBERS.flatMap((author) => ({ ...message, author, signature }))
    const before = process.memoryUsage().arrayBuffers
    const jobs = Array.from({ length: 100 }, () =>
      makeProofJobs(makeKeyring(1), { kind: "certificate", ...makeCertificate(votes) })
    )
    expect(jobs.flat().length).toBe(400)
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(10_000_000)
  })

  it("drops unverified messages when their link closes", () => {
    const { host, work } = startHost()
    host.receive(2, signAs(2, slot(1, "slot", { text: "a" })))
    host.drain()
    host.peerDown(2)
    work()
    host.drain()
    expect(received).toEqual([])
  })

  it("drops and reports forged messages", () => {
    const message = slot(1, "slot", { text: "a" })
    const others: ReadonlyArray<PhaseMessage> = [
      message,
      signAs(3, message),
      signAs(2, message, { index: 2 }),
      signAs(2, message, { round: 1 }),
      signAs(2, message, { lane: "other" }),
      signAs(2, message, { method: 1 }),
      signAs(2, message, { body: jsonCodec.encode({ text: "b" }) }),
      signAs(2, message, { author: 3 }),
      signAs(2, message, {}, new Uint8Array(32)),
      { ...signAs(2, message), author: 3 },
      { ...signAs(2, message), author: 77 }
    ]
    for (const forged of others) {
      const { host, take, work } = startHost()
      host.receive(2, forged)
      host.drain()
      work()
      host.drain()
      expect(received).toEqual([])
      expect(take()).toContainEqual(
        expect.stringMatching(/^bad_signature: invalid signature from node 2/)
      )
    }
  })

  it("verifies the proofs in a message and drops the message if any is invalid", () => {
    const envelope = slot(1, "slot", { text: "a" })
    const by = (author: number) => ({ ...signAs(author, envelope), author })
    const good: ReadonlyArray<Proof> = [
      { kind: "message", ...toSignedMessage(by(3)) },
      { kind: "certificate", ...makeCertificate([by(2), by(3), by(4)]) }
    ]
    const bad: ReadonlyArray<Proof> = [
      { kind: "message", ...toSignedMessage({ ...by(3), author: 4 }) },
      { kind: "certificate", ...makeCertificate([by(2), by(2)]) },
      { kind: "certificate", ...makeCertificate([by(2), { ...by(3), author: 9 }]) }
    ]
    const shown = (proofs: ReadonlyArray<Proof>) => {
      const { host, work } = startHost()
      host.receive(2, slot(1, "show", { proofs }))
      host.drain()
      work()
      host.drain()
      return received.join()
    }
    expect(shown(good)).toBe("2 shows 2")
    for (const one of bad) expect(shown([...good, one])).toBe("")
  })

  it("P8: drops a message with too many signatures without verifying it", () => {
    const phaseMessage = { ...signAs(3, slot(1, "slot", { text: "a" })), author: 3 }
    const { host, engine, later } = startHost()
    const proofs = Array.from({ length: SIGNATURES_PER_MESSAGE_MAX + 1 }, () => ({
      kind: "message",
      ...toSignedMessage(phaseMessage)
    }))
    host.receive(2, slot(1, "show", { proofs }))
    host.drain()
    expect([received, later.length]).toEqual([[], 0])
    expect(engine.status.counters["bad_signature"]).toBe(1)
  })
})

describe("signed requests", () => {
  const signedCalls = withAllSigned(listening, "echo", "slot", "open", "show")
  const key = getSigner(100)
  const nonce = new Uint8Array(16).fill(3)
  const ownSession = makeSessionKey(
    OPENED_MS,
    computeSessionDigest(key.publicKey, DIGEST, nonce, OPENED_MS)
  )
  const signedRequest = (more: Partial<Request> = {}, signer = key): Request => {
    const request = { ...call, session: ownSession, ...more }
    const signature = signer.sign(encodeRequestPreimage({ digest: DIGEST, epoch: 0 }, request))
    return { ...request, proof: { clientKey: key.publicKey, nonce, signature } }
  }
  const answerTo = (message: Request) => {
    const { host, take, work } = makeSigningHost(signedCalls)
    host.handleClientMessage(7, message)
    host.drain()
    work()
    host.drain()
    return take().map((it) => (typeof it === "string" ? it : it.message.kind))
  }

  it("executes a request that the session's owner signed", () => {
    expect(answerTo(signedRequest())).toEqual(["phase", "phase", "phase"])
  })

  it("rejects a request that is unsigned, modified or in another client's session", () => {
    const { proof, ...bare } = signedRequest()
    const others = [
      bare,
      signedRequest({}, getSigner(101)),
      signedRequest({ session: makeSession(1, OPENED_MS) }),
      { ...signedRequest(), index: 2 },
      { ...signedRequest(), body: jsonCodec.encode({ text: "b" }) },
      { ...bare, proof: { ...proof!, nonce: new Uint8Array(16) } }
    ]
    for (const other of others) expect(answerTo(other)).toEqual(["bad_signature to client 7"])
    expect(decodeLane(encodeLane(ownSession))).toBe(ownSession)
  })
})

describe("ReplicaCore without keys", () => {
  it("throws if a protocol requires signatures", () => {
    expect(() => makeCore({ self: 1, protocols: [spec] } as never)).toThrow(
      "rb/echo requires signatures, but this node has no keys"
    )
  })
})

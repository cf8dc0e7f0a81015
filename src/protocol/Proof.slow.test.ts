/** Tests that a tampered proof never throws, and is valid only if its contents were signed. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { CertificateSchema } from "../../gen/quorate/v1/proof_pb.ts"
import {
  DIGEST,
  getSigner,
  makeSigningHost,
  signAs
} from "../../test/support/harnesses/signingNode.ts"
import {
  type Committed,
  makeProofProtocol,
  PREPARE
} from "../../test/support/protocols/signedProtocol.ts"
import { Prng } from "../base/prng.ts"
import type { Group } from "../group/Group.ts"
import { parseGroup } from "../group/Group.ts"
import { generateKey, parseSigner, verify } from "../platform-node/keys/nodeKeys.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { garble } from "../testing/simulator/adversary/forgedMessages.ts"
import { isQuorumCertificate } from "../wire/certificateCheck.ts"
import { decodeMessage, encodeMessage } from "../wire/envelope.ts"
import { makeSessionKey } from "../wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage, type Request } from "../wire/messages/message.ts"
import { makeCertificate, type SignedFields, unpackProof } from "../wire/messages/signedMessage.ts"
import {
  computeSessionDigest,
  encodePhasePreimage,
  encodeRequestPreimage
} from "../wire/signedBytes.ts"
import { type Certificate, verifyCertificate } from "./Proof.ts"

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const encodeText = (text: string): Uint8Array => new Uint8Array(Buffer.from(text))
const method = getMethodId(PREPARE)

describe("verifyCertificate", () => {
  const pairs = [1, 2, 3, 4].map(() => generateKey())
  const group = parseGroup(
    {
      group: "demo",
      faults: "byzantine",
      durable: false,
      nodes: pairs.map(({ publicKey }, i) => ({
        id: i + 1,
        address: `127.0.0.1:${7001 + i}`,
        key: publicKey
      }))
    },
    "g.json"
  ) as Group["Service"]
  const scope = { digest: group.digest, epoch: 0 }
  const signed = new Set<string>()
  const envelope = (author: number, index: number, text: string): SignedFields => {
    const fields = { lane: "slots", index, method, round: 0, author, body: encodeText(text) }
    const message = encodePhasePreimage(scope, fields)
    signed.add(hex(message))
    return { ...fields, signature: parseSigner(pairs[author - 1]!.privateKey)!.sign(message) }
  }
  const certificates = [
    makeCertificate([1, 2, 3].map((author) => envelope(author, 7, "a"))),
    makeCertificate([envelope(2, 7, "a"), envelope(3, 7, "a"), envelope(4, 7, "b")]),
    makeCertificate([1, 2, 4].map((author) => envelope(author, 8, "b")))
  ]
  const wire = (certificate: Certificate): Uint8Array =>
    toBinary(CertificateSchema, create(CertificateSchema, certificate as never))
  /** Returns "holds" or the reason for rejection. Throws if unsigned content was accepted. */
  const verdictOn = (bytes: Uint8Array): string => {
    let certificate: Certificate
    try {
      certificate = fromBinary(CertificateSchema, bytes)
    } catch {
      return "no certificate"
    }
    const verdict = verifyCertificate(group, certificate, { verify, method: PREPARE })
    if (!verdict.isValid) return verdict.reason.replaceAll(/\d+/g, "N")
    for (const it of unpackProof(certificate)!) {
      expect(signed.has(hex(encodePhasePreimage(scope, it)))).toBe(true)
    }
    expect(new Set(unpackProof(certificate)!.map(({ body }) => hex(body))).size).toBe(1)
    expect(new Set(verdict.authors).size).toBeGreaterThanOrEqual(3)
    return "holds"
  }
  /** Splices a certificate together from parts of valid certificates, as an attacker could. */
  const patched = (random: Prng): Certificate => {
    const [one, two] = [random.pick(certificates), random.pick(certificates)]
    const votes = [...one.votes, ...two.votes].filter(() => random.chance(500))
    const change = random.below(4)
    return {
      ...one,
      index: random.pick([one.index, two.index, 0, one.index + 0.5, 2 ** 64]),
      round: random.chance(100) ? 1 : 0,
      lane: random.chance(100) ? new Uint8Array(random.below(400)) : one.lane,
      body: random.pick([one.body, two.body]),
      votes: votes.map((vote) => ({
        ...vote,
        ...(change === 0 && { author: random.below(6) }),
        ...(change === 1 && { signature: random.pick(votes).signature }),
        ...(change === 2 && { body: random.pick([one.body, two.body]) })
      }))
    }
  }

  it("P15: accepts a tampered certificate only if all of its votes were signed", () => {
    const random = new Prng(15)
    const seen = new Set<string>()
    for (let i = 0; i < 1_200; i++) {
      seen.add(verdictOn(garble(random, wire(random.pick(certificates)))))
      seen.add(verdictOn(wire(patched(random))))
      seen.add(verdictOn(random.bytes(random.below(64))))
    }
    for (const reason of [
      "holds",
      "no certificate",
      "certificate is not for phase proofs.vN.Proofs/Prepare"
    ]) {
      expect(seen).toContain(reason)
    }
    expect(seen).toContain("certificate contains votes for different values")
    expect(seen).toContain("invalid signature from node N")
    expect(seen).toContain("certificate contains a duplicate vote or a vote from a non-member")
  })
})

describe("isQuorumCertificate with differing vote bodies", () => {
  const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
  const vote = (author: number, text: string): SignedFields => ({
    lane: "slots",
    index: 7,
    method,
    round: 0,
    author,
    body: encodeText(text),
    signature: new Uint8Array(64)
  })
  const certificate = makeCertificate([vote(3, "a 3"), vote(1, "b 1"), vote(2, "b 2")])
  const first = (body: Uint8Array): string => String.fromCharCode(body[0]!)

  it("rejects votes for different values, which a Byzantine member could misrepresent", () => {
    expect(isQuorumCertificate(system, certificate, system.quorum)).toBe(false)
    expect(isQuorumCertificate(system, certificate, system.quorum, first)).toBe(false)
  })

  it("accepts the votes only if the key function maps them to the same value", () => {
    const one = makeCertificate([vote(3, "b 3"), vote(1, "b 1"), vote(2, "b 2")])
    expect(isQuorumCertificate(system, one, system.quorum)).toBe(false)
    expect(isQuorumCertificate(system, one, system.quorum, first)).toBe(true)
    const throwing = (): never => {
      throw new Error("no message")
    }
    expect(isQuorumCertificate(system, one, system.quorum, throwing)).toBe(false)
  })
})

describe("a node that receives tampered proofs", () => {
  const OPENED_MS = 63_000
  const client = getSigner(100)
  const nonce = new Uint8Array(16).fill(3)
  const lane = makeSessionKey(
    OPENED_MS,
    computeSessionDigest(client.publicKey, DIGEST, nonce, OPENED_MS)
  )
  const scope = { digest: DIGEST, epoch: 0 }
  const { spec } = makeProofProtocol()
  const [submit, propose, prepare, commit] = spec.methods.map((it) => ({
    input: it.input,
    id: getMethodId(it.fullName)
  }))
  const request: Request = {
    kind: "request",
    session: lane,
    index: 1,
    ackedBelow: 1,
    deadlineMs: 0,
    method: submit!.id,
    body: submit!.input.encode({ text: "a" })
  }
  const signature = client.sign(encodeRequestPreimage(scope, request))
  const asked: Request = { ...request, proof: { clientKey: client.publicKey, nonce, signature } }
  const { kind: _, ...shown } = { ...request, ...asked.proof!, session: undefined }
  const at = { kind: "phase", lane, index: 1, round: 0, ackedBelow: 1, sequence: 1 } as const
  const proposal: PhaseMessage = signAs(2, {
    ...at,
    method: propose!.id,
    body: propose!.input.encode({
      request: { ...shown, session: new Uint8Array(Buffer.from(lane, "latin1")) }
    })
  })
  const digest = request.body
  const prepared = [2, 3, 4].map((author) => ({
    ...signAs(author, { ...at, method, body: prepare!.input.encode({ digest }) }),
    author
  }))
  const committing: PhaseMessage = {
    ...at,
    method: commit!.id,
    body: commit!.input.encode({ digest, prepared: makeCertificate(prepared) })
  }
  // Node 1's certificate may also include its own vote.
  const signedPreimages = new Set(
    [{ ...prepared[0]!, author: 1 }, ...prepared].map((it) => hex(encodePhasePreimage(scope, it)))
  )

  const tried = (committed: Array<Committed>, act: (host: Hosted) => void) => {
    committed.length = 0
    const binding = makeSigningHost(makeProofProtocol(committed).spec)
    act(binding)
    for (let i = 0; i < 3; i++) {
      binding.host.drain()
      binding.work()
    }
    binding.host.drain()
    return binding
  }
  type Hosted = ReturnType<typeof makeSigningHost>
  /** Delivers a message from node 2 or a client. Malformed bytes are dropped, as by a link. */
  const receive = ({ host }: Hosted, bytes: Uint8Array): void => {
    const message = decodeMessage(bytes, 0, bytes.length)
    if (message?.kind === "request") host.handleClientMessage(7, message)
    else if (message?.kind === "phase") host.receive(2, message)
  }

  it("P15: never halts, and commits only with certificates whose votes were signed", () => {
    const random = new Prng(16)
    const committed: Array<Committed> = []
    let [count, forged] = [0, 0]
    for (let i = 0; i < 400; i++) {
      const wires = [asked, proposal, committing].map((it) => encodeMessage(it))
      const which = random.below(3)
      const { engine, take } = tried(committed, (binding) => {
        for (const [j, wire] of wires.entries()) {
          receive(binding, j === which ? garble(random, wire) : wire)
        }
      })
      for (const { certificate } of committed) {
        const messages = unpackProof(certificate)!
        expect(
          messages.every((it) => signedPreimages.has(hex(encodePhasePreimage(scope, it))))
        ).toBe(true)
      }
      count += committed.length
      forged += engine.status.counters["bad_signature"] ?? 0
      expect(take().filter((it) => typeof it === "string" && it.startsWith("halt"))).toEqual([])
    }
    expect(count).toBeGreaterThan(130)
    expect(forged).toBeGreaterThan(80)
  })
})

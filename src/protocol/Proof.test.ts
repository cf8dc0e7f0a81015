import { create, type DescMethod, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "vitest"
import {
  CommittedSchema,
  ProposalSchema
} from "../../test/support/golden/ts/proofs/v1/proofs_pb.ts"
import {
  MEMBERS,
  makeKeyring,
  makeSigningHost,
  signAs
} from "../../test/support/harnesses/signingNode.ts"
import { mutateHandlers } from "../../test/support/protocols/mutateHandlers.ts"
import { makeProofProtocol, PREPARE } from "../../test/support/protocols/signedProtocol.ts"
import { SimThreshold } from "../testing/simulator/network/simKeys.ts"
import { getMethodId } from "../wire/messages/message.ts"
import {
  type Certificate,
  makeCertificate,
  makeThresholdCertificate,
  type ProofVerifier,
  toSignedMessage
} from "../wire/messages/signedMessage.ts"
import { encodeThresholdPreimage } from "../wire/signedBytes.ts"
import { makeProofFinder } from "./findProofs.ts"
import { verify } from "./Proof.ts"
import { makeStreamMethod } from "./streamMethod.ts"

const position = { lane: "slots", index: 1, method: getMethodId(PREPARE), round: 0 }
const vote = {
  kind: "phase",
  ...position,
  sequence: 1,
  ackedBelow: 0,
  body: Uint8Array.of(10, 0)
} as const
const votes = [2, 3, 4].map((author) => ({ ...signAs(author, vote), author }))
const threshold = new SimThreshold(0)

/** Returns the verifier from the context of a real node's handler. */
const getVerifier = (): ProofVerifier => {
  let found: ProofVerifier | undefined
  const spec = { ...makeProofProtocol().spec, stateful: { onStart: () => [] } }
  const observed = mutateHandlers(spec, ["onStart"], (context, run) => {
    found = context.verifier
    return run(context)
  })
  makeSigningHost(observed, (later) => ({
    keyring: { ...makeKeyring(1, later), threshold: threshold.makeKeyring(1, MEMBERS, 3, later) }
  }))
  return found!
}

const groupSignature = threshold.sign(encodeThresholdPreimage(makeKeyring(1).scope, vote))
const unsigned = { ...votes[0]!, signature: new Uint8Array(64) }

it.each<[string, Certificate, boolean]>([
  ["valid signatures", makeCertificate(votes), true],
  ["an all-zero signature", makeCertificate(votes.with(0, unsigned)), false],
  ["signatures for another index", { ...makeCertificate(votes), index: 2 }, false],
  ["a valid threshold signature", makeThresholdCertificate(vote, groupSignature), true],
  ["an invalid threshold signature", makeThresholdCertificate(vote, new Uint8Array(48)), false]
])("Proof.verify checks a certificate with %s", (_, prepared, isValid) => {
  const bytes = toBinary(CommittedSchema, create(CommittedSchema, { prepared }))
  expect(verify(getVerifier(), CommittedSchema, bytes) !== undefined).toBe(isValid)
})

it("a shallow verification checks the author's signature, and no proof inside the message", () => {
  const body = toBinary(ProposalSchema, create(ProposalSchema, { request: { index: 1 } }))
  const signed = signAs(2, { ...vote, method: getMethodId("proofs.v1.Proofs/Propose"), body })
  const check = (author: number, isShallow: boolean) => {
    const message = toSignedMessage({ ...signed, author, signature: signed.signature! })
    return getVerifier()([{ ...message, kind: "message" }], isShallow)
  }
  expect([check(2, true), check(3, true), check(2, false)]).toEqual([true, false, false])
})

it("Proof.verify rejects malformed bytes", () => {
  expect(verify(getVerifier(), CommittedSchema, Uint8Array.of(0xff))).toBeUndefined()
})

it("a node finds the proofs in the request of a streaming method", () => {
  const desc = { input: CommittedSchema, output: CommittedSchema } as unknown as DescMethod
  const { proofs } = makeStreamMethod(desc, () => [], makeProofFinder(CommittedSchema))
  const request = create(CommittedSchema, { prepared: makeCertificate(votes) })
  expect([proofs!({ request }).length, proofs!({}).length]).toEqual([1, 0])
})

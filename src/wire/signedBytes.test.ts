/**
 * Checks the signed bytes against the vectors in section 15 of docs/reference/wire-protocol.md,
 * which use the key from RFC 8032, section 7.1, test 1.
 */
import { createPrivateKey } from "node:crypto"
import { describe, expect, it } from "vitest"
import { readTestVectors } from "../../test/support/models/wireVectors.ts"
import { parseSigner, verify } from "../platform-node/keys/nodeKeys.ts"
import { buildMerkleBatch } from "./merkleBatch.ts"
import { encodeLane, makeSessionKey } from "./messages/laneKey.ts"
import { getMethodId } from "./messages/message.ts"
import { digestMessage } from "./messages/signedMessage.ts"
import {
  computeSessionDigest,
  encodePhasePreimage,
  encodeRequestPreimage,
  ownsSession
} from "./signedBytes.ts"

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const parseHex = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, "hex"))
/** The PKCS #8 prefix for a raw Ed25519 private key. */
const PREFIX = "302e020100300506032b657004220420"
const SEED = "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60"

const key = createPrivateKey({
  key: Buffer.from(PREFIX + SEED, "hex"),
  format: "der",
  type: "pkcs8"
})
const signer = parseSigner(key.export({ type: "pkcs8", format: "pem" }).toString())!
const scope = { digest: new Uint8Array(32).fill(0xd1), epoch: 0 }
const body = parseHex("0a0161")
const nonce = new Uint8Array(16).fill(0x5e)
const OPENED_MS = 1_764_000_000_000
const digest = computeSessionDigest(signer.publicKey, scope.digest, nonce, OPENED_MS)
const session = makeSessionKey(OPENED_MS, digest)
const method = getMethodId("kv.v1.Store/Get")
const phaseMessage = { lane: "slots", index: 7, method, round: 2, author: 3, body }
const message = encodePhasePreimage(scope, phaseMessage)
const request = encodeRequestPreimage(scope, { session, index: 1, method, body })
const tree = buildMerkleBatch([message, request])

describe("signature test vectors", () => {
  it("match the output of the implementation", () => {
    const made = {
      "private key": SEED,
      "public key": hex(signer.publicKey),
      "phase message signed bytes": hex(message),
      "phase message signature": hex(signer.sign(message)),
      "phase message digest": hex(digestMessage(phaseMessage)),
      session: hex(encodeLane(session)),
      "request signed bytes": hex(request),
      "request signature": hex(signer.sign(request)),
      "root branch of both messages": hex(tree.root),
      "phase message batch signature": hex(tree.signatures(signer.sign(tree.root))[0]!)
    }
    expect(readTestVectors("15.")).toEqual(made)
  })

  it("verify, and bind the session to the client's key", () => {
    expect(verify(signer.publicKey, message, signer.sign(message))).toBe(true)
    expect(verify(signer.publicKey, request, signer.sign(message))).toBe(false)
    expect(ownsSession(scope, session, signer.publicKey, nonce)).toBe(true)
    expect(ownsSession(scope, session, new Uint8Array(32), nonce)).toBe(false)
  })
})

describe("encodePhasePreimage", () => {
  it.each(["index", "round"] as const)("covers the bits of the %s above 2^32", (field) => {
    const moved = { ...phaseMessage, [field]: phaseMessage[field] + 2 ** 32 }
    expect(hex(encodePhasePreimage(scope, moved))).not.toBe(hex(message))
  })
})

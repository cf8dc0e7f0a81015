/** One signature covers many messages, and nothing else. */
import { describe, expect, it } from "vitest"
import { concatBytes, encodeAscii } from "../base/bytes.ts"
import { makeSigner, verify } from "../platform-node/keys/nodeKeys.ts"
import {
  BATCH_SIZE_MAX,
  buildMerkleBatch,
  isSignature,
  SIGNATURE_BYTES,
  toRootJob
} from "./merkleBatch.ts"

const signer = makeSigner()
const { publicKey: key } = signer
const makeMessages = (count: number) =>
  Array.from({ length: count }, (_, i) => encodeAscii(`message ${i}`))
const signed = (messages: ReadonlyArray<Uint8Array>) => {
  const tree = buildMerkleBatch(messages)
  return tree.signatures(signer.sign(tree.root))
}
const isValid = (message: Uint8Array, signature: Uint8Array): boolean => {
  const root = toRootJob({ key, message, signature })
  return verify(key, root.message, root.signature)
}

describe("a signature tree", () => {
  it.each([1, 2, 3, 5, 8, 100, BATCH_SIZE_MAX])("of %i messages signs each", (count) => {
    const messages = makeMessages(count)
    const signatures = signed(messages)
    expect(signatures.length).toBe(count)
    expect(signatures.every(isSignature)).toBe(true)
    expect(messages.every((message, i) => isValid(message, signatures[i]!))).toBe(true)
  })

  it("of one message is its plain signature", () => {
    const [message] = makeMessages(1)
    expect(signed([message!])).toEqual([signer.sign(message!)])
  })

  it("signs no other message, and none with the digests of another one", () => {
    const messages = makeMessages(6)
    const [first, second] = signed(messages)
    expect(isValid(messages[1]!, first!)).toBe(false)
    expect(isValid(encodeAscii("message 6"), first!)).toBe(false)
    const moved = concatBytes(
      first!.subarray(0, SIGNATURE_BYTES),
      second!.subarray(SIGNATURE_BYTES)
    )
    expect(isValid(messages[0]!, moved)).toBe(false)
    expect(isValid(messages[0]!, first!.subarray(0, SIGNATURE_BYTES))).toBe(false)
  })

  it("accepts only signatures with up to eight 32-byte digests", () => {
    const lengths = [0, 63, 64, 65, 64 + 16, 64 + 32, 64 + 33, 64 + 8 * 32, 64 + 9 * 32]
    expect(lengths.filter((length) => isSignature(new Uint8Array(length)))).toEqual([64, 96, 320])
  })
})

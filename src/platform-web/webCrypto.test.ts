/** Compares the browser's cryptography with that of Node.js. See also src/base/ed25519.test.ts. */
import { generateKeyPairSync } from "node:crypto"
import { describe, expect, it } from "vitest"
import { toHex } from "../base/bytes.ts"
import { nodeCrypto } from "../platform-node/keys/nodeCrypto.ts"
import * as nodeKeys from "../platform-node/keys/nodeKeys.ts"
import { generateKey, parseSigner, webCrypto } from "./webCrypto.ts"

const { random } = webCrypto

describe("webCrypto", () => {
  it("shares its key format with Node.js, and computes the same signatures", () => {
    for (const { privateKey, publicKey } of [generateKey(), nodeKeys.generateKey()]) {
      const [web, node] = [parseSigner(privateKey)!, nodeKeys.parseSigner(privateKey)!]
      expect([toHex(web.publicKey), toHex(node.publicKey)]).toEqual([publicKey, publicKey])
      const message = random(100)
      expect(web.sign(message)).toEqual(node.sign(message))
    }
  })

  it("rejects text that is not an Ed25519 private key", () => {
    const other = generateKeyPairSync("x25519").privateKey.export({ type: "pkcs8", format: "pem" })
    const { privateKey, publicKey } = generateKey()
    for (const pem of ["", "?", other.toString(), publicKey, privateKey.slice(0, 60)])
      expect(parseSigner(pem)).toBeUndefined()
  })

  it("derives the same secret as Node.js, and rejects a low-order key", () => {
    const [web, node] = [webCrypto.makeKeyExchange(), nodeCrypto.makeKeyExchange()]
    expect(web.deriveSecret(node.publicKey)).toEqual(node.deriveSecret(web.publicKey))
    expect(web.deriveSecret(new Uint8Array(32))).toBeUndefined()
  })

  it.each([0, 1, 1_000])("seals %i bytes like Node.js, and detects tampering", (length) => {
    const [key, nonce, bytes] = [random(32), random(12), random(length)]
    expect(webCrypto.hmac(key, bytes)).toEqual(nodeCrypto.hmac(key, bytes))
    const cipher = webCrypto.cipher(key)
    const sealed = nodeCrypto.cipher(key).encrypt(nonce, bytes)
    expect(cipher.encrypt(nonce, bytes)).toEqual(sealed)
    expect(cipher.decrypt(nonce, sealed)).toEqual(bytes)
    sealed.tag[0]! ^= 1
    expect(cipher.decrypt(nonce, sealed)).toBeUndefined()
  })
})

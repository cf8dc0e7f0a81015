/**
 * The signatures of the simulator: digests over a secret that only the key's owner and the verifier
 * know. They are deterministic and cheap, and nobody else can make them.
 */
import { asciiBytes, bytesEqual, joinBytes } from "../../../base/bytes.ts"
import type { Signer, Verifier } from "../../../base/ports.ts"
import { sha256 } from "../../../base/sha256.ts"
import { laneOfBytes } from "../../../wire/messages/laneKey.ts"

/** Schedules `then`. */
export type Later = (then: () => void) => void

export class SimKeys {
  private readonly secrets = new Map<string, Uint8Array>()

  /** Returns the key pair of this name, which is always the same. */
  signer(name: string): Signer {
    const secret = sha256(asciiBytes(`secret of ${name}`))
    const publicKey = sha256(secret)
    this.secrets.set(laneOfBytes(publicKey), secret)
    return { publicKey, sign: (message) => signatureOf(secret, message) }
  }

  verifier(later: Later): Verifier {
    return {
      verify: (jobs, done) =>
        later(() =>
          done(jobs.map(({ key, message, signature }) => this.verifyNow(key, message, signature)))
        )
    }
  }

  verifyNow(key: Uint8Array, message: Uint8Array, signature: Uint8Array): boolean {
    const secret = this.secrets.get(laneOfBytes(key))
    return secret !== undefined && bytesEqual(signatureOf(secret, message), signature)
  }
}

const signatureOf = (secret: Uint8Array, message: Uint8Array): Uint8Array => {
  const half = sha256(joinBytes(secret, message))
  return joinBytes(half, sha256(half))
}

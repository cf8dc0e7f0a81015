/**
 * The signatures of the simulator: digests over a secret that only the key's owner and the verifier
 * know. They are deterministic and cheap, and nobody else can make them.
 */
import { bytesEqual, concatBytes, encodeAscii } from "../../../base/bytes.ts"
import type { Signer, Verifier } from "../../../base/ports.ts"
import { sha256 } from "../../../base/sha256.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"

/** Schedules `then`. */
export type Defer = (then: () => void) => void

export class SimKeys {
  private readonly secrets = new Map<string, Uint8Array>()

  /** Returns the key pair of this name, which is always the same. */
  signer(name: string): Signer {
    const secret = sha256(encodeAscii(`secret of ${name}`))
    const publicKey = sha256(secret)
    this.secrets.set(decodeLane(publicKey), secret)
    return { publicKey, sign: (message) => computeSignature(secret, message) }
  }

  verifier(later: Defer): Verifier {
    return {
      verify: (jobs, done) =>
        later(() =>
          done(jobs.map(({ key, message, signature }) => this.verifySync(key, message, signature)))
        )
    }
  }

  verifySync(key: Uint8Array, message: Uint8Array, signature: Uint8Array): boolean {
    const secret = this.secrets.get(decodeLane(key))
    return secret !== undefined && bytesEqual(computeSignature(secret, message), signature)
  }
}

const computeSignature = (secret: Uint8Array, message: Uint8Array): Uint8Array => {
  const half = sha256(concatBytes(secret, message))
  return concatBytes(half, sha256(half))
}

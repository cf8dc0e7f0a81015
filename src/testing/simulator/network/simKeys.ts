/**
 * Cheap, deterministic stand-ins for digital signatures. A signature is a hash of the message and
 * the signer's secret, which the verifier looks up by public key. Simulated attackers never read
 * the secrets, so they cannot forge signatures.
 */
import { bytesEqual, concatBytes, encodeAscii } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { SignatureShare, Signer, Verifier, VerifyJob } from "../../../base/ports.ts"
import { sha256 } from "../../../base/sha256.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"
import { THRESHOLD_SIGNATURE_BYTES, type ThresholdKeyring } from "../../../wire/signedBytes.ts"

/** Schedules a callback. */
export type Defer = (then: () => void) => void

/** A key pair depends only on its name, so a replay can verify what the original run signed. */
const secrets = new Map<string, Uint8Array>()

export class SimKeys {
  /** Returns the key pair that is derived from `name`. */
  signer(name: string): Signer {
    const secret = sha256(encodeAscii(`secret of ${name}`))
    const publicKey = sha256(secret)
    secrets.set(decodeLane(publicKey), secret)
    return { publicKey, sign: (message) => computeSignature(secret, message) }
  }

  verifier(later: Defer): Verifier {
    const verifySync = ({ key, message, signature }: VerifyJob) =>
      this.verifySync(key, message, signature)
    return { verifySync, verify: (jobs, done) => later(() => done(jobs.map(verifySync))) }
  }

  verifySync(key: Uint8Array, message: Uint8Array, signature: Uint8Array): boolean {
    const secret = secrets.get(decodeLane(key))
    return secret !== undefined && bytesEqual(computeSignature(secret, message), signature)
  }
}

/** Half of a simulated threshold signature identifies the message, and half authenticates it. */
const HALF_BYTES = THRESHOLD_SIGNATURE_BYTES / 2
/** The holder of the whole key. No member has this ID. */
const GROUP = 0

/**
 * A stand-in for threshold BLS. Like the real scheme, it yields the group's signature only from
 * enough valid shares, and signatures have their real size. Each key serves as its own public key.
 */
export class SimThreshold {
  private readonly seed: number

  /** @param seed determines the keys, and therefore the coins */
  constructor(seed: number) {
    this.seed = seed
  }

  /** @param author a member, or by default the whole group */
  sign(message: Uint8Array, author: NodeId = GROUP): Uint8Array {
    return signDigest(this.getKey(author), sha256(message))
  }

  makeKeyring(
    self: NodeId,
    members: ReadonlyArray<NodeId>,
    threshold: number,
    later: Defer
  ): ThresholdKeyring {
    const publicShares = new Map(members.map((node) => [node, this.getKey(node)]))
    return {
      keys: { threshold, publicKey: this.getKey(GROUP), publicShares },
      keyShare: this.getKey(self),
      scheme: {
        sign: (key, message, done) => later(() => done(signDigest(key, sha256(message)))),
        verify: (job, done) => later(() => done(isValidThreshold(job))),
        verifySync: isValidThreshold,
        combine: (shares, done) => later(() => done(this.combine(shares, threshold)))
      }
    }
  }

  private combine(shares: ReadonlyArray<SignatureShare>, threshold: number): Uint8Array {
    const digest = shares[0]!.signature
    const areValid = shares.every(({ author, signature }) =>
      bytesEqual(signature, signDigest(this.getKey(author), digest))
    )
    return areValid && new Set(shares.map(({ author }) => author)).size >= threshold
      ? signDigest(this.getKey(GROUP), digest)
      : new Uint8Array(THRESHOLD_SIGNATURE_BYTES)
  }

  private getKey(holder: NodeId): Uint8Array {
    return sha256(encodeAscii(`share of ${holder} for seed ${this.seed}`))
  }
}

/** Reads only the first `HALF_BYTES` of `digest`, with which every signature of it starts. */
const signDigest = (key: Uint8Array, digest: Uint8Array): Uint8Array => {
  const id = digest.subarray(0, HALF_BYTES)
  return concatBytes(id, sha256(concatBytes(key, id)).subarray(0, HALF_BYTES))
}

const isValidThreshold = ({ key, message, signature }: VerifyJob): boolean =>
  bytesEqual(signature, signDigest(key, sha256(message)))

const computeSignature = (secret: Uint8Array, message: Uint8Array): Uint8Array => {
  const half = sha256(concatBytes(secret, message))
  return concatBytes(half, sha256(half))
}

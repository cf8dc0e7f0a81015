import type { Signer } from "../base/ports.ts"
import { BATCH_SIZE_MAX, buildMerkleBatch } from "../wire/merkleBatch.ts"
import { type LaneKey, makeSessionKey } from "../wire/messages/laneKey.ts"
import type { Cancel, Request, RequestProof } from "../wire/messages/message.ts"
import {
  computeSessionDigest,
  encodeRequestPreimage,
  NONCE_BYTES,
  type SigningScope
} from "../wire/signedBytes.ts"

/**
 * The client remembers the nonces of its most recent sessions, up to this number times the size of
 * the group. That is far more sessions than the client can have open at once.
 */
const NONCES_PER_MEMBER = 64

interface CachedProof {
  readonly session: LaneKey
  readonly index: number
  readonly proof: RequestProof
}

/**
 * Derives session keys from a client's public key, and signs the client's requests.
 *
 * Nodes must not let one client make calls in another client's session. A session's key therefore
 * contains a digest of the client's public key and a random nonce. Given the nonce, a node can
 * recompute the digest and so verify the owner.
 *
 * Signing is expensive, so one signature covers the root of a Merkle tree over a batch of requests.
 * A request's proof consists of its signature, the public key and the session's nonce.
 */
export class ClientKey {
  readonly publicKey: Uint8Array
  private readonly scope: SigningScope
  /** Absent if the client has no key pair, in which case `publicKey` is 32 random bytes. */
  private readonly signer: Signer | undefined
  private readonly random: (length: number) => Uint8Array
  private readonly noncesMax: number
  private readonly nonces = new Map<LaneKey, Uint8Array>()
  /** Caches proofs by request body, so that a request to many nodes is signed only once. */
  private readonly proofsByBody = new WeakMap<Uint8Array, CachedProof>()

  constructor(parts: {
    readonly scope: SigningScope
    readonly publicKey: Uint8Array
    readonly signer: Signer | undefined
    readonly random: (length: number) => Uint8Array
    readonly members: number
  }) {
    this.publicKey = parts.publicKey
    this.scope = parts.scope
    this.signer = parts.signer
    this.random = parts.random
    this.noncesMax = NONCES_PER_MEMBER * parts.members
  }

  /** Returns a unique key for a new session. */
  createSession(openedMs: number): LaneKey {
    const nonce = this.random(NONCE_BYTES)
    const digest = computeSessionDigest(this.publicKey, this.scope.digest, nonce, openedMs)
    const key = makeSessionKey(openedMs, digest)
    if (this.nonces.size >= this.noncesMax) this.nonces.delete(this.nonces.keys().next().value!)
    this.nonces.set(key, nonce)
    return key
  }

  /** Signs requests with one signature per batch, and caches the proofs for {@link attachProof}. */
  signBatch(requests: ReadonlyArray<Request>): void {
    const { signer } = this
    if (signer === undefined) return
    const distinct = [...new Map(requests.map((request) => [request.body, request])).values()]
    const unsigned = distinct.filter(
      (request) => this.nonces.has(request.session) && this.findProof(request) === undefined
    )
    while (unsigned.length > 0) {
      const batch = unsigned.splice(0, BATCH_SIZE_MAX)
      const tree = buildMerkleBatch(
        batch.map((request) => encodeRequestPreimage(this.scope, request))
      )
      const signatures = tree.signatures(signer.sign(tree.root))
      for (const [i, request] of batch.entries()) this.cacheProof(request, signatures[i]!)
    }
  }

  /** Returns the request with its signature, if the client has a signer. */
  attachProof(request: Request): Request {
    let proof = this.findProof(request)
    if (proof === undefined) {
      this.signBatch([request])
      proof = this.findProof(request)
    }
    return proof === undefined ? request : { ...request, proof }
  }

  /**
   * Adds the session's nonce to an unsigned message. A node that has authenticated the client's
   * connection knows the public key, and needs only the nonce to verify the session's owner.
   */
  attachNonce<M extends Request | Cancel>(message: M): M {
    return { ...message, nonce: this.nonces.get(message.session) }
  }

  private findProof({ session, index, body }: Request): RequestProof | undefined {
    const cached = this.proofsByBody.get(body)
    return cached?.session === session && cached.index === index ? cached.proof : undefined
  }

  private cacheProof({ session, index, body }: Request, signature: Uint8Array): void {
    const proof = { clientKey: this.publicKey, nonce: this.nonces.get(session)!, signature }
    this.proofsByBody.set(body, { session, index, proof })
  }
}

import type { Signer } from "../base/ports.ts"
import { SIGNED_TOGETHER_MAX, signatureTree } from "../wire/merkleBatch.ts"
import { type LaneKey, sessionKey } from "../wire/messages/laneKey.ts"
import type { Cancel, Request, RequestProof } from "../wire/messages/message.ts"
import { NONCE_BYTES, requestPreimage, type Scope, sessionDigest } from "../wire/signedBytes.ts"

/** Sessions whose nonces are kept for each member: far more than a client has open at once. */
const NONCES_PER_MEMBER = 64

interface Signed {
  readonly session: LaneKey
  readonly index: number
  readonly proof: RequestProof
}

/** Names a client's sessions after its key, and signs its requests. */
export class ClientKey {
  readonly publicKey: Uint8Array
  private readonly scope: Scope
  /** Absent if the key is 32 random bytes, which cannot sign. */
  private readonly signer: Signer | undefined
  private readonly random: (length: number) => Uint8Array
  private readonly noncesMax: number
  private readonly nonces = new Map<LaneKey, Uint8Array>()
  /** Signatures by body, so that a request to many nodes is signed once. */
  private readonly signed = new WeakMap<Uint8Array, Signed>()

  constructor(parts: {
    readonly scope: Scope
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

  /** Returns a unique name for a new session. */
  session(openedMs: number): LaneKey {
    const nonce = this.random(NONCE_BYTES)
    const digest = sessionDigest(this.publicKey, this.scope.digest, nonce, openedMs)
    const key = sessionKey(openedMs, digest)
    if (this.nonces.size >= this.noncesMax) this.nonces.delete(this.nonces.keys().next().value!)
    this.nonces.set(key, nonce)
    return key
  }

  /** Signs requests with one signature, which {@link prove} then finds. */
  signTogether(requests: ReadonlyArray<Request>): void {
    const { signer } = this
    if (signer === undefined) return
    const due = [...new Map(requests.map((request) => [request.body, request])).values()]
    const unsigned = due.filter(
      (request) => this.nonces.has(request.session) && this.proofOf(request) === undefined
    )
    while (unsigned.length > 0) {
      const batch = unsigned.splice(0, SIGNED_TOGETHER_MAX)
      const tree = signatureTree(batch.map((request) => requestPreimage(this.scope, request)))
      const signatures = tree.signatures(signer.sign(tree.root))
      for (const [i, request] of batch.entries()) this.keep(request, signatures[i]!)
    }
  }

  /** Returns the request with its signature, if the client has a signer. */
  prove(request: Request): Request {
    let proof = this.proofOf(request)
    if (proof === undefined) {
      this.signTogether([request])
      proof = this.proofOf(request)
    }
    return proof === undefined ? request : { ...request, proof }
  }

  /** Shows whose the session is, to a node that knows the client's key. */
  show<M extends Request | Cancel>(message: M): M {
    return { ...message, nonce: this.nonces.get(message.session) }
  }

  private proofOf({ session, index, body }: Request): RequestProof | undefined {
    const before = this.signed.get(body)
    return before?.session === session && before.index === index ? before.proof : undefined
  }

  private keep({ session, index, body }: Request, signature: Uint8Array): void {
    const proof = { clientKey: this.publicKey, nonce: this.nonces.get(session)!, signature }
    this.signed.set(body, { session, index, proof })
  }
}

/**
 * Signs outgoing phase messages in batches, to amortize the cost of signing. Each batch forms a
 * Merkle tree whose root is signed once. A message carries that signature together with its Merkle
 * path, so it can be verified without the rest of the batch.
 *
 * A message of a threshold-signed phase carries a share instead. Shares are created asynchronously,
 * and later messages wait behind such a message, so that the order is preserved.
 */
import type { NodeId } from "../../base/NodeId.ts"
import { buildMerkleBatch } from "../../wire/merkleBatch.ts"
import {
  getMethodId,
  type MethodId,
  type PeerMessage,
  type PhaseMessage
} from "../../wire/messages/message.ts"
import { encodePhasePreimage, type Keyring } from "../../wire/signedBytes.ts"
import type { MethodSpec, ProtocolSpec } from "../engine/types/protocol.ts"
import { ProtocolDefinitionError } from "../engine/types/protocol.ts"

/** The maximum number of messages per signature. A larger batch lengthens every Merkle path. */
export const SIGNING_BATCH_SIZE = 4

export interface OutgoingMessage {
  readonly to: NodeId
  /** The number of the connection that the message is for. It is dropped on any later one. */
  readonly link: number
  readonly message: PeerMessage
}

export interface BatchSignerOptions {
  readonly self: NodeId
  readonly keyring: Keyring
  readonly methods: ReadonlyMap<MethodId, MethodSpec>
  readonly send: (message: OutgoingMessage) => void
  /** Starts to create a message's share. Call {@link BatchSigner.flush} once the share is set. */
  readonly signShare?: ((message: PhaseMessage) => void) | undefined
}

export class BatchSigner {
  private readonly options: BatchSignerOptions
  private pending: Array<OutgoingMessage> = []

  constructor(options: BatchSignerOptions) {
    this.options = options
  }

  /** Queues a message until {@link flush}. Unsigned messages also queue, to preserve the order. */
  enqueue(outgoing: OutgoingMessage): void {
    this.pending.push(outgoing)
    const { signShare } = this.options
    if (signShare !== undefined && this.lacksShare(outgoing.message)) signShare(outgoing.message)
  }

  /** Signs the queued messages that need a signature, and sends all of them in order. */
  flush(): void {
    const { pending } = this
    if (pending.length === 0) return
    const firstWaiting =
      this.options.signShare === undefined
        ? -1
        : pending.findIndex(({ message }) => this.lacksShare(message))
    this.pending = firstWaiting < 0 ? [] : pending.splice(firstWaiting)
    const unsigned = new Set<PhaseMessage>()
    for (const { message } of pending) if (this.isUnsigned(message)) unsigned.add(message)
    this.sign([...unsigned])
    for (const outgoing of pending) this.options.send(outgoing)
  }

  /** Signs a message immediately, for use in a proof that is built in the same engine step. */
  signNow(message: PhaseMessage): Uint8Array {
    if (message.signature === undefined) this.sign([message])
    return message.signature!
  }

  private sign(messages: ReadonlyArray<PhaseMessage>): void {
    const { keyring, self } = this.options
    for (let from = 0; from < messages.length; from += SIGNING_BATCH_SIZE) {
      const batch = messages.slice(from, from + SIGNING_BATCH_SIZE)
      const tree = buildMerkleBatch(
        batch.map((message) => encodePhasePreimage(keyring.scope, { ...message, author: self }))
      )
      for (const [i, signature] of tree.signatures(keyring.signer.sign(tree.root)).entries()) {
        batch[i]!.signature = signature
        // The cached envelope was encoded for the write-ahead log, and lacks the signature.
        delete batch[i]!.wire
      }
    }
  }

  private lacksShare(message: PeerMessage): message is PhaseMessage {
    if (message.kind !== "phase" || message.signature !== undefined) return false
    return this.options.methods.get(message.method)?.isThreshold === true
  }

  private isUnsigned(message: PeerMessage): message is PhaseMessage {
    if (message.kind !== "phase" || message.signature !== undefined) return false
    return this.options.methods.get(message.method)?.signed === true
  }
}

export const indexMethods = (
  protocols: ReadonlyArray<ProtocolSpec>
): ReadonlyMap<MethodId, MethodSpec> =>
  new Map(protocols.flatMap((p) => p.methods.map((m) => [getMethodId(m.fullName), m] as const)))

/** @throws ProtocolDefinitionError if a method needs keys that the keyring lacks */
export const requireKeys = (
  methods: ReadonlyMap<MethodId, MethodSpec>,
  keyring: Keyring | undefined
): void => {
  for (const { fullName, signed, proofs, isThreshold } of methods.values()) {
    if (signed !== true && proofs === undefined) continue
    if ((isThreshold === true ? keyring?.threshold : keyring) !== undefined) continue
    throw new ProtocolDefinitionError(`${fullName} requires signatures, but this node has no keys`)
  }
}

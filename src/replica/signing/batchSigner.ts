/** Signs the phase messages that a node sends in one turn, with one signature. */
import type { NodeId } from "../../base/NodeId.ts"
import { ProtocolInvalid } from "../../server/handlers/registry.ts"
import type { MethodSpec, ProtocolSpec } from "../../server/types/protocol.ts"
import { signatureTree } from "../../wire/merkleBatch.ts"
import {
  type MethodId,
  methodId,
  type PeerMessage,
  type PhaseMessage
} from "../../wire/messages/message.ts"
import { type Keyring, phasePreimage } from "../../wire/signedBytes.ts"

/** Messages under one signature. With more of them each signature is longer. */
export const TOGETHER_MAX = 4

export interface Outgoing {
  readonly to: NodeId
  readonly link: number
  readonly message: PeerMessage
}

export interface SigningOptions {
  readonly self: NodeId
  readonly keyring: Keyring
  readonly methods: ReadonlyMap<MethodId, MethodSpec>
  readonly send: (message: Outgoing) => void
}

export class Signing {
  private readonly options: SigningOptions
  private due: Array<Outgoing> = []

  constructor(options: SigningOptions) {
    this.options = options
  }

  /** Keeps a message until `flush`. */
  take(outgoing: Outgoing): void {
    this.due.push(outgoing)
  }

  /** Signs the messages that wait, and sends them in order. */
  flush(): void {
    const { due } = this
    if (due.length === 0) return
    this.due = []
    const unsigned = new Set<PhaseMessage>()
    for (const { message } of due) if (this.isUnsigned(message)) unsigned.add(message)
    this.sign([...unsigned])
    for (const outgoing of due) this.options.send(outgoing)
  }

  /** Signs at once, for a proof that goes out in the same step as the message. */
  now(message: PhaseMessage): Uint8Array {
    if (message.signature === undefined) this.sign([message])
    return message.signature!
  }

  private sign(messages: ReadonlyArray<PhaseMessage>): void {
    const { keyring, self } = this.options
    for (let from = 0; from < messages.length; from += TOGETHER_MAX) {
      const some = messages.slice(from, from + TOGETHER_MAX)
      const tree = signatureTree(
        some.map((message) => phasePreimage(keyring.scope, { ...message, author: self }))
      )
      for (const [i, signature] of tree.signatures(keyring.signer.sign(tree.root)).entries()) {
        some[i]!.signature = signature
        // The encoded envelope is that of the log, without a signature.
        delete some[i]!.wire
      }
    }
  }

  private isUnsigned(message: PeerMessage): message is PhaseMessage {
    if (message.kind !== "phase" || message.signature !== undefined) return false
    return this.options.methods.get(message.method)?.signed === true
  }
}

export const methodsOf = (
  protocols: ReadonlyArray<ProtocolSpec>
): ReadonlyMap<MethodId, MethodSpec> =>
  new Map(protocols.flatMap((p) => p.methods.map((m) => [methodId(m.fullName), m] as const)))

export const refuseSigned = (methods: ReadonlyMap<MethodId, MethodSpec>): void => {
  for (const { fullName, signed, proofs } of methods.values()) {
    if (signed !== true && proofs === undefined) continue
    throw new ProtocolInvalid(`${fullName} needs signatures, and this node has no keys`)
  }
}

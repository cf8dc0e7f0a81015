/** The signing keys of a simulated group, and the forgeries that its Byzantine nodes attempt. */
import { toHex } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { sha256 } from "../../../base/sha256.ts"
import { ClientKey } from "../../../client/clientKey.ts"
import { getThreshold } from "../../../group/thresholdKeys.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import {
  findThresholdPhase,
  type MethodSpec,
  type ProtocolSpec
} from "../../../server/engine/types/protocol.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"
import {
  type ClientMessage,
  getMethodId,
  type MethodId,
  type PhaseMessage
} from "../../../wire/messages/message.ts"
import type { Proof, ThresholdFields } from "../../../wire/messages/signedMessage.ts"
import {
  encodePhasePreimage,
  encodeRequestPreimage,
  encodeThresholdPreimage,
  type Keyring,
  type SigningScope
} from "../../../wire/signedBytes.ts"
import { type Defer, SimKeys, SimThreshold } from "../network/simKeys.ts"

/** The number of signed messages that a Byzantine node remembers. */
const SEEN_MAX = 16

/** Binds signatures to one epoch, by varying the digest as production does. */
const makeScope = (epoch = 1): SigningScope => ({ digest: sha256(Uint8Array.of(epoch)), epoch: 0 })

export class SimProofs {
  private readonly simulated = new SimKeys()
  /** Absent if no phase is threshold-signed. */
  private readonly threshold: SimThreshold | undefined
  private readonly members: ReadonlyArray<NodeId>
  private readonly keys: ReadonlyMap<NodeId, Uint8Array>
  private readonly methods: ReadonlyMap<MethodId, MethodSpec>
  /** The group is closed: it admits its members, and the keys from {@link makeClientKey}. */
  private readonly listed = new Set<string>()
  /** Signed messages that each Byzantine node has received. */
  private readonly seen = new Map<NodeId, Array<PhaseMessage>>()

  /**
   * Returns `undefined` if the protocol has neither signed methods nor proofs.
   * @param seed determines the values of common coins
   */
  static of(spec: ProtocolSpec, members: ReadonlyArray<NodeId>, seed = 0): SimProofs | undefined {
    const needed = spec.methods.some(({ signed, proofs }) => signed === true || proofs)
    return needed ? new SimProofs(spec, members, seed) : undefined
  }

  private constructor(spec: ProtocolSpec, members: ReadonlyArray<NodeId>, seed: number) {
    this.threshold = findThresholdPhase([spec]) && new SimThreshold(seed)
    this.members = members
    this.keys = new Map(members.map((node) => [node, this.signer(node).publicKey]))
    for (const key of this.keys.values()) this.listed.add(toHex(key))
    this.methods = new Map(spec.methods.map((method) => [getMethodId(method.fullName), method]))
  }

  private signer(node: NodeId) {
    return this.simulated.signer(`node ${node}`)
  }

  makeKeyring(node: NodeId, later: Defer, epoch?: number): Keyring {
    const verifier = this.simulated.verifier(later)
    const isListed = (key: Uint8Array): boolean => this.listed.has(toHex(key))
    return {
      scope: makeScope(epoch),
      keys: this.keys,
      signer: this.signer(node),
      verifier,
      isListed
    }
  }

  /** Like {@link makeKeyring}, but includes a key share if a phase is threshold-signed. */
  makeMemberKeyring(node: NodeId, system: QuorumSystem, later: Defer, epoch?: number): Keyring {
    const keyring = this.makeKeyring(node, later, epoch)
    if (this.threshold === undefined) return keyring
    const size = getThreshold(system)
    if (typeof size !== "number") throw new RangeError(`${size.reason}; ${size.hint}`)
    return { ...keyring, threshold: this.threshold.makeKeyring(node, system.members, size, later) }
  }

  /** Returns the threshold signature that any quorum's shares of this message combine into. */
  signAsGroup(message: ThresholdFields): Uint8Array {
    return this.threshold!.sign(encodeThresholdPreimage(makeScope(), message))
  }

  makeClientKey(name: string, random: Prng, epoch?: number): ClientKey {
    const signer = this.simulated.signer(name)
    this.listed.add(toHex(signer.publicKey))
    const bytes = (length: number): Uint8Array => random.bytes(length)
    return new ClientKey({
      scope: makeScope(epoch),
      publicKey: signer.publicKey,
      signer,
      random: bytes,
      members: this.members.length
    })
  }

  signRequest(key: ClientKey, message: ClientMessage): ClientMessage {
    const isSigned = message.kind === "request" && this.methods.get(message.method)?.signed
    return isSigned === true ? key.attachProof(message) : message
  }

  /** Remembers a signed message that a Byzantine node received, so it can misuse the signature. */
  observe(node: NodeId, from: NodeId, message: PhaseMessage): void {
    if (message.signature === undefined) return
    const seen = this.seen.get(node) ?? []
    this.seen.set(node, seen)
    seen.push({ ...message, author: message.author ?? from })
    if (seen.length > SEEN_MAX) seen.shift()
  }

  /** Signs a message as `node` would, if its phase is signed. */
  sign(node: NodeId, message: PhaseMessage, epoch?: number): PhaseMessage {
    const { signed, isThreshold } = this.methods.get(message.method)!
    if (signed !== true) return message
    const scope = makeScope(epoch)
    const signature =
      isThreshold === true
        ? this.threshold!.sign(encodeThresholdPreimage(scope, message), node)
        : this.signer(node).sign(encodePhasePreimage(scope, { ...message, author: node }))
    return { ...message, signature }
  }

  /**
   * Signs a Byzantine node's message. Usually the signature is valid, but sometimes it is missing,
   * attributed to another author, or taken from another message, possibly of an earlier epoch. The
   * share in a threshold-signed phase may also be corrupt.
   */
  signForged(node: NodeId, sent: PhaseMessage, random: Prng, epoch?: number): PhaseMessage {
    const scope = makeScope(epoch)
    const message = random.chance(300) ? this.withForgedProof(node, sent, random, scope) : sent
    const { wire: _, signature: __, ...bare } = message
    const other = random.pick(this.members)
    const method = this.methods.get(message.method)
    if (method?.signed !== true) {
      return random.chance(50) ? { ...bare, author: other } : message
    }
    const signature = this.sign(node, bare, epoch).signature!
    if (method.isThreshold === true && random.chance(250)) flipBit(signature, random)
    const seen = this.seen.get(node)?.at(random.below(SEEN_MAX))
    switch (random.below(16)) {
      case 0:
        return bare
      case 1:
        return { ...bare, author: other, signature }
      case 2:
        // Relay another author's valid message.
        return seen === undefined ? { ...bare, signature } : relocate(seen, message, {})
      case 3:
        return seen === undefined
          ? bare
          : { ...bare, author: seen.author!, signature: seen.signature! }
      case 4:
        return seen === undefined ? bare : relocate(seen, message, { index: seen.index + 1 })
      case 5:
        return seen === undefined
          ? bare
          : relocate(seen, message, { lane: message.lane, index: message.index })
      case 6:
        return seen === undefined ? bare : relocate(seen, message, { method: message.method })
      default:
        return { ...bare, signature }
    }
  }

  /** Tampers with one of the proofs that are embedded in a message, if there are any. */
  private withForgedProof(
    node: NodeId,
    outer: PhaseMessage,
    random: Prng,
    scope: SigningScope
  ): PhaseMessage {
    const method = this.methods.get(outer.method)
    if (method?.proofs === undefined) return outer
    let message: object
    try {
      message = method.input.decode(outer.body.slice())
    } catch {
      // The corrupter has already corrupted the body.
      return outer
    }
    const proofs = method.proofs(message, outer)
    if (proofs.length === 0) return outer
    this.forge(node, random.pick(proofs), random, scope)
    const { wire: _, ...rest } = outer
    return { ...rest, body: method.input.encode(message) }
  }

  /**
   * Tampers with a proof in place. This also changes the decoded message that contains the proof,
   * because the two share their buffers.
   */
  private forge(node: NodeId, proof: Proof, random: Prng, scope: SigningScope): void {
    if (proof.kind === "certificate") {
      const { thresholdSignature, body } = proof
      if (thresholdSignature !== undefined)
        return flipBit(random.pick([thresholdSignature, body]), random)
      const signatures = proof.votes.map(({ signature }) => signature)
      if (signatures.length < 2) return flipBit(proof.body, random)
      return overwrite(random.pick(signatures), random.pick(signatures))
    }
    const bytes = [proof.body, proof.signature]
    if (proof.kind === "message") return flipBit(random.pick([...bytes, proof.lane]), random)
    const others = [proof.session, proof.clientKey, proof.nonce]
    flipBit(random.chance(500) ? proof.body : random.pick([...bytes, ...others]), random)
    if (random.chance(500)) return
    // Sign the request with the node's key, to impersonate the client.
    const { publicKey, sign } = this.signer(node)
    const session = decodeLane(proof.session)
    if (random.chance(500)) overwrite(proof.clientKey, publicKey)
    overwrite(proof.signature, sign(encodeRequestPreimage(scope, { ...proof, session })))
  }
}

const overwrite = (bytes: Uint8Array, other: Uint8Array): void => {
  if (bytes.length === other.length) bytes.set(other)
}

const flipBit = (bytes: Uint8Array, random: Prng): void => {
  if (bytes.length > 0) bytes[random.below(bytes.length)]! ^= 1 << random.below(8)
}

/** Substitutes another author's message for the node's own, under the same sequence number. */
const relocate = (
  seen: PhaseMessage,
  { sequence, ackedBelow }: PhaseMessage,
  overrides: Partial<PhaseMessage>
): PhaseMessage => {
  const { wire: _, ...message } = seen
  return { ...message, sequence, ackedBelow, ...overrides }
}

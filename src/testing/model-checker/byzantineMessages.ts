import { toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { collectProofs } from "../../server/engine/types/nestedProofs.ts"
import type { MethodSpec } from "../../server/engine/types/protocol.ts"
import { getMethodId, type MethodId, type PhaseMessage } from "../../wire/messages/message.ts"
import { type Proof, unpackProof } from "../../wire/messages/signedMessage.ts"
import type { Event, EventTable } from "./automaton.ts"
import type { StateSpaceOptions } from "./stateSpaceOptions.ts"

export interface ByzantineMessage {
  readonly event: number
  /**
   * The event IDs of the correct nodes' messages whose signatures this message contains. The
   * adversary cannot forge signatures, so it may send this message only after all of them.
   */
  readonly dependencies: ReadonlyArray<number>
}

/**
 * Generates the messages that Byzantine nodes may send.
 *
 * The set of all possible messages is infinite, so the adversary reuses bodies. In each phase, it
 * may send any node any body of the right type that has appeared in a request or a phase message.
 * It cannot forge signatures. The set grows as the search discovers new messages.
 */
export class ByzantineMessages {
  readonly all: Array<ByzantineMessage> = []
  private readonly options: StateSpaceOptions
  private readonly events: EventTable
  private readonly bodies = new Map<string, Map<string, Uint8Array>>()
  /** The protocol instances of the known calls. A phase that declares no lane runs in these. */
  private readonly instances = new Map<string, Pick<PhaseMessage, "lane" | "index">>()
  /** The event IDs of the correct nodes' signed messages, by signature. */
  private readonly signed = new Map<string, number>()
  private scanned = 0

  constructor(options: StateSpaceOptions, events: EventTable) {
    this.options = options
    this.events = events
    for (const event of options.byzantineEvents ?? [])
      this.all.push({ event: events.intern(event), dependencies: [] })
  }

  /** Generates messages from newly discovered events, and returns true if it added any. */
  generate(): boolean {
    const { byzantine, spec, byzantineEvents } = this.options
    const before = this.all.length
    if (byzantine.length === 0 || byzantineEvents !== undefined) return false
    for (; this.scanned < this.events.all.length; this.scanned++)
      this.learn(this.events.all[this.scanned]!, this.scanned)
    for (const method of spec.methods.filter(({ call }) => call === "phase"))
      for (const body of this.bodies.get(getTypeName(method))?.values() ?? [])
        for (const from of byzantine) this.addMessage(from, method, body)
    return this.all.length > before
  }

  private learn(event: Event, eventId: number): void {
    if (event.kind !== "phase" && event.kind !== "request") return
    if (event.kind === "phase" && event.message.signature !== undefined)
      if (!this.options.byzantine.includes(event.from))
        this.signed.set(toHex(event.message.signature), eventId)
    const message = event.kind === "phase" ? event.message : event.request
    if (event.kind === "request") {
      const { session: lane, index } = event.request
      this.instances.set(`${lane}/${index}`, { lane, index })
    }
    const method = this.options.spec.methods.find(
      (it) => getMethodId(it.fullName) === message.method
    )!
    // A threshold signature does not name its signers. The adversary learns it from the first
    // message that contains it.
    for (const proof of method.proofs
      ? this.findProofs(method, method.input.decode(message.body))
      : []) {
      const key = proof.kind === "certificate" && proof.thresholdSignature
      if (key && !this.signed.has(toHex(key))) this.signed.set(toHex(key), eventId)
    }
    const bodies = this.bodies.get(getTypeName(method)) ?? new Map<string, Uint8Array>()
    this.bodies.set(getTypeName(method), bodies.set(`${message.body}`, message.body))
  }

  private addMessage(from: NodeId, method: MethodSpec, body: Uint8Array): void {
    const keyed = typeof method.handler === "function" ? {} : method.handler
    const message = method.input.decode(body)
    const { system, identities } = this.options
    if (this.options.byzantineMessages?.(method.name, message) === false) return
    // Every node would drop an invalid message, so it cannot affect the search.
    if (body.length > (method.maxBytes ?? body.length)) return
    if (keyed.isValid?.({ message, author: from, system }) === false) return
    const { lane } = keyed
    const instances =
      lane === undefined ? [...this.instances.values()] : [{ lane, index: keyed.index!(message) }]
    const round = keyed.round?.(message) ?? 0
    const fields = { method: getMethodId(method.fullName), round, body, ackedBelow: 1 }
    const dependencies = this.findDependencies(method, message)
    for (const instance of instances) {
      if (instance.index < 1) continue
      const phaseMessage: PhaseMessage = { kind: "phase", sequence: 1, ...instance, ...fields }
      if (method.signed === true) phaseMessage.signature = identities.getSigner(from)!(phaseMessage)
      const event = this.events.intern({ kind: "phase", from, message: phaseMessage })
      if (!this.all.some((existing) => existing.event === event))
        this.all.push({ event, dependencies })
    }
  }

  /** Returns the correct nodes' messages whose signatures appear in the proofs in `message`. */
  private findDependencies(method: MethodSpec, message: object): ReadonlyArray<number> {
    return this.findProofs(method, message).flatMap((proof) => {
      if (proof.kind === "certificate" && proof.thresholdSignature !== undefined)
        return this.signed.get(toHex(proof.thresholdSignature)) ?? []
      const votes = proof.kind === "request" ? [] : unpackProof(proof)!
      return votes.flatMap(({ signature }) => this.signed.get(toHex(signature)) ?? [])
    })
  }

  private findProofs(method: MethodSpec, message: object): ReadonlyArray<Proof> {
    const { methods } = this.options.spec
    const specOf = (id: MethodId) => methods.find(({ fullName }) => getMethodId(fullName) === id)
    return collectProofs(specOf, method, message, Number.POSITIVE_INFINITY) ?? []
  }
}

/** Returns the name of a method's input type, which protobuf-es stores in decoded messages. */
const getTypeName = ({ input }: MethodSpec): string =>
  (input.decode(new Uint8Array()) as { readonly $typeName: string }).$typeName

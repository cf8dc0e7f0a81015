import { toHex } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { tryOrUndefined } from "../../base/tryOrUndefined.ts"
import type { Position } from "../../server/engine/types/directive.ts"
import { collectProofs } from "../../server/engine/types/nestedProofs.ts"
import {
  getPhaseSpec,
  locate,
  type MethodSpec,
  makeGroupView
} from "../../server/engine/types/protocol.ts"
import { isSession, parseLaneKey } from "../../wire/messages/laneKey.ts"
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
  /** The known instances. A phase runs in these if its messages do not contain their index. */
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
    for (const method of spec.methods.filter((it) => it.call === "phase" && !it.nested?.isLocal))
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
    const { index } = message
    const lane = "lane" in message ? message.lane : message.session
    this.instances.set(`${lane}/${index}`, { lane, index })
    const method = this.options.spec.methods.find(
      (it) => getMethodId(it.fullName) === message.method
    )!
    // A threshold signature does not name its signers. The adversary learns it from the first
    // message that contains it.
    for (const proof of method.proofs
      ? this.findProofs(
          method,
          method.input.decode(message.body),
          event.kind === "phase" ? event.message : undefined
        )
      : []) {
      const key = proof.kind === "certificate" && proof.thresholdSignature
      if (key && !this.signed.has(toHex(key))) this.signed.set(toHex(key), eventId)
    }
    const bodies = this.bodies.get(getTypeName(method)) ?? new Map<string, Uint8Array>()
    this.bodies.set(getTypeName(method), bodies.set(`${message.body}`, message.body))
  }

  private addMessage(from: NodeId, method: MethodSpec, body: Uint8Array): void {
    const message = method.input.decode(body)
    const { spec, system, identities, limits = LIMITS } = this.options
    if (this.options.byzantineMessages?.(method.name, message) === false) return
    // Every node would drop an invalid message, so it cannot affect the search.
    if (body.length > (method.maxBytes ?? body.length)) return
    const { isValid } = getPhaseSpec(method)
    const received = { ...makeGroupView(spec, system, limits.bodyBytesMax), message, author: from }
    const fields = { method: getMethodId(method.fullName), body, ackedBelow: 1 }
    for (const candidate of this.listCandidates(method)) {
      const at = tryOrUndefined(() => locate(method, message, candidate))
      if (at === undefined || at.index < 1 || isValid?.(received, at) === false) continue
      const dependencies = this.findDependencies(method, message, at)
      const phaseMessage: PhaseMessage = { kind: "phase", sequence: 1, ...at, ...fields }
      if (method.signed === true) phaseMessage.signature = identities.getSigner(from)!(phaseMessage)
      const event = this.events.intern({ kind: "phase", from, message: phaseMessage })
      if (!this.all.some((existing) => existing.event === event))
        this.all.push({ event, dependencies })
    }
  }

  /** Returns a position in each instance that a phase's message does not select by itself. */
  private listCandidates(method: MethodSpec): ReadonlyArray<Position> {
    const { lane, index } = getPhaseSpec(method)
    if (index !== undefined) return [{ lane: lane!, index: 0, round: 0 }]
    const keys = method.nested?.listKeys(this.options.system.size) ?? [0]
    return [...this.instances.values()]
      .filter((it) =>
        lane === undefined ? isSession(it.lane) : parseLaneKey(it.lane).name === lane
      )
      .flatMap((instance) => keys.map((round) => ({ ...instance, round })))
  }

  /** Returns the correct nodes' messages whose signatures appear in the proofs in `message`. */
  private findDependencies(
    method: MethodSpec,
    message: object,
    at: Position
  ): ReadonlyArray<number> {
    return this.findProofs(method, message, at).flatMap((proof) => {
      if (proof.kind === "certificate" && proof.thresholdSignature !== undefined)
        return this.signed.get(toHex(proof.thresholdSignature)) ?? []
      const votes = proof.kind === "request" ? [] : unpackProof(proof)!
      return votes.flatMap(({ signature }) => this.signed.get(toHex(signature)) ?? [])
    })
  }

  private findProofs(method: MethodSpec, message: object, at?: Position): ReadonlyArray<Proof> {
    const { methods } = this.options.spec
    const specOf = (id: MethodId) => methods.find(({ fullName }) => getMethodId(fullName) === id)
    return collectProofs(specOf, method, message, Number.POSITIVE_INFINITY, at) ?? []
  }
}

/** Returns the name of a method's input type, which protobuf-es stores in decoded messages. */
const getTypeName = ({ input }: MethodSpec): string =>
  (input.decode(new Uint8Array()) as { readonly $typeName: string }).$typeName

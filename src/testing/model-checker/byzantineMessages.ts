import { hexOf } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { proofsIn } from "../../server/types/nestedProofs.ts"
import type { MethodSpec } from "../../server/types/protocol.ts"
import { type MethodId, methodId, type PhaseMessage } from "../../wire/messages/message.ts"
import { messagesIn } from "../../wire/messages/signedMessage.ts"
import type { Event, Events } from "./automaton.ts"
import type { SituationOptions } from "./stateSpace.ts"

export interface Lie {
  readonly event: number
  /** Messages of correct nodes of which it has the signature. They must have been sent before. */
  readonly needs: ReadonlyArray<number>
}

/**
 * Byzantine nodes send these messages: in each phase, to each node, every message of the right
 * type that anybody says in the group.
 */
export class Lies {
  readonly all: Array<Lie> = []
  private readonly options: SituationOptions
  private readonly events: Events
  private readonly bodies = new Map<string, Map<string, Uint8Array>>()
  /** Calls run their phases at this place. */
  private readonly places = new Map<string, Pick<PhaseMessage, "lane" | "index">>()
  /** Signed messages of correct nodes, by signature. */
  private readonly signed = new Map<string, number>()
  private heard = 0

  constructor(options: SituationOptions, events: Events) {
    this.options = options
    this.events = events
    for (const event of options.told ?? [])
      this.all.push({ event: events.number(event), needs: [] })
  }

  /** Returns true if there is something new to say. */
  invent(): boolean {
    const { byzantine, spec, told } = this.options
    const before = this.all.length
    if (byzantine.length === 0 || told !== undefined) return false
    for (; this.heard < this.events.all.length; this.heard++)
      this.hear(this.events.all[this.heard]!, this.heard)
    for (const method of spec.methods.filter(({ call }) => call === "phase"))
      for (const body of this.bodies.get(typeOf(method))?.values() ?? [])
        for (const from of byzantine) this.say(from, method, body)
    return this.all.length > before
  }

  private hear(event: Event, number: number): void {
    if (event.kind !== "phase" && event.kind !== "request") return
    if (event.kind === "phase" && event.message.signature !== undefined)
      if (!this.options.byzantine.includes(event.from))
        this.signed.set(hexOf(event.message.signature), number)
    const message = event.kind === "phase" ? event.message : event.request
    if (event.kind === "request") {
      const { session: lane, index } = event.request
      this.places.set(`${lane}/${index}`, { lane, index })
    }
    const method = this.options.spec.methods.find((it) => methodId(it.fullName) === message.method)!
    const bodies = this.bodies.get(typeOf(method)) ?? new Map<string, Uint8Array>()
    this.bodies.set(typeOf(method), bodies.set(`${message.body}`, message.body))
  }

  private say(from: NodeId, method: MethodSpec, body: Uint8Array): void {
    const keyed = typeof method.handler === "function" ? {} : method.handler
    const message = method.input.decode(body)
    const { system, identities } = this.options
    if (this.options.mayLie?.(method.name, message) === false) return
    // No node takes it, so it changes nothing.
    if (keyed.valid?.({ message, author: from, system, bytes: body.length }) === false) return
    const { lane } = keyed
    const places =
      lane === undefined ? [...this.places.values()] : [{ lane, index: keyed.index!(message) }]
    const round = keyed.round?.(message) ?? 0
    const about = { method: methodId(method.fullName), round, body, ackedBelow: 1 }
    const needs = this.shownIn(method, message)
    for (const place of places) {
      if (place.index < 1) continue
      const told: PhaseMessage = { kind: "phase", sequence: 1, ...place, ...about }
      if (method.signed === true) told.signature = identities.signerOf(from)!(told)
      const event = this.events.number({ kind: "phase", from, message: told })
      if (!this.all.some((lie) => lie.event === event)) this.all.push({ event, needs })
    }
  }

  /** Returns the messages of correct nodes that a message shows with their signatures. */
  private shownIn(method: MethodSpec, message: object): ReadonlyArray<number> {
    const { methods } = this.options.spec
    const specOf = (id: MethodId) => methods.find(({ fullName }) => methodId(fullName) === id)
    const proofs = proofsIn(specOf, method, message, Number.POSITIVE_INFINITY) ?? []
    return proofs.flatMap((proof) => {
      const shown = proof.kind === "request" ? [] : messagesIn(proof)!
      return shown.flatMap(({ signature }) => this.signed.get(hexOf(signature)) ?? [])
    })
  }
}

/** The name of a method's message type. Decoded messages of protobuf-es have it. */
const typeOf = ({ input }: MethodSpec): string =>
  (input.decode(new Uint8Array()) as { readonly $typeName: string }).$typeName

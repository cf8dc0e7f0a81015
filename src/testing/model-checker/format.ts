/** Describes a search to people. */
import { hexOf } from "../../base/bytes.ts"
import { decoded, type MethodSpec, type ProtocolSpec } from "../../server/types/protocol.ts"
import { isSession, type LaneKey, laneOfBytes, laneText } from "../../wire/messages/laneKey.ts"
import { type MethodId, methodId, type Reply } from "../../wire/messages/message.ts"
import type {
  Certificate,
  SignedMessage,
  SignedRequest
} from "../../wire/messages/signedMessage.ts"
import { plainText } from "../linearizability/formatValue.ts"
import type { End, Event, Events, Moment, Seen } from "./automaton.ts"
import type { Identities } from "./identities.ts"
import type { Choice } from "./search.ts"
import { endText } from "./stateSpace.ts"

/** Of longer values, such as digests, a text has the first bytes. */
const BYTES_MAX = 16
const BYTES_SHOWN = 4

export class Texts {
  private readonly spec: ProtocolSpec
  private readonly identities: Identities
  private readonly events: Events

  constructor(spec: ProtocolSpec, identities: Identities, events: Events) {
    this.spec = spec
    this.identities = identities
    this.events = events
  }

  /** For example `node 1 → node 2: echo {text: "a"} (call 1)`. */
  step({ to, event }: Choice): string {
    const text = this.event(event)
    const from = this.senderOf(event)
    if (from !== undefined)
      return `${from === 0 ? "client" : endText(from)} → ${endText(to)}: ${text}`
    return `${endText(to)}${event.kind !== "restart" && to > 0 ? ":" : ""} ${text}`
  }

  /** Returns who sent a message; 0: who makes the calls of the options. */
  senderOf(event: Event): End | 0 | undefined {
    if (event.kind === "request") {
      const { session, index } = event.request
      return Math.min(0, this.identities.ownerOf(session, index))
    }
    return "from" in event ? event.from : undefined
  }

  event(event: Event): string {
    switch (event.kind) {
      case "restart":
        return "starts again"
      case "clock":
        return `${event.stepMs} ms pass`
      case "timer":
        return event.name === "goes on"
          ? event.name
          : `${event.name.replace(`${this.spec.name} `, "")} fires`
      case "request": {
        const { method, body } = event.request
        return this.message(method, body)
      }
      case "reply": {
        const { code, body } = event.reply
        const { name, output } = this.called(event.reply)
        return `${name} answers ${code ?? this.value(output.decode(body))}`
      }
      case "phase": {
        const { lane, index, method, body } = event.message
        return `${this.message(method, body)} (${this.place(lane, index)})`
      }
    }
  }

  /** Writes a proof as what it proves: keys and signatures tell people nothing. */
  value(value: unknown): string {
    return plainText(value, (inner) => {
      if (inner instanceof Uint8Array && inner.length > BYTES_MAX)
        return `0x${hexOf(inner.subarray(0, BYTES_SHOWN))}…`
      switch ((inner as { readonly $typeName?: string }).$typeName) {
        case "quorate.v1.SignedRequest": {
          const { session, index, method, body } = inner as SignedRequest
          return `${this.message(method, body)} (${this.place(laneOfBytes(session), index)})`
        }
        case "quorate.v1.SignedMessage": {
          const { author, method, body } = inner as SignedMessage
          return `${this.message(method, body)} by node ${author}`
        }
        case "quorate.v1.Certificate": {
          const { method, body, votes } = inner as Certificate
          const equal = Map.groupBy(votes, (vote) => this.message(method, vote.body ?? body))
          return [...equal].map(([text, by]) => `${text} by ${nodesText(by)}`).join(", ")
        }
        default:
          return undefined
      }
    })
  }

  private message(id: MethodId, body: Uint8Array): string {
    const method = this.method(id)
    const message = method && decoded(method.input, body)
    return message === undefined ? "nonsense" : `${method!.name} ${this.value(message)}`
  }

  /** Names an instance: a call, or the index of a lane. */
  place(lane: LaneKey, index: number): string {
    if (!isSession(lane)) return `${laneText(lane)}/${index}`
    const owner = this.identities.ownerOf(lane, index)
    // A Byzantine node of a simulated run may name any call.
    if (owner === undefined) return "an invented call"
    return owner < 0 ? `${endText(owner)}, call ${index}` : `call ${owner}`
  }

  /** What a node has answered and decided, and its mistakes. */
  results({ finals, decided, wrong }: Seen): ReadonlyArray<string> {
    const decisions = decided.map(({ lane, index, items }) => {
      const commands = items.map(({ command, call }) =>
        call === undefined ? `0x${hexOf(command)}` : this.place(call.session, call.index)
      )
      return `decides ${laneText(lane)}/${index}: ${commands.join(", ")}`
    })
    const answers = finals.map((final) => {
      const { session, index, code, body } = final
      const { output } = this.called(final)
      return `answers ${this.place(session, index)}: ${code ?? this.value(output.decode(body))}`
    })
    return [...wrong, ...decisions, ...answers]
  }

  /** What the program of a client has done. */
  moment({ name, input, outcome }: Moment): string {
    const operation = `${name} ${this.value(input)}`
    if (outcome === undefined) return `begins ${operation}`
    const end = outcome.kind === "answered" ? this.value(outcome.output) : outcome.error
    return `ends ${operation}: ${end}`
  }

  /** Returns the method of a call. Its client has made a request. */
  private called({ session, index }: Pick<Reply, "session" | "index">): MethodSpec {
    const request = this.events.all.find(
      (it) => it.kind === "request" && it.request.session === session && it.request.index === index
    ) as Extract<Event, { kind: "request" }>
    return this.method(request.request.method)!
  }

  private method(id: MethodId): MethodSpec | undefined {
    return this.spec.methods.find(({ fullName }) => methodId(fullName) === id)
  }
}

const nodesText = (votes: Certificate["votes"]): string =>
  `${votes.length === 1 ? "node" : "nodes"} ${votes.map(({ author }) => author).join(", ")}`

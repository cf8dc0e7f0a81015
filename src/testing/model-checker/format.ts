/** Formats the events and values of the model checker for counterexamples and the stepper. */

import { toHex } from "../../base/bytes.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { Position } from "../../server/engine/types/directive.ts"
import {
  formatPhase,
  type MethodSpec,
  type ProtocolSpec,
  tryDecode
} from "../../server/engine/types/protocol.ts"
import { decodeLane, formatLane, isSession, type LaneKey } from "../../wire/messages/laneKey.ts"
import { getMethodId, type MethodId, type Reply } from "../../wire/messages/message.ts"
import type {
  Certificate,
  SignedMessage,
  SignedRequest
} from "../../wire/messages/signedMessage.ts"
import { formatCode } from "../../wire/status.ts"
import { formatCallKey, toCallKey } from "../invariants/callKey.ts"
import { formatCanonical } from "../linearizability/formatValue.ts"
import type { Event, EventTable, HistoryEvent, Observation, ProcessId } from "./automaton.ts"
import type { Identities } from "./identities.ts"
import type { Choice } from "./search.ts"
import { formatProcess } from "./stateSpace.ts"

/** A byte array longer than this, such as a digest, is shortened to `BYTES_SHOWN` bytes. */
const BYTES_MAX = 16
const BYTES_SHOWN = 4

export class TraceFormatter {
  private readonly spec: ProtocolSpec
  private readonly system: QuorumSystem
  private readonly identities: Identities
  private readonly events: EventTable

  constructor(
    spec: ProtocolSpec,
    system: QuorumSystem,
    identities: Identities,
    events: EventTable
  ) {
    this.system = system
    this.spec = spec
    this.identities = identities
    this.events = events
  }

  /** Formats a step on one line, as in `node 1 → node 2: echo {text: "a"} (call 1)`. */
  formatStep({ to, event }: Choice): string {
    const text = this.formatEvent(event)
    const from = this.getSender(event)
    if (from !== undefined)
      return `${from === 0 ? "client" : formatProcess(from)} → ${formatProcess(to)}: ${text}`
    return `${formatProcess(to)}${event.kind !== "restart" && to > 0 ? ":" : ""} ${text}`
  }

  /** Returns the sender of a message, where 0 is the client that makes the `calls`. */
  getSender(event: Event): ProcessId | 0 | undefined {
    if (event.kind === "request") {
      const { session, index } = event.request
      return Math.min(0, this.identities.getOwner(session, index))
    }
    return "from" in event ? event.from : undefined
  }

  formatEvent(event: Event): string {
    switch (event.kind) {
      case "restart":
        return "restarts"
      case "clock":
        return `clock advances by ${event.stepMs} ms`
      case "effect": {
        const call = event.call && ` (${this.formatInstance(event.call.session, event.call.index)})`
        return `the Effect of ${event.name} completes${call ?? ""}`
      }
      case "timer":
        return event.name === "resumes"
          ? event.name
          : `${event.name.replace(`${this.spec.name} `, "")} fires`
      case "request": {
        const { method, body, session, index } = event.request
        const name = this.identities.getCallName(session, index)
        return `${this.formatMessage(method, body)}${name === undefined ? "" : ` (${name})`}`
      }
      case "reply": {
        const { code, status, body } = event.reply
        const { name, output } = this.getCalledMethod(event.reply)
        if (code !== undefined) return `${name} replies ${formatCode(code, status)}`
        return `${name} replies ${this.formatValue(output.decode(body))}`
      }
      case "phase": {
        const { lane, index, method, body } = event.message
        const text = this.formatMessage(method, body, event.message)
        return `${text} (${this.formatInstance(lane, index)})`
      }
    }
  }

  /** Formats a value. A proof is shown as the messages that it contains, without signatures. */
  formatValue(value: unknown): string {
    return formatCanonical(value, (inner) => {
      if (inner instanceof Uint8Array && inner.length > BYTES_MAX)
        return `0x${toHex(inner.subarray(0, BYTES_SHOWN))}…`
      switch ((inner as { readonly $typeName?: string }).$typeName) {
        case "quorate.v1.SignedRequest": {
          const { session, index, method, body } = inner as SignedRequest
          return (
            `${this.formatMessage(method, body)} ` +
            `(${this.formatInstance(decodeLane(session), index)})`
          )
        }
        case "quorate.v1.SignedMessage": {
          const { author, method, body } = inner as SignedMessage
          return `${this.formatMessage(method, body)} by node ${author}`
        }
        case "quorate.v1.Certificate": {
          const { method, body, votes } = inner as Certificate
          const byMessage = Map.groupBy(votes, (vote) =>
            this.formatMessage(method, vote.body ?? body)
          )
          return [...byMessage].map(([text, by]) => `${text} by ${formatAuthors(by)}`).join(", ")
        }
        default:
          return undefined
      }
    })
  }

  private formatMessage(id: MethodId, body: Uint8Array, at?: Position): string {
    const method = this.findMethod(id)
    const message = method && tryDecode(method.input, body)
    return message === undefined
      ? "malformed message"
      : `${at ? formatPhase(method!, at, this.system) : method!.name} ${this.formatValue(message)}`
  }

  /** Names a protocol instance: a client's call, or a slot of a lane such as a replicated log. */
  formatInstance(lane: LaneKey, index: number): string {
    if (!isSession(lane)) return `${formatLane(lane)}/${index}`
    const name = this.identities.getCallName(lane, index)
    if (name !== undefined) return name
    const owner = this.identities.getOwner(lane, index)
    // In a simulation run, a Byzantine node may refer to a call that no client made.
    if (owner === 0) return formatCallKey(toCallKey(lane, index))
    return owner < 0 ? `${formatProcess(owner)}, call ${index}` : `call ${owner}`
  }

  /** Formats a node's violations, decisions and replies. */
  formatResults({ finals, decided, violations }: Observation): ReadonlyArray<string> {
    const decisions = decided.map(({ lane, index, items }) => {
      const commands = items.map(({ command, call }) =>
        call === undefined ? `0x${toHex(command)}` : this.formatInstance(call.session, call.index)
      )
      return `decided ${formatLane(lane)}/${index}: ${commands.join(", ")}`
    })
    const replies = finals.map((final) => {
      const { session, index, code, body } = final
      const { output } = this.getCalledMethod(final)
      return (
        `replied to ${this.formatInstance(session, index)}: ` +
        `${code ?? this.formatValue(output.decode(body))}`
      )
    })
    return [...violations, ...decisions, ...replies]
  }

  formatHistoryEvent({ name, input, outcome }: HistoryEvent): string {
    const operation = `${name} ${this.formatValue(input)}`
    if (outcome === undefined) return `invoked ${operation}`
    const end = outcome.kind === "ok" ? this.formatValue(outcome.output) : outcome.error
    return `completed ${operation}: ${end}`
  }

  /** Returns a call's method by looking up its request, which must be in the event table. */
  private getCalledMethod({ session, index }: Pick<Reply, "session" | "index">): MethodSpec {
    const request = this.events.all.find(
      (it) => it.kind === "request" && it.request.session === session && it.request.index === index
    ) as Extract<Event, { kind: "request" }>
    return this.findMethod(request.request.method)!
  }

  private findMethod(id: MethodId): MethodSpec | undefined {
    return this.spec.methods.find(({ fullName }) => getMethodId(fullName) === id)
  }
}

const formatAuthors = (votes: Certificate["votes"]): string =>
  `${votes.length === 1 ? "node" : "nodes"} ${votes.map(({ author }) => author).join(", ")}`

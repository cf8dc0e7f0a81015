/**
 * Validity: a command that executes under a client's call is one that the client has sent. A forged
 * command satisfies agreement, and matches a sequential execution, so no other check finds it.
 *
 * A protocol builds its commands from requests in its own way. The checker therefore compares only
 * the fields that a command and its request have in common.
 */
import { bytesEqual } from "../../base/bytes.ts"
import type { FaultModel } from "../../quorum/FaultModel.ts"
import type { CallView } from "../../server/engine/types/batch.ts"
import {
  type MethodSpec,
  type ProtocolSpec,
  tryDecode
} from "../../server/engine/types/protocol.ts"
import { decodeLane, type LaneKey } from "../../wire/messages/laneKey.ts"
import { getMethodId, type Request } from "../../wire/messages/message.ts"
import { type CallKey, toCallKey } from "./callKey.ts"
import { contrast, stringify } from "./diff.ts"

/** The requests that clients have sent, in a simulated run or in any state of a search. */
export class SentRequests {
  private readonly methods: ReadonlyArray<MethodSpec>
  private readonly model: FaultModel
  private readonly sessions = new Set<LaneKey>()
  /** A Byzantine client may send several requests for one call. */
  private readonly requests = new Map<CallKey, ReadonlyArray<Request>>()

  constructor({ methods }: ProtocolSpec, model: FaultModel) {
    this.methods = methods
    this.model = model
  }

  add(request: Request): void {
    const { session, index, method, body } = request
    const key = toCallKey(session, index)
    const known = this.requests.get(key) ?? []
    this.sessions.add(session)
    if (!known.some((it) => it.method === method && bytesEqual(it.body, body)))
      this.requests.set(key, [...known, request])
  }

  /** Describes a command that matches none of the requests of its call, or returns `undefined`. */
  findForgery(command: object, call: CallView): string | undefined {
    const session = decodeLane(call.session)
    // A member may sign requests in a session of its own.
    if (!this.sessions.has(session)) return undefined
    const requests = this.requests.get(toCallKey(session, call.index)) ?? []
    const isSent = ({ fullName }: MethodSpec) =>
      requests.some((it) => it.method === getMethodId(fullName))
    const method =
      this.methods.find(({ name }) => name === call.method) ?? this.methods.find(isSent)
    if (method === undefined || (this.model === "byzantine" && method.signed !== true))
      return undefined
    const sent = requests
      .filter((it) => it.method === getMethodId(method.fullName))
      .flatMap(({ body }) => tryDecode(method.input, body) ?? [])
    if (sent.some((request) => hasFieldsOf(command, request))) return undefined
    if (sent.length === 0) return `${stringify(command)}, but its client sent no such request`
    return `${contrast("", command, "but its client sent", sent[0]).detail.trim()}\n${HINT}`
  }
}

const HINT = "If the protocol computes a field of the command, do not name it like the request's."

/** A command may omit bytes, for example to record that the leader has rejected the request. */
const hasFieldsOf = (command: object, request: object): boolean =>
  Object.entries(command).every(([name, value]) => {
    const isOmitted = value instanceof Uint8Array && value.length === 0
    if (name.startsWith("$") || !(name in request) || isOmitted) return true
    const sent: unknown = Reflect.get(request, name)
    // Formatting a large request would take most of a simulation's time.
    if (value instanceof Uint8Array && sent instanceof Uint8Array) return bytesEqual(value, sent)
    return stringify(value) === stringify(sent)
  })

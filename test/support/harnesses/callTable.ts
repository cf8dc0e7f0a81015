/** Runs a call table in virtual time, with the test playing the role of the nodes. */
import type { ErrorCode } from "../../../src/base/errorCode.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { CallTable } from "../../../src/client/callTable.ts"
import type { CallObserver, CallPort, CallResult, CallSpec } from "../../../src/client/callTypes.ts"
import type { FaultModel } from "../../../src/quorum/FaultModel.ts"
import { first, majority } from "../../../src/quorum/Policy.ts"
import { makeQuorumSystem, type QuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { getOpenedMs, makeSessionKey } from "../../../src/wire/messages/laneKey.ts"
import type { Cancel, ClientMessage, Reply, Request } from "../../../src/wire/messages/message.ts"

export const START_MS = 1_700_000_000_000

/** The size of an empty call table. */
export const EMPTY_SIZE = { calls: 0, waiting: 0, timers: 0, sessions: 0, bytes: 0 }

/** Encodes a message as a single byte. `decode` throws on any other length. */
export const bytes = (value: number): Uint8Array => Uint8Array.of(value)
export const decode = (body: Uint8Array): number => {
  if (body.length !== 1) throw new Error(`a reply has 1 byte, not ${body.length}`)
  return body[0]!
}

export interface SentMessage {
  readonly to: NodeId
  readonly message: ClientMessage
}
export interface SentRequest extends SentMessage {
  readonly message: Request
}

/** A call as its caller sees it. */
export interface Caller<A> {
  readonly id: number
  /** The number of times that `done` was called. More than one indicates a bug. */
  ends: number
  result: CallResult<A> | undefined
}

export interface TestClientOptions {
  readonly nodes?: number
  readonly model?: FaultModel
  readonly durable?: boolean
  readonly limits?: Partial<Limits>
  readonly random?: (below: number) => number
  readonly watch?: CallObserver
}

export class TestClient {
  nowMs = START_MS
  wakeMs = Number.POSITIVE_INFINITY
  readonly system: QuorumSystem
  readonly core: CallTable
  readonly limits: Limits
  /** Links that are up. */
  readonly links = new Set<NodeId>()
  /** The sent messages that the test has not consumed yet. */
  readonly sent: Array<SentMessage> = []
  private nonce = 0

  constructor(options: TestClientOptions = {}) {
    const { nodes = 3, model = "crash", durable = true, limits, random = () => 0, watch } = options
    this.limits = { ...LIMITS, ...limits }
    this.system = makeQuorumSystem(
      Array.from({ length: nodes }, (_, i) => i + 1),
      model
    )
    this.core = new CallTable({
      system: this.system,
      durable,
      limits: this.limits,
      ports: {
        clock: { nowMs: () => this.nowMs },
        sessionKey: (ms) => makeSessionKey(ms, this.digest()),
        send: (to, message) => {
          if (!this.links.has(to)) return false
          this.sent.push({ to, message })
          return true
        },
        random,
        watch,
        wake: (atMs) => {
          this.wakeMs = atMs
        }
      }
    })
  }

  get port(): CallPort {
    const { system, core } = this
    return {
      system,
      nodes: () => core.nodes(),
      start: (spec) => {
        const id = core.start(spec)
        return () => core.cancel(id)
      }
    }
  }

  private digest(): Uint8Array {
    const digest = new Uint8Array(16)
    new DataView(digest.buffer).setUint32(0, ++this.nonce)
    return digest
  }

  up(...nodes: ReadonlyArray<NodeId>): this {
    for (const node of nodes) this.hello(node, 0)
    return this
  }

  hello(node: NodeId, expiryWatermarkMs: number, clockMs = this.nowMs): void {
    this.links.add(node)
    this.core.linkUp(node, { expiryWatermarkMs, clockMs })
  }

  down(node: NodeId, why = "connection refused"): void {
    this.links.delete(node)
    this.core.linkDown(node, why)
  }

  /** Advances time, and ticks the table only at the times that it requested. */
  pass(ms: number): void {
    const untilMs = this.nowMs + ms
    while (this.wakeMs <= untilMs) {
      this.nowMs = Math.max(this.nowMs, this.wakeMs)
      this.wakeMs = Number.POSITIVE_INFINITY
      this.core.tick()
    }
    this.nowMs = untilMs
  }

  /** Starts a call, which is a majority quorum call unless `spec` overrides that. */
  call<A = unknown>(spec: Partial<CallSpec<number, A>> = {}): Caller<A> {
    const body = bytes(1)
    const caller: { id: number; ends: number; result: CallResult<A> | undefined } = {
      id: 0,
      ends: 0,
      result: undefined
    }
    caller.id = this.core.start<number, A>({
      method: 7,
      call: "quorum",
      body: () => body,
      targets: this.system.members,
      decode,
      policy: majority<number>() as CallSpec<number, A>["policy"],
      timeoutMs: 5_000,
      ...spec,
      done: (result) => {
        caller.ends++
        caller.result = result
      }
    })
    return caller
  }

  /** Removes and returns all sent messages. */
  take(): Array<SentMessage> {
    return this.sent.splice(0)
  }

  /** Like `take`, but throws unless every message is a request. */
  asked(): Array<SentRequest> {
    return this.take().map(({ to, message }) => {
      if (message.kind !== "request") throw new Error(`node ${to} got a ${message.kind}`)
      return { to, message }
    })
  }

  /** Like `take`, but throws unless every message is a cancellation. */
  cancels(): Array<SentMessage & { readonly message: Cancel }> {
    return this.take().map(({ to, message }) => {
      if (message.kind !== "cancel") throw new Error(`node ${to} got a ${message.kind}`)
      return { to, message }
    })
  }

  reply({ to, message }: SentRequest, value: number): void {
    this.core.onReply(to, { ...makeReply(message), body: bytes(value) })
  }

  tentative({ to, message }: SentRequest, value: number): void {
    this.core.onReply(to, {
      ...makeReply(message),
      body: bytes(value),
      tentative: { index: 1, round: 0 }
    })
  }

  /** Replies with an error, which may be final or retryable depending on `code`. */
  fail({ to, message }: SentRequest, code: ErrorCode, more: Partial<Reply> = {}): void {
    this.core.onReply(to, { ...makeReply(message), code, ...more })
  }
}

const makeReply = ({ session, index }: Request): Reply => ({
  kind: "reply",
  session,
  index,
  body: new Uint8Array(0)
})

/** Returns the recipient of each message. */
export const getRecipients = (sent: ReadonlyArray<SentMessage>): Array<NodeId> =>
  sent.map(({ to }) => to)

export const getIndexes = (asked: ReadonlyArray<SentRequest>) =>
  asked.map(({ message }) => message.index)

export const getSessionStartMs = ({ message }: SentRequest): number => getOpenedMs(message.session)

/** Formats a result as "open", "ok" or "code received/needed; 1 outcome (code: detail); …". */
export const formatResult = (result: CallResult<unknown> | undefined): string => {
  if (result === undefined) return "open"
  if (result.ok) return "ok"
  const nodes = result.outcomes.map(({ node, outcome, code, detail }) => {
    const why = [code, detail].filter((part) => part !== undefined).join(": ")
    return `${node} ${outcome}${why === "" ? "" : ` (${why})`}`
  })
  const detail = result.detail === undefined ? "" : ` (${result.detail})`
  return `${result.code}${detail} ${result.received}/${result.needed}; ${nodes.join("; ")}`
}

export const unwrapResult = <A>(caller: Caller<A>): A => {
  if (!caller.result?.ok) throw new Error(`no answer: ${formatResult(caller.result)}`)
  return caller.result.value
}

/** Starts a multiparty call that completes on the first reply. */
export const callGroup = (client: TestClient) =>
  client.call({ call: "multiparty", policy: first() })
export const callNode = (client: TestClient, node: number) =>
  client.call({ call: "rpc", targets: [node], policy: first() })

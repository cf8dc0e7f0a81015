/** Runs bare engines without I/O, using JSON instead of protobuf and queues instead of links. */

import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { Engine } from "../../../src/server/engine.ts"
import type { Input } from "../../../src/server/types/input.ts"
import type { Output } from "../../../src/server/types/output.ts"
import type {
  AnyHandler,
  Codec,
  ProtocolSpec,
  StatefulSpec
} from "../../../src/server/types/protocol.ts"
import type { WalRecord } from "../../../src/server/types/walRecord.ts"
import { decodeLane, makeSessionKey } from "../../../src/wire/messages/laneKey.ts"
import type { CallKind } from "../../../src/wire/messages/message.ts"
import {
  getMethodId,
  type PeerMessage,
  type Reply,
  type Request
} from "../../../src/wire/messages/message.ts"

/** Encodes messages as JSON. As in protobuf, empty input decodes to an empty message. */
export const jsonCodec: Codec = {
  encode: (message) =>
    latin1Bytes(
      JSON.stringify(message, (_, v) =>
        v instanceof Uint8Array
          ? { hex: decodeLane(v) }
          : typeof v === "bigint"
            ? { big: String(v) }
            : v
      )
    ),
  decode: (bytes) =>
    JSON.parse(decodeLane(bytes) || "{}", (_, v) => {
      if (typeof v?.big === "string") return BigInt(v.big)
      return typeof v?.hex === "string" ? latin1Bytes(v.hex) : v
    })
}
export const latin1Bytes = (text: string): Uint8Array =>
  Uint8Array.from(text, (c) => c.charCodeAt(0))

export interface Methods {
  readonly [name: string]: readonly [
    call: CallKind,
    handler: AnyHandler,
    options?: {
      readonly forwards?: ReadonlyArray<string>
      readonly replies?: ReadonlyArray<string>
    }
  ]
}

export const makeProtocol = (
  name: string,
  methods: Methods,
  stateful?: StatefulSpec
): ProtocolSpec => {
  const phases = Object.keys(methods).filter((m) => methods[m]![0] === "phase")
  const calls = Object.keys(methods).filter((m) => methods[m]![0] === "multiparty")
  return {
    name,
    methods: Object.entries(methods).map(([method, [call, handler, options]]) => ({
      name: method,
      fullName: `${name}/${method}`,
      call,
      input: jsonCodec,
      output: jsonCodec,
      forwards: options?.forwards ?? (call === "multiparty" || call === "phase" ? phases : []),
      replies: options?.replies ?? (call === "phase" ? calls : []),
      handler
    })),
    ...(stateful && { stateful })
  }
}

/** Bracha's reliable broadcast. @source Bracha, Asynchronous Byzantine agreement protocols, 1987 */
export const bracha = makeProtocol("rb", {
  broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
  echo: [
    "phase",
    {
      agreeOn: (m) => m.text,
      agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
    }
  ],
  ready: [
    "phase",
    {
      agreeOn: (m) => m.text,
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
        quorum: ({ votes, reply }) => reply({ text: votes.value })
      }
    }
  ]
})

export const makeSession = (n: number, openedMs = 1_000): string =>
  makeSessionKey(openedMs, new Uint8Array(16).fill(n))

export const makeRequest = (
  protocol: string,
  method: string,
  message: object,
  more: Partial<Request> = {}
): Request => ({
  kind: "request",
  session: makeSession(1),
  index: 1,
  ackedBelow: 1,
  method: getMethodId(`${protocol}/${method}`),
  deadlineMs: 0,
  body: jsonCodec.encode(message),
  ...more
})

type Unstamped<T> = T extends { readonly atMs: number } ? Omit<T, "atMs"> : T

/** A group of engines. Each message waits in a queue per pair of nodes until it is delivered. */
export class EngineGroup {
  readonly engines = new Map<NodeId, Engine>()
  readonly logs = new Map<NodeId, Array<WalRecord>>()
  readonly replies: Array<{
    readonly from: NodeId
    readonly route: number
    readonly reply: Reply
  }> = []
  readonly outputs: Array<{ readonly from: NodeId; readonly output: Output }> = []
  readonly queues = new Map<string, Array<PeerMessage>>()
  atMs = 2_000
  private readonly options: { protocol: ProtocolSpec; limits: Limits; model: "crash" | "byzantine" }
  readonly ids: ReadonlyArray<NodeId>
  /** The nodes whose epoch is announced but not yet active. */
  private readonly announced: ReadonlyArray<NodeId>

  constructor(
    protocol: ProtocolSpec,
    n: number,
    model: "crash" | "byzantine",
    limits: Partial<Limits> = {},
    announced: ReadonlyArray<NodeId> = []
  ) {
    this.announced = announced
    this.ids = Array.from({ length: n }, (_, i) => i + 1)
    this.options = { protocol, model, limits: { ...LIMITS, ...limits } }
    for (const id of this.ids) this.boot(id)
    for (const a of this.ids) for (const b of this.ids) if (a < b) this.link(a, b)
  }

  /** Completes a node's oldest running Effect. Returns false if there is none. */
  run(id: NodeId): boolean {
    const started = this.outputs.find(({ from, output }) => from === id && output.kind === "run")
    if (started?.output.kind !== "run") return false
    this.outputs.splice(this.outputs.indexOf(started), 1)
    const { token, effect } = started.output as { token: number; effect: any }
    this.input(id, { kind: "effectResult", token, result: effect.effect() })
    return true
  }

  /** Starts a new engine from the node's log. */
  boot(id: NodeId, expiryWatermarkMs = 0): void {
    this.replay(id)
    this.input(id, { kind: "started", expiryWatermarkMs })
  }

  /** Creates an engine and replays the node's log, without sending it the `started` input. */
  replay(id: NodeId): Engine {
    const { protocol, limits, model } = this.options
    const engine = new Engine({
      self: id,
      system: makeQuorumSystem(this.ids, model),
      protocols: [protocol],
      limits,
      isEffect: (value: any) => typeof value?.effect === "function",
      epoch: this.announced.includes(id) ? 2 : 1,
      sign: (message) => new Uint8Array(64).fill(message.index)
    })
    const log = this.logs.get(id) ?? []
    this.logs.set(id, log)
    this.engines.set(id, engine)
    for (const record of log) {
      for (const output of engine.step({ kind: "replay", record })) this.output(id, output)
    }
    return engine
  }

  link(a: NodeId, b: NodeId): void {
    this.queues.set(`${a}>${b}`, [])
    this.queues.set(`${b}>${a}`, [])
    this.input(a, { kind: "peerUp", peer: b, storeId: `s${b}` })
    this.input(b, { kind: "peerUp", peer: a, storeId: `s${a}` })
  }

  /** Breaks a link: all messages in flight between the two are lost. */
  cut(a: NodeId, b: NodeId): void {
    this.queues.delete(`${a}>${b}`)
    this.queues.delete(`${b}>${a}`)
    this.input(a, { kind: "peerDown", peer: b })
    this.input(b, { kind: "peerDown", peer: a })
  }

  input(id: NodeId, input: Unstamped<Input>): void {
    for (const output of this.engines.get(id)!.step({ ...input, atMs: this.atMs } as Input))
      this.output(id, output)
  }

  private output(from: NodeId, output: Output): void {
    this.outputs.push({ from, output })
    if (output.kind === "store") this.logs.get(from)!.push(output.record)
    else if (output.kind === "send") this.queues.get(`${from}>${output.to}`)?.push(output.message)
    else if (output.kind === "reply")
      this.replies.push({ from, route: output.route, reply: output.reply })
  }

  call(id: NodeId, message: Request, route = 1): void {
    this.input(id, { kind: "request", route, request: message })
  }

  /** Delivers messages until none are left, with ticks so that the nodes report their progress. */
  settle(only: (from: NodeId, to: NodeId, message: PeerMessage) => boolean = () => true): void {
    for (let moved = true; moved; ) {
      moved = false
      for (const id of this.ids) this.input(id, { kind: "tick" })
      for (const [id, engine] of this.engines)
        while (engine.readsDue) this.input(id, { kind: "retryReads" })
      for (const [pair, queue] of this.queues) {
        const [from, to] = pair.split(">").map(Number) as [NodeId, NodeId]
        while (queue[0] !== undefined && only(from, to, queue[0])) {
          this.input(to, { kind: "message", from, message: queue.shift()! })
          moved = true
        }
      }
    }
  }

  /** Returns the kinds of a node's log entries in order, omitting bookkeeping about its peers. */
  logged(id: NodeId): ReadonlyArray<string> {
    const entries = this.logs.get(id)!.flatMap((record) => record.entries)
    return entries.map(({ kind }) => kind).filter((kind) => !/^(member|heard.*)$/.test(kind))
  }

  answers(): ReadonlyArray<string> {
    return this.replies
      .map(({ from, reply }) => `${from}: ${reply.code ?? decodeLane(reply.body)}`)
      .sort()
  }
}

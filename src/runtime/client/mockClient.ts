/** Runs calls against functions in place of nodes, for tests of a service's callers. */
import type { DescService } from "@bufbuild/protobuf"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Stream from "effect/Stream"
import { type ErrorCode, ranWith } from "../../base/errorCode.ts"
import { errorText } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { NodeSet } from "../../base/nodeSet.ts"
import type { CallPort, CallSpec, NodeOutcome } from "../../client/callTypes.ts"
import { makeSystem } from "../../quorum/QuorumSystem.ts"
import type { HandlerFunction } from "../../server/types/protocol.ts"
import type { MockOptions } from "../protocol/call.ts"
import { codecOf } from "../protocol/codec.ts"
import { Failed } from "../protocol/HandlerError.ts"
import { type MethodInfo, methodsOf } from "../protocol/methodOptions.ts"
import { streamMethod } from "../protocol/streamMethod.ts"
import { HandlerStreams, OpenStreams } from "../server/handlerStreams.ts"

interface AnyMock {
  readonly [method: string]: (request: object, node: NodeId) => object | undefined
}

export const mockPort = (
  service: DescService,
  nodes: AnyMock,
  options: MockOptions = {}
): CallPort => {
  const members = Array.from({ length: options.nodes ?? 4 }, (_, i) => i + 1)
  const system = makeSystem(members, options.faults ?? "byzantine")
  const methods = new Map(methodsOf(service).map((info) => [info.id, info]))
  const streams = new OpenStreams()
  const port: CallPort = {
    system,
    nodes: () => members.map((node) => ({ node, isUp: true })),
    start: (spec) => {
      const info = methods.get(spec.method)!
      if (info.streams) return readMock(info, spec, nodes, streams)
      new MockCall(port, spec, info, nodes).run()
      return () => {}
    }
  }
  return port
}

/** Answers a call that reads a stream, as the handlers of a node would. */
const readMock = <R, A>(
  info: MethodInfo,
  { targets, body, decode, done }: CallSpec<R, A>,
  nodes: AnyMock,
  streams: OpenStreams
): (() => void) => {
  const [node] = targets as [NodeId]
  const mock = nodes[info.name] ?? (() => Stream.fail(LEFT_OUT))
  const method = streamMethod(info.desc, ({ message }) => mock(message, node))
  const message = method.input.decode(body(node)!)
  const context = { message, call: { client: "" }, reply: method.output.encode }
  const answer = (method.handler as HandlerFunction)(context) as Effect.Effect<Uint8Array, Failed>
  return Effect.runCallback(Effect.provideService(answer, HandlerStreams, streams), {
    onExit: (exit) => {
      if (Exit.isSuccess(exit)) return done({ ok: true, answer: decode(exit.value) as never })
      if (Cause.hasInterrupts(exit.cause)) return
      const error = Cause.squash(exit.cause)
      const { code, detail } =
        error instanceof Failed ? error : ({ code: "poisoned", detail: errorText(error) } as const)
      const outcome = { node, outcome: "failed", code, detail, ran: "yes" } as const
      done({ ok: false, code, needed: 1, got: 0, outcomes: [outcome] })
    }
  })
}
const LEFT_OUT = new Failed({ code: "unavailable", detail: "the mock leaves it out" })

/** Calls the functions in the order of the targets, until the policy has an answer. */
class MockCall<R, A> {
  private readonly port: CallPort
  private readonly spec: CallSpec<R, A>
  private readonly info: MethodInfo
  private readonly nodes: AnyMock
  private readonly outcomes = new Map<NodeId, NodeOutcome>()

  constructor(port: CallPort, spec: CallSpec<R, A>, info: MethodInfo, nodes: AnyMock) {
    this.port = port
    this.spec = spec
    this.info = info
    this.nodes = nodes
  }

  run(): void {
    const { system } = this.port
    const { spec, info } = this
    const targets = new NodeSet(system.size)
    const bodies = spec.targets.flatMap((node) => {
      const body = spec.body(node)
      return body === undefined ? [] : [{ node, body }]
    })
    for (const { node } of bodies) targets.add(system.rank(node))
    const count = spec.policy.start(system, targets)
    for (const { node, body } of bodies) {
      const reply = this.ask(node, body)
      if (reply === undefined) continue
      const decoded = spec.decode(codecOf(info.desc.output).encode(reply))
      spec.each?.(node, decoded)
      const done = count.on(node, decoded)
      if (done !== undefined) return spec.done({ ok: true, answer: done.answer })
    }
    if (info.call === "unicast" || info.call === "multicast") {
      return spec.done({ ok: true, answer: undefined as A })
    }
    const outcomes = bodies.map(({ node }) => this.outcomes.get(node)!)
    spec.done({
      ok: false,
      code: codeOf(outcomes),
      needed: count.needed,
      got: count.got(),
      outcomes
    })
  }

  private ask(node: NodeId, body: Uint8Array): object | undefined {
    const handler = this.nodes[this.info.name]
    if (handler === undefined) return this.failed(node, "unknown_method", "the mock leaves it out")
    const reply = handler(codecOf(this.info.desc.input).decode(body), node)
    if (reply instanceof Failed) return this.failed(node, reply.code, reply.detail)
    this.outcomes.set(
      node,
      reply === undefined
        ? { node, outcome: "pending", ran: "maybe" }
        : { node, outcome: "replied", ran: "yes" }
    )
    return reply
  }

  private failed(node: NodeId, code: ErrorCode, detail: string): undefined {
    this.outcomes.set(node, { node, outcome: "failed", code, detail, ran: ranWith(code) })
  }
}

const codeOf = (outcomes: ReadonlyArray<NodeOutcome>): ErrorCode => {
  if (outcomes.some(({ outcome }) => outcome === "pending")) return "deadline_exceeded"
  const codes = new Set(outcomes.flatMap(({ code }) => (code === undefined ? [] : [code])))
  const [only] = codes
  return codes.size === 1 && only !== undefined ? only : "unavailable"
}

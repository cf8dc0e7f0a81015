/** Runs calls against mock functions instead of nodes, for testing code that uses a service. */

import type { DescService } from "@bufbuild/protobuf"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Stream from "effect/Stream"
import { type ErrorCode, getExecutionStatus } from "../../base/errorCode.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { RankSet } from "../../base/rankSet.ts"
import { selectFailure } from "../../client/callOutcome.ts"
import type { CallPort, CallSpec, Failure, TargetOutcome } from "../../client/callTypes.ts"
import type { MockOptions } from "../../protocol/call.ts"
import { getCodec } from "../../protocol/codec.ts"
import { HandlerError } from "../../protocol/HandlerError.ts"
import { HandlerStreams, OpenStreams } from "../../protocol/handlerStreams.ts"
import { getMethods, type MethodInfo } from "../../protocol/methodOptions.ts"
import { makeStreamMethod } from "../../protocol/streamMethod.ts"
import { checkWeights, makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import { toFailureReply } from "../../server/engine/handlers/directives.ts"
import type { HandlerFunction } from "../../server/engine/types/protocol.ts"
import { ResponseBuilder } from "../../wire/status.ts"

interface AnyMock {
  readonly [method: string]: (request: object, node: NodeId) => object | undefined
}

export const makeMockPort = (
  service: DescService,
  nodes: AnyMock,
  options: MockOptions = {}
): CallPort => {
  const { faults = "byzantine", weights, nodes: size = weights?.length ?? 4 } = options
  const members = Array.from({ length: size }, (_, i) => i + 1)
  if (weights !== undefined) checkWeights(weights, size)
  const getWeight = (node: NodeId) => weights?.[node - 1] ?? 1
  const system = makeQuorumSystem(members, faults, undefined, {}, undefined, getWeight)
  const methods = new Map(getMethods(service).map((info) => [info.id, info]))
  const streams = new OpenStreams()
  const port: CallPort = {
    system,
    nodes: () => members.map((node) => ({ node, isUp: true })),
    start: (spec) => {
      const info = methods.get(spec.method)!
      if (info.streams) return readMockStream(info, spec, nodes, streams)
      new MockCall(port, spec, info, nodes).run()
      return () => {}
    }
  }
  return port
}

/** Serves one read of a mocked stream, using the same stream handling as a real node. */
const readMockStream = <R, A>(
  info: MethodInfo,
  { targets, body, decode, done }: CallSpec<R, A>,
  nodes: AnyMock,
  streams: OpenStreams
): (() => void) => {
  const [node] = targets as [NodeId]
  const mock = nodes[info.name] ?? (() => Stream.fail(NOT_MOCKED))
  const method = makeStreamMethod(info.desc, ({ message }) => mock(message, node))
  const message = method.input.decode(body(node)!)
  const context = {
    message,
    call: { client: "", account: "" },
    response: new ResponseBuilder(),
    reply: method.output.encode
  }
  const response = (method.handler as HandlerFunction)(context) as Effect.Effect<
    Uint8Array,
    HandlerError
  >
  return Effect.runCallback(Effect.provideService(response, HandlerStreams, streams), {
    onExit: (exit) => {
      if (Exit.isSuccess(exit)) return done({ ok: true, value: decode(exit.value) as never })
      if (Cause.hasInterrupts(exit.cause)) return
      const error = Cause.squash(exit.cause)
      const failure =
        error instanceof HandlerError
          ? toFailure(error)
          : ({ code: "handler_threw", detail: getErrorMessage(error) } as const)
      const outcome = { node, outcome: "failed", ...failure, ran: "yes" } as const
      done({ ok: false, ...failure, needed: 1, received: 0, outcomes: [outcome] })
    }
  })
}
const toFailure = (error: HandlerError): Failure => {
  const { body: _, ...failure } = toFailureReply(error)
  return { ...failure, code: "handler_failed" }
}
const NOT_MOCKED = new HandlerError({ code: "unavailable", detail: "method is not mocked" })

/** Calls the mock function for each target in order, until the policy has a result. */
class MockCall<R, A> {
  private readonly port: CallPort
  private readonly spec: CallSpec<R, A>
  private readonly info: MethodInfo
  private readonly nodes: AnyMock
  private readonly outcomes = new Map<NodeId, TargetOutcome>()

  constructor(port: CallPort, spec: CallSpec<R, A>, info: MethodInfo, nodes: AnyMock) {
    this.port = port
    this.spec = spec
    this.info = info
    this.nodes = nodes
  }

  run(): void {
    const { system } = this.port
    const { spec, info } = this
    const targets = new RankSet(system.size)
    const bodies = spec.targets.flatMap((node) => {
      const body = spec.body(node)
      return body === undefined ? [] : [{ node, body }]
    })
    for (const { node } of bodies) targets.add(system.rank(node))
    const count = spec.policy.start(system, targets)
    for (const { node, body } of bodies) {
      const reply = this.callNode(node, body)
      if (reply === undefined) continue
      const decoded = spec.decode(getCodec(info.desc.output).encode(reply))
      spec.onReply?.(node, decoded)
      const done = count.add(node, decoded)
      if (done !== undefined) return spec.done({ ok: true, value: done.result })
    }
    if (info.call === "unicast" || info.call === "multicast") {
      return spec.done({ ok: true, value: undefined as A })
    }
    const outcomes = bodies.map(({ node }) => this.outcomes.get(node)!)
    spec.done({
      ok: false,
      ...selectFailure(getErrorCode(outcomes), outcomes, system, info.call === "multiparty"),
      needed: count.needed,
      received: count.received(),
      outcomes
    })
  }

  private callNode(node: NodeId, body: Uint8Array): object | undefined {
    const handler = this.nodes[this.info.name]
    if (handler === undefined)
      return this.recordFailure(node, { code: "unimplemented", detail: "method is not mocked" })
    const reply = handler(getCodec(this.info.desc.input).decode(body), node)
    if (reply instanceof HandlerError) return this.recordFailure(node, toFailure(reply))
    this.outcomes.set(
      node,
      reply === undefined
        ? { node, outcome: "pending", ran: "maybe" }
        : { node, outcome: "replied", ran: "yes" }
    )
    return reply
  }

  private recordFailure(node: NodeId, failure: Failure): undefined {
    const ran = getExecutionStatus(failure.code)
    this.outcomes.set(node, { node, outcome: "failed", ...failure, ran })
    this.spec.onNodeFailure?.(node, failure)
  }
}

const getErrorCode = (outcomes: ReadonlyArray<TargetOutcome>): ErrorCode => {
  if (outcomes.some(({ outcome }) => outcome === "pending")) return "deadline_exceeded"
  const codes = new Set(outcomes.flatMap(({ code }) => (code === undefined ? [] : [code])))
  const [only] = codes
  return codes.size === 1 && only !== undefined ? only : "unavailable"
}

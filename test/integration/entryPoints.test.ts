/**
 * Crosses every form of call with every entry point, and checks interceptors, metadata, errors,
 * deadlines and cancellation in each cell. docs/reference/entry-points.md describes the results.
 */

import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { inspect } from "node:util"
import { StringValueSchema } from "@bufbuild/protobuf/wkt"
import {
  Code,
  ConnectError,
  type Interceptor as ConnectInterceptor,
  createClient
} from "@connectrpc/connect"
import { codeToString } from "@connectrpc/connect/protocol-connect"
import { connectNodeAdapter, createConnectTransport } from "@connectrpc/connect-node"
import { Cause, Effect, Exit, Layer, Logger, Stream } from "effect"
import {
  type CallError,
  type CallResponse,
  type Group,
  HandlerError,
  Interceptor,
  type Transport
} from "quorate"
import { ConnectRoutes, NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import type { Outcome } from "../../src/runtime/client/interceptedCall.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedService } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv as KvService } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

// ---------------------------------------------------------------- the table

const FORMS = [
  { name: "RPC", method: "plain", kind: "unary", to: "one" },
  { name: "QUORUM", method: "read", kind: "unary", to: "all" },
  { name: "QUORUM replies", method: "read", kind: "unary", to: "all", variant: "replies" },
  { name: "QUORUM correctable", method: "read", kind: "unary", to: "all", variant: "correctable" },
  { name: "UNICAST", method: "tell", kind: "one-way", to: "one" },
  { name: "MULTICAST", method: "hint", kind: "one-way", to: "all" },
  { name: "MULTIPARTY", method: "put", kind: "multiparty", to: "all" },
  {
    name: "MULTIPARTY replies",
    method: "put",
    kind: "multiparty",
    to: "all",
    variant: "replies"
  },
  {
    name: "MULTIPARTY correctable",
    method: "put",
    kind: "multiparty",
    to: "all",
    variant: "correctable"
  },
  { name: "RPC stream", method: "follow", kind: "stream", to: "one" },
  { name: "QUORUM stream", method: "watch", kind: "stream", to: "all" }
] satisfies ReadonlyArray<Form>

interface Form {
  readonly name: string
  readonly method: "plain" | "read" | "tell" | "hint" | "put" | "follow" | "watch"
  readonly kind: "unary" | "one-way" | "multiparty" | "stream"
  readonly to: "one" | "all"
  /** Only Quorate clients have these variants. */
  readonly variant?: "replies" | "correctable"
}

const ENTRIES = [
  { entry: "a link", isStandard: false },
  { entry: "a node's port with HTTP/2", isStandard: true },
  { entry: "a node's port with HTTP/1.1", isStandard: true },
  { entry: "a mounted router", isStandard: true }
] as const

const CELLS = ENTRIES.flatMap((entry) =>
  FORMS.filter((form: Form) => !(entry.isStandard && form.variant)).map(
    (form: Form) => [form.name, entry.entry, form, entry.isStandard] as const
  )
)

// ---------------------------------------------------------------- the nodes

/** What the interceptors or the handlers do with a call. */
type Script = "succeed" | "fail" | "throw" | "reject at entry" | "reject at node"

/** Records what happens to one call on the nodes. Its ID travels in the call's metadata. */
class Probe {
  static readonly all: Array<Probe> = []
  readonly id = String(Probe.all.push(this) - 1)
  readonly script: Script
  intercepted = 0
  readonly started: Array<{ self: number; text: string; metadata: object; timeoutMs: unknown }> = []
  /** The way in which each handler had ended when its `Scope` closed. */
  readonly closed: Array<"finished" | "interrupted"> = []
  /** Handlers wait for this gate, so no node replies before the call has reached all nodes. */
  readonly gate = Promise.withResolvers<void>()

  constructor(script: Script) {
    this.script = script
  }

  static find(id: string | null | undefined): Probe {
    return Probe.all[Number(id)]!
  }
}

const SECRET = "the database password"
const details = [{ desc: StringValueSchema, value: { value: "A1" } }]
const REJECTION = { code: "permission_denied", detail: "no entry", details } as const
const FAILURE = { code: "out_of_range", detail: "no seat", details } as const

/** A request of either service. `Kv` uses the key and `Feed` uses the name. */
const makeRequest = (text: string) => ({ key: text, name: text })
const getText = (request: { key?: string; name?: string }): string => request.key ?? request.name!
const append = <R extends object>(request: R, suffix: string): R => ({
  ...request,
  ...makeRequest(getText(request) + suffix)
})

interface HandlerContext {
  readonly self: number
  readonly message: object
  readonly metadata: Interceptor.Metadata
  readonly call: object
  readonly response?: CallResponse | undefined
}

/** Records the start of a handler, and returns the Effect that carries out the call's script. */
const begin = ({ self, message, metadata, call, response }: HandlerContext) => {
  const probe = Probe.find(metadata["probe"])
  const { timeoutMs } = call as { timeoutMs?: number }
  response?.header("x-header", "first")
  response?.trailer("x-trailer", "last")
  return Effect.gen(function* () {
    yield* Effect.addFinalizer((exit) =>
      Effect.sync(() => probe.closed.push(Exit.hasInterrupts(exit) ? "interrupted" : "finished"))
    )
    probe.started.push({ self, text: getText(message), metadata, timeoutMs })
    yield* Effect.promise(() => probe.gate.promise)
    if (probe.script === "fail") yield* new HandlerError(FAILURE)
    if (probe.script === "throw") throw new Error(SECRET)
  })
}
const openStream = (context: HandlerContext) =>
  Stream.concat(Stream.make({}), Stream.unwrap(Effect.as(begin(context), Stream.empty)))

const atNode: Interceptor.ServerInterceptor = (call, next) => {
  const probe = Probe.find(call.metadata["probe"])
  probe.intercepted++
  if (probe.script === "reject at node") return new HandlerError(REJECTION)
  const [request, metadata] = [append(call.request, ", node"), { ...call.metadata, node: "yes" }]
  return Effect.map(next({ ...call, request, metadata }), (step) =>
    Interceptor.mapReply(step, () => ({ message: { labels: { reply: "replaced" } } }))
  )
}

const KvNode = Kv.protocol({
  ...unusedHandlers,
  plain: (context) => Effect.as(begin(context), context.reply({})),
  read: (context) => Effect.as(begin(context), context.reply({})),
  tell: (context) => Effect.as(begin(context), []),
  hint: (context) => Effect.as(begin(context), []),
  put: (context) => Effect.as(begin(context), context.forward.accept({})),
  accept: ({ forward }) => forward.learn({}),
  learn: ({ reply }) => reply.put({ ok: true })
})
const FeedNode = Feed.protocol({ total: ({ wait }) => wait, follow: openStream, watch: openStream })

const startNodes = (group: SocketGroup, routes: ReadonlyArray<ConnectRoutes.Routes>) =>
  Promise.all(
    group.ids.map((id) => {
      const key = group.config.nodes[0]!.key && group.keyFile(id)
      const member = NodeGroup.layerMember(group.groupFile, id, { key })
      const mounts = id === 1 ? routes.map(({ layer }) => layer) : []
      const node = Replica.layer(
        Interceptor.protocol(KvNode, atNode),
        Interceptor.protocol(FeedNode, atNode)
      )
      return group.run(id, Layer.provide(node, [member, Logger.layer([]), ...mounts]))
    })
  )

// ---------------------------------------------------------------- the clients

interface Failure {
  readonly code: string
  readonly detail?: string | undefined
  readonly details?: ReadonlyArray<string>
}
/** Everything that a caller has observed, in a form that is the same for all clients. */
class Result {
  readonly replies: Array<unknown> = []
  readonly headers: Record<string, string> = {}
  trailers: Record<string, string> = {}
  /** The failures of individual nodes, which only Quorate clients report. */
  readonly nodeFailures: Array<Failure> = []
  error: Failure | undefined
  /** The complete error, in which to search for leaked text. */
  thrown: unknown
}
type Client = (form: Form, probe: Probe, timeoutMs: number, signal: AbortSignal) => Promise<Result>

const getSeats = (error: CallError | ConnectError) =>
  (error as CallError).findDetails(StringValueSchema).map(({ value }) => value)

type AnyCall = (
  ...args: [node: number, request: object, options: object] | [request: object, options: object]
) => Effect.Effect<unknown, CallError> | Stream.Stream<unknown, CallError>

const makeQuorateClient = async (
  group: SocketGroup,
  links: Layer.Layer<Group | Transport, unknown>
): Promise<Client> => {
  const runtime = group.makeRuntime(Layer.provide(Layer.merge(Kv.layer, Feed.layer), links))
  const methods = { ...(await runtime.runPromise(Kv)), ...(await runtime.runPromise(Feed)) }
  return async ({ method, to, variant }, probe, timeout, signal) => {
    const result = new Result()
    const onOutcome = (outcome: Outcome): void => {
      Object.assign(result.headers, outcome.headers)
      Object.assign(result.trailers, outcome.trailers)
      if ("code" in outcome) result.nodeFailures.push(outcome)
    }
    const atEntry: Interceptor.ClientInterceptor = (call, next) => {
      if (probe.script === "reject at entry") return new HandlerError(REJECTION)
      const metadata = { ...call.metadata, entry: "yes" }
      return next({ ...call, request: append(call.request, ", entry"), metadata, onOutcome })
    }
    const target = methods[method] as unknown as AnyCall & Record<string, AnyCall>
    const send = variant === undefined ? target : target[variant]!
    const metadata = { probe: probe.id, caller: "yes" }
    const args = [makeRequest("caller"), { timeout, metadata }] as const
    const call = to === "one" ? send(1, ...args) : send(...args)
    const replies = Stream.isStream(call) ? call : Stream.fromEffect(call)
    const run = Stream.runForEach(replies as Stream.Stream<unknown, CallError>, (reply) =>
      Effect.sync(() => result.replies.push(reply))
    )
    const exit = await runtime.runPromiseExit(Interceptor.around(atEntry)(run), { signal })
    if (Exit.hasInterrupts(exit)) result.error = { code: "canceled" }
    else if (Exit.isFailure(exit)) {
      const error = Cause.squash(exit.cause) as CallError
      result.thrown = [error.message, error]
      result.error = { code: error.code, detail: error.detail, details: getSeats(error) }
      // Interceptors and `CallError` must agree, so the error's trailers replace the observed ones.
      result.trailers = { ...error.trailers }
    }
    return result
  }
}

/** The router's interceptor for a mounted service, and the client's for a node's own port. */
const atConnectEntry: ConnectInterceptor = (next) => (request) => {
  if (Probe.find(request.header.get("probe")).script === "reject at entry")
    throw new ConnectError(REJECTION.detail, Code.PermissionDenied, {}, details)
  request.header.set("entry", "yes")
  if (!request.stream) return next({ ...request, message: append(request.message, ", entry") })
  const { message: messages } = request
  const changed = async function* () {
    for await (const message of messages) yield append(message, ", entry")
  }
  return next({ ...request, message: changed() })
}

const makeStandardClient = (
  address: string,
  httpVersion: "1.1" | "2",
  interceptors: Array<ConnectInterceptor>
): Client => {
  const baseUrl = `http://${address}`
  const transport = createConnectTransport({ baseUrl, httpVersion, interceptors })
  const [kv, feed] = [createClient(KvService, transport), createClient(FeedService, transport)]
  return async ({ method }, probe, timeoutMs, signal) => {
    const result = new Result()
    const copyTo = (target: object) => (headers: Headers) =>
      void Object.assign(target, Object.fromEntries(headers))
    const [onHeader, onTrailer] = [copyTo(result.headers), copyTo(result.trailers)]
    const isSingleNode = String(method === "watch")
    const headers = { probe: probe.id, caller: "yes", "quorate-single-node": isSingleNode }
    const args = [
      makeRequest("caller"),
      { timeoutMs, signal, headers, onHeader, onTrailer }
    ] as const
    try {
      if (method !== "follow" && method !== "watch") result.replies.push(await kv[method](...args))
      else for await (const item of feed[method](...args)) result.replies.push(item)
    } catch (thrown) {
      const error = ConnectError.from(thrown)
      // Connect merges the headers and trailers of a failed call.
      for (const copy of [onHeader, onTrailer]) copy(error.metadata)
      result.thrown = [error, [...error.metadata]]
      const code = codeToString(error.code)
      result.error = { code, detail: error.rawMessage, details: getSeats(error) }
    }
    return result
  }
}

let clients: Record<(typeof ENTRIES)[number]["entry"], Client>
const groups: Array<SocketGroup> = []
const forwardHeaders = ["probe", "caller", "entry"]
const routes = [Kv, Feed].map((it) => ConnectRoutes.make(it, { forwardHeaders }))
const router = createServer(
  connectNodeAdapter({
    interceptors: [atConnectEntry],
    routes: (it) => routes.map(({ register }) => register(it))
  })
)

beforeAll(async () => {
  const mounted = { keys: true, security: "encrypted", allowAnonymous: "mounted" } as const
  const group = await SocketGroup.make({ ...mounted, autoClose: false })
  group.update({ clients: [group.makeKey("client")] })
  // Mounted routes close the nodes' own ports, so those ports need a second group.
  const plaintext = await SocketGroup.make({ allowAnonymous: true, autoClose: false })
  groups.push(group, plaintext)
  await Promise.all([startNodes(group, routes), startNodes(plaintext, [])])
  await once(router.listen(0, "127.0.0.1"), "listening")
  const link = NodeGroup.layerFile(group.groupFile, { key: group.keyFile("client") })
  const { port } = router.address() as AddressInfo
  clients = {
    "a link": await makeQuorateClient(group, link),
    "a node's port with HTTP/2": makeStandardClient(plaintext.address(1), "2", [atConnectEntry]),
    "a node's port with HTTP/1.1": makeStandardClient(plaintext.address(1), "1.1", [
      atConnectEntry
    ]),
    "a mounted router": makeStandardClient(`127.0.0.1:${port}`, "1.1", [])
  }
})
afterAll(async () => {
  router.close().closeAllConnections()
  await Promise.all(groups.map((group) => group.close()))
})

// ---------------------------------------------------------------- the checks

/** A check that depends on a short timeout tries the next one if the machine was too slow. */
const TIMEOUTS_MS = [100, 1_000, 10_000, 60_000]

describe.concurrent.each(CELLS)("the %s call through %s", (_, entry, form, isStandard) => {
  const { kind, to, variant } = form
  const nodes = to === "one" || (kind === "stream" && isStandard) ? [1] : [1, 2, 3]
  const hasResponse = kind === "unary" || kind === "stream"
  const whenAbandoned = kind === "one-way" ? "finished" : "interrupted"
  const hasDeadline = kind === "stream" ? isStandard : kind !== "one-way"

  const start = (script: Script, timeoutMs = LONG_TIMEOUT.timeoutMs) => {
    const [probe, controller] = [new Probe(script), new AbortController()]
    const result = clients[entry](form, probe, timeoutMs, controller.signal)
    return { probe, result, cancel: () => controller.abort() }
  }
  const awaitHandlers = (probe: Probe) =>
    eventually(() => expect(probe.started.map(({ self }) => self).toSorted()).toEqual(nodes))
  /** Makes a call whose handlers continue once all of them have started. */
  const run = async (script: Script) => {
    const { probe, result } = start(script)
    await awaitHandlers(probe)
    probe.gate.resolve()
    await eventually(() => expect(probe.closed).toEqual(nodes.map(() => "finished")))
    return { probe, result: await result }
  }
  /** Checks what happens to the handlers of a call that its caller has stopped waiting for. */
  const expectAbandoned = async (probe: Probe) => {
    if (kind === "one-way") probe.gate.resolve()
    await eventually(() => expect(probe.closed).toEqual(nodes.map(() => whenAbandoned)))
  }
  /** Checks how the caller learns that the nodes have failed its call. */
  const expectFailure = ({ error, nodeFailures }: Result, { details, ...failure }: Failure) => {
    if (kind === "one-way") expect([error, nodeFailures]).toEqual([undefined, []])
    else expect(error).toMatchObject({ ...failure, details: details ?? [] })
    if (variant === "replies") expect(nodeFailures).toMatchObject(nodes.map(() => failure))
  }

  it("passes through interceptors, which can modify or reject it", async () => {
    const { probe, result } = await run("succeed")
    expect(result.error).toBeUndefined()
    expect(probe.intercepted).toBe(nodes.length)
    for (const { text } of probe.started) expect(text).toBe("caller, entry, node")
    expect(result.replies).not.toHaveLength(0)
    // Replies from phases and the items of streams do not pass through server interceptors.
    expect(inspect(result.replies, { depth: null }).includes("replaced")).toBe(kind === "unary")

    const rejection = { ...REJECTION, details: ["A1"] }
    const atEntry = start("reject at entry")
    expect((await atEntry.result).error).toEqual(rejection)
    const atNode = start("reject at node")
    expectFailure(await atNode.result, rejection)
    await eventually(() => atNode.probe.intercepted >= (kind === "one-way" ? nodes.length : 1))
    expect([atEntry.probe.intercepted, atNode.probe.started]).toEqual([0, []])
  })

  it.each(["succeed", "fail"] as const)("carries metadata if its handlers %s", async (script) => {
    const { probe, result } = await run(script)
    for (const { metadata } of probe.started)
      expect(metadata).toEqual({ caller: "yes", probe: probe.id, entry: "yes", node: "yes" })
    expect([result.headers["x-header"], result.trailers["x-trailer"]]).toEqual(
      hasResponse ? ["first", "last"] : [undefined, undefined]
    )
  })

  it("reports a handler's error, but not the text of an exception", async () => {
    expectFailure((await run("fail")).result, { ...FAILURE, details: ["A1"] })
    const { result } = await run("throw")
    expectFailure(result, { code: "internal" })
    expect(inspect(result, { depth: null })).not.toContain(SECRET)
  })

  it(hasDeadline ? "ends at its deadline" : "has no deadline", async () => {
    const { timeoutMs: longMs } = LONG_TIMEOUT
    for (const { timeoutMs } of (await run("succeed")).probe.started) {
      if (!hasDeadline || kind === "multiparty") expect(timeoutMs).toBeUndefined()
      else expect(timeoutMs).toSatisfy((ms: number) => ms > longMs / 2 && ms <= longMs)
    }
    for (const timeoutMs of TIMEOUTS_MS) {
      const { probe, result } = start("succeed", timeoutMs)
      if (hasDeadline) {
        expect((await result).error?.code).toBe("deadline_exceeded")
        if (probe.started.length === nodes.length) return await expectAbandoned(probe)
        probe.gate.resolve()
        continue
      }
      const dueMs = performance.now() + 2 * timeoutMs
      await eventually(() => performance.now() > dueMs)
      probe.gate.resolve()
      if ((await result).error !== undefined) continue
      return await eventually(() => expect(probe.closed).toEqual(nodes.map(() => "finished")))
    }
    expect.unreachable()
  })

  it(`leaves its handlers ${whenAbandoned} when it is canceled`, async () => {
    const { probe, result, cancel } = start("succeed")
    await awaitHandlers(probe)
    // A one-way call succeeds without waiting for its handlers.
    if (kind === "one-way") await result
    cancel()
    expect((await result).error?.code).toBe(kind === "one-way" ? undefined : "canceled")
    await expectAbandoned(probe)
  })
})

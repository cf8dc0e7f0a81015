/** A service that is mounted on an application's router, and the identity of its callers. */
import { setMaxListeners } from "node:events"
import { readFileSync } from "node:fs"
import type { DescService } from "@bufbuild/protobuf"
import {
  Code,
  ConnectError,
  type Interceptor as ConnectInterceptor,
  createClient,
  createContextKey,
  createRouterTransport
} from "@connectrpc/connect"
import { createAsyncIterable } from "@connectrpc/connect/protocol"
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node"
import { Effect, Layer, Logger, Stream } from "effect"
import { type CallerIdentity, Interceptor, type Protocol } from "quorate"
import { ConnectRoutes, NodeGroup } from "quorate/platform-node"
import { type Reconfigurator, Replica } from "quorate/runtime"
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from "vitest"
import { Health } from "../../gen/grpc/health/v1/health_pb.ts"
import { ServerReflection } from "../../gen/grpc/reflection/v1/reflection_pb.ts"
import { NO_BYTES } from "../../src/base/bytes.ts"
import { encodeMetadata } from "../../src/base/metadata.ts"
import type { CallPort } from "../../src/client/callTypes.ts"
import { parseSigner } from "../../src/platform-node/keys/nodeKeys.ts"
import { first } from "../../src/quorum/Policy.ts"
import type { GroupNode } from "../../src/runtime/host/groupNode.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedService } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv as KvService } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

interface Seen {
  readonly self: number
  readonly identity: CallerIdentity | undefined
  readonly metadata: object
}
/** The calls that handlers have received, and the identities that interceptors have received. */
const seen: Array<Seen> = []
const intercepted: Array<CallerIdentity | undefined> = []
beforeEach(() => void (seen.length = intercepted.length = 0))

type Context = Omit<Seen, "identity"> & { readonly call: Pick<Seen, "identity"> }
const record = <A>({ self, call, metadata }: Context, result: A): A => {
  seen.push({ self, identity: call.identity, metadata })
  return result
}
const getIdentities = () =>
  seen.toSorted((a, b) => a.self - b.self).map(({ self, identity }) => [self, identity])

const KvNode = Kv.protocol({
  put: (context) => record(context, context.reply({ ok: true })),
  get: ({ reply }) => reply({}),
  read: (context) => record(context, context.reply({})),
  info: (context) => record(context, context.reply({})),
  hint: (context) => record(context, []),
  tell: (context) => record(context, []),
  plain: ({ reply }) =>
    Kv.use((kv) => Effect.all([kv.info(1, {}), kv.info(2, {})])).pipe(
      Effect.as(reply({})),
      Effect.orDie
    ),
  accept: { each: () => [] },
  learn: { each: () => [] }
})
const FeedNode = Feed.protocol({
  watch: (context) => record(context, Stream.concat(Stream.make({}), Stream.never)),
  follow: (context) => record(context, Stream.make({}, {})),
  total: ({ reply }) => reply({})
})
const observe: Interceptor.ServerInterceptor = (call, next) => {
  intercepted.push(call.identity)
  return next(call)
}

const USER = createContextKey("")
const authenticate: ConnectInterceptor = (next) => (request) => {
  const user = request.header.get("authorization")?.replace("Bearer ", "")
  if (user === undefined) throw new ConnectError("missing token", Code.Unauthenticated)
  request.contextValues.set(USER, user)
  return next(request)
}
const identify: NonNullable<Parameters<typeof ConnectRoutes.make>[1]>["identify"] = ({
  values
}) => ({ user: values.get(USER) })
const as = (user: string) => ({ ...LONG_TIMEOUT, headers: { authorization: `Bearer ${user}` } })
/** Returns the options for reading the called node's stream until `signal` aborts. */
const watchAs = (user: string, signal: AbortSignal) => {
  const { headers, ...options } = as(user)
  return { ...options, signal, headers: { ...headers, "quorate-single-node": "true" } }
}
const ANN = { by: 1, values: { user: "ann" } }

const connect = <S extends DescService>(service: S, routes: ConnectRoutes.Routes) =>
  createClient(
    service,
    createRouterTransport(routes.register, { router: { interceptors: [authenticate] } })
  )
const readAll = <A>(items: AsyncIterable<A>): Promise<ReadonlyArray<A>> =>
  Effect.runPromise(Stream.runCollect(Stream.fromAsyncIterable(items, (error) => error)))
const getError = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "no error",
    (error: Error) => error.message
  )

/** Starts a node from the group's files, with the given routes. */
const start = async (
  group: SocketGroup,
  id: number,
  routes: ReadonlyArray<ConnectRoutes.Routes>,
  { file = group.groupFile, ...options }: NodeGroup.MemberOptions & { file?: string } = {}
): Promise<Reconfigurator> => {
  const { promise, resolve: onStart } = Promise.withResolvers<Reconfigurator>()
  const key = group.config.nodes[0]!.key && group.keyFile(id)
  const protocols = [
    Interceptor.protocol(KvNode, observe),
    Interceptor.protocol(FeedNode, observe)
  ] as Array<Protocol<any, never>>
  const member = NodeGroup.layerMember(file, id, { key, onStart, ...options })
  const layers = [member, Logger.layer([]), ...routes.map(({ layer }) => layer)] as const
  await group.run(id, Layer.provide(Replica.layer(...protocols), [...layers]))
  return await promise
}

const MOUNTED = { keys: true, security: "encrypted", allowAnonymous: "mounted" } as const

/** Returns the client with which a node relays calls, or with which its handlers make calls. */
const getClient = (node: Reconfigurator, name: "anonymousClient" | "client"): CallPort =>
  name === "client"
    ? (node as GroupNode).services.client
    : (node as GroupNode).runtimes.get(1)![name]

/** Calls a node with an identity in the name of member `by`, and describes the outcome. */
const claim = (client: CallPort, to: number, by: number | undefined): Promise<string> =>
  new Promise((resolve) => {
    client.start({
      method: getMethodId("kv.v1.Kv/Info"),
      call: "rpc",
      targets: [to],
      body: () => NO_BYTES,
      decode: (body) => body,
      policy: first(),
      timeoutMs: 60_000,
      identity: by === undefined ? undefined : { by, values: encodeMetadata({ user: "ann" }) },
      done: (result) => resolve(result.ok ? "ok" : JSON.stringify(result))
    })
  })

const dialAs = (group: SocketGroup, owner: string | number): CallPort => {
  const signer = parseSigner(readFileSync(group.keyFile(owner), "utf8"))!
  return group.makeGroupClient({ transport: { makeKey: () => signer } })
}

const itRejectsForgedIdentities = (getGroup: () => SocketGroup, nodes: Array<Reconfigurator>) =>
  it.each([
    ["a listed client", () => dialAs(getGroup(), "client"), 1],
    ["a client with a member's key", () => dialAs(getGroup(), 3), 3],
    ["a member's handler", () => getClient(nodes[2]!, "client"), 3],
    ["the relay of a different member", () => getClient(nodes[1]!, "anonymousClient"), 3]
  ])("rejects an identity from %s", async (_, getSender, by) => {
    expect(await claim(getSender(), 1, by)).toMatch(/forged identity/)
    expect(seen).toEqual([])
  })

describe('a group with "allowAnonymous": "mounted"', () => {
  const forwardHeaders = ["x-user", "Tenant", "cookie", "quorate-identity", "mounted"]
  const kvRoutes = ConnectRoutes.make(Kv, { identify, forwardHeaders })
  const feedRoutes = ConnectRoutes.make(Feed, { identify })
  const kv = connect(KvService, kvRoutes)
  const feed = connect(FeedService, feedRoutes)
  const nodes: Array<Reconfigurator> = []
  let group: SocketGroup
  const connectToPort = (id: number) =>
    createClient(
      KvService,
      createConnectTransport({ baseUrl: `http://${group.address(id)}`, httpVersion: "2" })
    )

  beforeAll(async () => {
    group = await SocketGroup.make({ ...MOUNTED, autoClose: false })
    group.update({ clients: [group.makeKey("client")] })
    // Node 1 tries to open its own port with an option. Node 3 has a group file that does open it.
    const file = group.copyGroupFile({ clients: "any", allowAnonymous: true })
    nodes.push(await start(group, 1, [kvRoutes, feedRoutes], { allowAnonymous: true }))
    nodes.push(await start(group, 2, []), await start(group, 3, [], { file }))
    // A call does not wait for every node, so open the relay channels first.
    for (const id of group.ids)
      expect(await claim(getClient(nodes[0]!, "anonymousClient"), id, 1)).toBe("ok")
  })
  afterAll(() => group.close())

  it("runs the router's interceptors before every kind of method", async () => {
    const calls = [kv.put({}), kv.read({}), kv.info({}), kv.hint({}), kv.tell({})]
    const errors = await Promise.all([...calls, readAll(feed.follow({}))].map(getError))
    expect(errors).toEqual(Array(6).fill("[unauthenticated] missing token"))
    expect(seen).toEqual([])
  })

  it.each([
    ["put", [1, 2, 3]],
    ["hint", [1, 2, 3]],
    ["read", [1, 2, 3]],
    ["tell", [1]]
  ] as const)("passes the identity of a %s call to nodes %j", async (method, ids) => {
    await kv[method]({}, as("ann"))
    await eventually(() => expect(getIdentities()).toEqual(ids.map((id) => [id, ANN])))
    expect(intercepted).toEqual(ids.map(() => ANN))
  })

  it("passes the identity to a stream's interceptor and handler", async () => {
    expect(await readAll(feed.follow({}, as("ann")))).toHaveLength(2)
    expect(intercepted).toEqual([ANN])
    expect(getIdentities()).toEqual([[1, ANN]])
  })

  it("sends the identity with every read of a stream", async () => {
    const call = vi.spyOn((nodes[0] as GroupNode).runtimes.get(1)!.gateway, "call")
    onTestFinished(() => call.mockRestore())
    const controller = new AbortController()
    const ended = getError(readAll(feed.watch({}, watchAs("ann", controller.signal))))
    await eventually(() => call.mock.calls.length >= 2)
    controller.abort()
    await ended
    const identity = encodeMetadata(ANN.values)
    for (const [read] of call.mock.calls) expect(read.mounted).toEqual({ identity })
  })

  it("keeps the identities of concurrent callers apart", async () => {
    const users = Array.from({ length: 20 }, (_, i) => `user-${i}`)
    const headersOf = (user: string) => ({ ...as(user).headers, "x-user": user })
    await Promise.all(users.map((it) => kv.put({}, { ...as(it), headers: headersOf(it) })))
    await eventually(() => expect(seen).toHaveLength(60))
    for (const { identity, metadata } of seen)
      expect(metadata).toMatchObject({ "x-user": identity!.values["user"] })
  })

  it("forwards no credentials, and ignores headers that imitate Quorate's own", async () => {
    const forged = { "quorate-identity": "bob", mounted: "bob" }
    const headers = { ...as("ann").headers, cookie: "session=secret", ...forged }
    await kv.put({}, { ...LONG_TIMEOUT, headers })
    await eventually(() => expect(getIdentities()).toEqual([1, 2, 3].map((id) => [id, ANN])))
    expect(JSON.stringify(seen)).not.toMatch(/Bearer|secret/)
  })

  it("forwards only the listed headers, and none by default", async () => {
    const headers = { ...as("ann").headers, "x-api-key": "secret", tenant: "north" }
    await kv.info({}, { ...LONG_TIMEOUT, headers })
    await readAll(feed.follow({}, { ...LONG_TIMEOUT, headers }))
    expect(seen.map(({ metadata }) => metadata)).toEqual([{ tenant: "north" }, {}])
  })

  it("does not forward a header that an interceptor deletes", async () => {
    const strip: ConnectInterceptor = (next) => (request) => {
      request.header.delete("x-user")
      return next(request)
    }
    const transport = createRouterTransport(kvRoutes.register, {
      router: { interceptors: [strip] }
    })
    const headers = { "x-user": "secret", tenant: "north" }
    await createClient(KvService, transport).info({}, { ...LONG_TIMEOUT, headers })
    expect(seen.map(({ metadata }) => metadata)).toEqual([{ tenant: "north" }])
  })

  it("does not pass the identity on to a handler's own calls", async () => {
    await kv.plain({}, as("ann"))
    expect(getIdentities()).toEqual([1, 2].map((id) => [id, undefined]))
  })

  it("accepts an identity of 1 KiB, and rejects a larger identity", async () => {
    await kv.put({}, as("a".repeat(1_012)))
    await eventually(() => expect(seen).toHaveLength(3))
    expect(await getError(kv.put({}, as("a".repeat(1_013))))).toBe(
      "[resource_exhausted] identity is too large: 1025 bytes (limit: 1024)"
    )
  })

  it("does not mount phases", () => {
    const names: Array<string> = []
    kvRoutes.register({ rpc: ({ name }: { name: string }) => names.push(name) } as never)
    expect(names).toEqual(["Put", "Get", "Read", "Info", "Hint", "Tell", "Plain"])
  })

  it("rejects standard clients on a node's own port", async () => {
    expect(await getError(connectToPort(1).info({}))).toMatch(
      /^\[unauthenticated\] anonymous clients are not allowed on this port/
    )
    expect(seen).toEqual([])
  })

  it("answers health checks on a node's own port, but does not describe its services", async () => {
    const baseUrl = `http://${group.address(1)}`
    const transport = createGrpcTransport({ baseUrl })
    await expect(createClient(Health, transport).check({})).resolves.toHaveProperty("status")
    const request = { messageRequest: { case: "listServices", value: "" } } as const
    const { serverReflectionInfo } = createClient(ServerReflection, transport)
    const listed = JSON.stringify(
      await readAll(serverReflectionInfo(createAsyncIterable([request])))
    )
    expect(listed).toContain("grpc.health.v1.Health")
    expect(listed).not.toContain("kv.v1.Kv")
  })

  it("rejects a link from an unlisted key", async () => {
    group.makeKey("stranger")
    expect(await claim(dialAs(group, "stranger"), 1, undefined)).toMatch(/unauthorized key/)
  })

  it("serves a listed client, without an identity", async () => {
    expect(await claim(dialAs(group, "client"), 1, undefined)).toBe("ok")
    expect(getIdentities()).toEqual([[1, undefined]])
  })

  itRejectsForgedIdentities(() => group, nodes)

  it("rejects the calls that a misconfigured member relays from its own port", async () => {
    const relay = getClient(nodes[2]!, "anonymousClient")
    expect(await claim(relay, 1, undefined)).toMatch(/did not come from a mounted route/)
    expect(seen).toEqual([])
  })

  it("gives each identity its own quota of streams", async () => {
    const controller = new AbortController()
    onTestFinished(() => controller.abort())
    setMaxListeners(0, controller.signal)
    const open = (user: string) => {
      const items = feed.watch({}, watchAs(user, controller.signal))
      return getError(items[Symbol.asyncIterator]().next())
    }
    const share = Array.from({ length: 256 }, () => open("ann"))
    expect(new Set(await Promise.all(share))).toEqual(new Set(["no error"]))
    expect(await open("bob")).toBe("no error")
  })
})

describe("a Byzantine group with mounted routes", () => {
  const routes = ConnectRoutes.make(Kv, { identify })
  const nodes: Array<Reconfigurator> = []
  let group: SocketGroup

  beforeAll(async () => {
    group = await SocketGroup.make({ ...MOUNTED, faults: "byzantine", size: 4, autoClose: false })
    group.update({ clients: [group.makeKey("client")] })
    const started = group.ids.map((id) => start(group, id, id === 1 ? [routes] : []))
    nodes.push(...(await Promise.all(started)))
    for (const id of group.ids)
      expect(await claim(getClient(nodes[0]!, "anonymousClient"), id, 1)).toBe("ok")
  })
  afterAll(() => group.close())

  it("passes the identity to every node", async () => {
    await connect(KvService, routes).put({}, as("ann"))
    await eventually(() => expect(getIdentities()).toEqual(group.ids.map((id) => [id, ANN])))
  })

  it("attributes an identity that a faulty member invents to that member", async () => {
    expect(await claim(getClient(nodes[3]!, "anonymousClient"), 1, 4)).toBe("ok")
    expect(getIdentities()).toEqual([[1, { ...ANN, by: 4 }]])
  })

  itRejectsForgedIdentities(() => group, nodes)
})

describe("ConnectRoutes", () => {
  it("serves calls only while the node runs, across restarts and membership changes", async () => {
    const group = await SocketGroup.make({ ...MOUNTED, size: 1, f: 0, durable: true })
    const routes = [ConnectRoutes.make(Kv, { identify }), ConnectRoutes.make(Feed)] as const
    const call = () =>
      Promise.all([
        getError(connect(KvService, routes[0]).put({}, as("ann"))),
        getError(readAll(connect(FeedService, routes[1]).follow({}, as("ann"))))
      ])
    const unavailable = Array(2).fill("[unavailable] node is not running")
    const served = Array(2).fill("no error")
    const dataDir = group.dataDir(1)
    expect(await call()).toEqual(unavailable)
    await start(group, 1, routes, { dataDir })
    expect(await call()).toEqual(served)
    await group.stop(1)
    expect(await call()).toEqual(unavailable)

    const node = await start(group, 1, routes, { dataDir })
    expect(await call()).toEqual(served)
    await Effect.runPromise(node.change({ ...group.config, epoch: 2 }))
    seen.length = 0
    expect(await call()).toEqual(served)
    const identities = seen.map(({ identity }) => identity)
    expect(identities).toEqual(expect.arrayContaining([ANN, { by: 1, values: {} }]))

    // The routes must not suggest that they protect a service whose own port is open.
    const changes = [{ clients: "any", allowAnonymous: true }, { allowAnonymous: false }] as const
    for (const [i, change] of changes.entries()) {
      await Effect.runPromise(node.change({ ...group.config, epoch: 3 + i, ...change }))
      for (const error of await call()) expect(error).toMatch(/mounted routes are disabled/)
    }
  })

  it("returns unavailable on a removed member, and keeps serving on the others", async () => {
    const group = await SocketGroup.make({ ...MOUNTED, size: 2, f: 0, durable: true })
    // The removed member serves calls until its epoch ends, which takes a minute by default.
    const limits: object = { epochLingerMs: 1_600 }
    const routes = group.ids.map(() => ConnectRoutes.make(Kv, { identify }))
    const nodes = await Promise.all(
      group.ids.map((id) =>
        start(group, id, [routes[id - 1]!], {
          dataDir: group.dataDir(id),
          limits
        })
      )
    )
    const next = { ...group.config, epoch: 2, nodes: group.config.nodes.slice(0, 1) }
    await Promise.all(nodes.map((node) => Effect.runPromise(node.change(next))))
    const put = (id: number) => getError(connect(KvService, routes[id - 1]!).put({}, as("ann")))
    await eventually(async () => expect(await put(2)).toMatch(/^\[unavailable\]/))
    await eventually(async () => expect(await put(1)).toBe("no error"))
  })

  it.each([
    ["a closed group", { ...MOUNTED, allowAnonymous: false }, /does not accept standard clients/],
    ["an open port", { ...MOUNTED, clients: "any", allowAnonymous: true }, /could bypass/],
    ["open links", { ...MOUNTED, clients: "any", allowAnonymous: false }, /could bypass/],
    ["plaintext links", {}, /could bypass/]
  ] as const)("refuses to start a node with %s, and names the fix", async (_, options, reason) => {
    const group = await SocketGroup.make({ size: 1, f: 0, ...options })
    const error = await getError(start(group, 1, [ConnectRoutes.make(Kv)]))
    expect(error).toMatch(reason)
    expect(error).toContain('"allowAnonymous": "mounted"')
  })

  it("refuses to start a node whose own option disables the routes", async () => {
    const group = await SocketGroup.make({ ...MOUNTED, size: 1, f: 0 })
    const started = start(group, 1, [ConnectRoutes.make(Kv)], { allowAnonymous: false })
    expect(await getError(started)).toMatch(/option disables mounted routes/)
  })

  it("refuses to start a second node with the same routes", async () => {
    const group = await SocketGroup.make(MOUNTED)
    const routes = [ConnectRoutes.make(Kv)]
    await start(group, 1, routes)
    expect(await getError(start(group, 2, routes))).toMatch(/already belong to a running node/)
  })

  it("rejects a call if identify returns a value that is not a string", async () => {
    const routes = ConnectRoutes.make(Kv, { identify: () => ({ user: undefined as never }) })
    expect(await getError(connect(KvService, routes).put({}, as("ann")))).toMatch(
      /^\[internal\] invalid identity: "user" is undefined/
    )
  })
})

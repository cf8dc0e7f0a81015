/** Verifies the access table in SECURITY.md: what each caller can do in each kind of group. */

import { once } from "node:events"
import { request as requestHttp1 } from "node:http"
import { connect as connectHttp2, type OutgoingHttpHeaders } from "node:http2"
import type { DescService } from "@bufbuild/protobuf"
import {
  Code,
  ConnectError,
  type Transport as ConnectTransport,
  createClient,
  createRouterTransport,
  type Interceptor
} from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Layer, ManagedRuntime } from "effect"
import {
  type Group,
  type GroupConfig,
  type Protocol,
  Quorum,
  StateMachine,
  Transport
} from "quorate"
import { hetpaxos } from "quorate/hetpaxos"
import { paxos } from "quorate/paxos"
import { pbft } from "quorate/pbft"
import { ConnectRoutes, NodeGroup, saveBackup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { assert, expect, it, onTestFinished } from "vitest"
import { Storage as AdminService } from "../../examples/storage/gen/storage/v1/storage_pb.ts"
import { Storage as Admin } from "../../examples/storage/gen/storage/v1/storage_quorate.ts"
import { HetPaxos as HetPaxosService } from "../../gen/hetpaxos/v1/hetpaxos_pb.ts"
import { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import { Paxos as PaxosService } from "../../gen/paxos/v1/paxos_pb.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { Pbft as PbftService } from "../../gen/pbft/v1/pbft_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import type { Result } from "../../gen/quorate/v1/application_pb.ts"
import { Backup } from "../../gen/quorate/v1/backup_pb.ts"
import type { Connection, Packet } from "../../src/base/ports.ts"
import { NewPayments, newPayments } from "../sim/payments.ts"
import { readColumn } from "../support/accessTable.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** A request that is distinctive enough to be found in recorded traffic. */
const PROPOSAL = "a confidential proposal"

const unused = () => ({ kind: "wait" }) as const
/** Serves one method that only operators may call. */
const admin = Admin.protocol({
  read: ({ call, reply }) => reply({ value: call.isOperator === true ? "ok" : "not an operator" }),
  get: unused,
  write: unused,
  notify: unused,
  notifyAll: unused,
  proxyRead: unused
})

type Action = "read" | "write" | "administer"
type Try = () => Promise<unknown>
type Tries = Readonly<Record<Action, Try>>
/** Creates an in-process client on the given links. Each action throws if it is denied. */
const clientWith =
  <S>(service: Layer.Layer<S, never, Group | Transport>, consensus: StateMachine.Consensus<S>) =>
  (links: Layer.Layer<Group | Transport, unknown>): Tries => {
    const runtime = ManagedRuntime.make(
      Layer.merge(service, Admin.layer).pipe(Layer.provide(links))
    )
    onTestFinished(() => runtime.dispose())
    const { getSum, pay } = StateMachine.client(NewPayments, consensus, LONG_TIMEOUT)
    const administer = Admin.use((it) =>
      it.read({ key: PROPOSAL }, { ...LONG_TIMEOUT, policy: Quorum.first() })
    )
    return {
      read: () => runtime.runPromise(getSum({})),
      write: () => runtime.runPromise(pay({ amount: 1 })),
      administer: async () => assert.equal((await runtime.runPromise(administer)).value, "ok")
    }
  }

const THREE_OF_FOUR = { needed: 3, of: [1, 2, 3, 4] }
const KINDS = [
  {
    kind: "Crash-tolerant group",
    config: { faults: "crash" },
    size: 3,
    protocol: paxos(newPayments),
    client: clientWith(Paxos.layer, Paxos),
    service: PaxosService
  },
  {
    kind: "Byzantine group",
    config: { faults: "byzantine" },
    size: 4,
    protocol: pbft(newPayments),
    client: clientWith(Pbft.layer, Pbft),
    service: PbftService
  },
  {
    kind: "Group with learners",
    config: {
      faults: "byzantine",
      learners: { all: { quorum: THREE_OF_FOUR } },
      agree: [{ learners: ["all"], while: THREE_OF_FOUR }]
    },
    size: 4,
    protocol: hetpaxos(newPayments),
    client: clientWith(HetPaxos.layer, HetPaxos),
    service: HetPaxosService
  }
] as const

type Kind = (typeof KINDS)[number]

/** Starts a group with keys and an operator. If it allows mounts, node 1 serves `routes`. */
const start = async (
  { config, size, protocol }: Kind,
  allowAnonymous: NonNullable<GroupConfig["allowAnonymous"]>
) => {
  const group = await SocketGroup.make({ size, keys: true, durable: true, ...config })
  group.update({
    operators: [group.makeKey("operator")],
    clients: allowAnonymous === true ? "any" : [group.makeKey("listed")],
    ...(allowAnonymous && { allowAnonymous })
  })
  const routes = [protocol, Admin].map((it) => ConnectRoutes.make(it))
  const nodes = group.ids.map((id) => {
    const options = { dataDir: group.dataDir(id), watch: true }
    const member = NodeGroup.layerMember(group.groupFile, id, options)
    const mounts = id === 1 && allowAnonymous === "mounted" ? routes.map(({ layer }) => layer) : []
    const node = Replica.layer(...([protocol, admin] as Array<Protocol<any, never>>))
    return group.run(id, Layer.provide(node, [member, ...mounts]))
  })
  await Promise.all(nodes)
  const keyOf = (name: number | string) => group.keyFile(name)
  return { group, routes, file: group.groupFile, address: group.address(1), keyOf }
}
type Started = Awaited<ReturnType<typeof start>>

/** Returns the links of a client with the named key, or with a new and therefore unlisted key. */
const linksAs = ({ file, keyOf }: Started, name?: number | string) =>
  NodeGroup.layerFile(file, { key: name === undefined ? name : keyOf(name) })

type Dial = Transport["Service"]["dial"]

/** Returns the links of an operator, whose packets pass through `wrapDial`. */
const relayedLinks = (started: Started, wrapDial: (dial: Dial) => Dial) => {
  const links = linksAs(started, "operator")
  const relayed = Effect.map(Transport, (it) => ({ ...it, dial: wrapDial(it.dial) }))
  return Layer.provideMerge(Layer.effect(Transport, relayed), links)
}

const authenticate: Interceptor = (next) => (request) => {
  if (request.header.get("authorization") === "Bearer valid") return next(request)
  throw new ConnectError("invalid token", Code.Unauthenticated)
}

const connectToRouter = ({ routes }: Started, token: string): ConnectTransport => {
  const addToken: Interceptor = (next) => (request) => {
    request.header.set("authorization", `Bearer ${token}`)
    return next(request)
  }
  return createRouterTransport((router) => routes.map(({ register }) => register(router)), {
    router: { interceptors: [authenticate] },
    transport: { interceptors: [addToken] }
  })
}

/** Creates the same actions for a standard Connect client that has no key. */
const makeStandardClient = (transport: ConnectTransport, service: DescService): Tries => {
  const calls = createClient(service, transport) as unknown as Readonly<
    Record<"submit" | "read", (it: object) => Promise<Result>>
  >
  const { read } = createClient(AdminService, transport)
  const { getSum, pay } = NewPayments.method
  return {
    read: async () =>
      StateMachine.decodeResult(getSum, await calls.read(StateMachine.encodeCall(getSum, {}))),
    write: async () =>
      StateMachine.decodeResult(
        pay,
        await calls.submit(StateMachine.encodeCall(pay, { amount: 1 }))
      ),
    administer: async () => {
      const { value } = await read({}, { headers: { "quorate-single-node": "true" } })
      assert.equal(value, "ok")
    }
  }
}

/** Returns the names of the actions that succeed. The rest must be denied rather than time out. */
const listAllowed = async (tries: Readonly<Record<string, Try>>): Promise<string> => {
  const results = await Promise.all(
    Object.entries(tries).map(async ([name, attempt]) => {
      try {
        await attempt()
        return [name]
      } catch (error) {
        assert.match(String(error), /unauthenticated|operator/)
        return []
      }
    })
  )
  return results.flat().join(", ") || "nothing"
}

/** Returns a cell on which several variants of a caller must agree. */
const agree = async (variants: ReadonlyArray<Promise<string>>): Promise<string> =>
  [...new Set(await Promise.all(variants))].join(" or ")

/** Returns what a standard client can do on node 1's own port, with either version of HTTP. */
const listAllowedOnPort = ({ address }: Started, service: DescService): Promise<string> =>
  agree(
    (["1.1", "2"] as const).map((httpVersion) => {
      const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion })
      return listAllowed(makeStandardClient(transport, service))
    })
  )

const OTHER_ORIGIN = "https://evil.example"

/**
 * Returns the ways in which a page from another origin gets through to a node. A browser lets the
 * page send GET requests and simple POST requests. For any other request, and to read a response,
 * the page needs a CORS header from the server.
 */
const listAllowedForPage = async ({ address }: Started, service: DescService) => {
  const session = connectHttp2(`http://${address}`)
  onTestFinished(() => session.destroy())
  const senders = {
    "HTTP/1.1": async (method: string, path: string, headers: OutgoingHttpHeaders) => {
      const request = requestHttp1(`http://${address}${path}`, { method, headers, agent: false })
      const [response] = await once(request.end(), "response")
      return { ...response.resume().headers, ":status": response.statusCode }
    },
    "HTTP/2": async (method: string, path: string, headers: OutgoingHttpHeaders) => {
      const stream = session.request({ ":method": method, ":path": path, ...headers })
      return (await once(stream.end().resume(), "response"))[0]
    }
  }
  const [read, write] = ["Read", "Submit"].map((name) => `/${service.typeName}/${name}`)
  const [query, origin] = ["?connect=v1&encoding=json&message=%7B%7D", OTHER_ORIGIN]
  const allowed: Array<string> = []
  for (const [version, send] of Object.entries(senders)) {
    const simple = { origin, "content-type": "text/plain" }
    const preflight = { origin, "access-control-request-method": "POST" }
    for (const path of [read!, write!, `/${AdminService.typeName}/Read`]) {
      const responses = {
        GET: await send("GET", path + query, { origin }),
        POST: await send("POST", path, simple),
        OPTIONS: await send("OPTIONS", path, preflight)
      }
      for (const [method, headers] of Object.entries(responses)) {
        const hasEffect = headers[":status"] === 200 && path !== read
        if (hasEffect || "access-control-allow-origin" in headers)
          allowed.push(`${version} ${method} ${path}`)
      }
    }
  }
  return allowed.join(", ") || "nothing"
}

/**
 * Returns what a proxy, like any other on-path attacker, gains from relaying an operator's calls.
 * It searches the packets for plaintext, replays them, and modifies the packets of another client.
 */
const listAllowedForProxy = async (started: Started, { client }: Kind): Promise<string> => {
  const recorded: Array<{ dial: Dial; address: string; sent: Array<Packet> }> = []
  const frames: Array<Uint8Array> = []
  const record = (packet: Packet): Packet => {
    const copy = structuredClone(packet)
    frames.push(copy.frame)
    return copy
  }
  const wrapDial =
    (dial: Dial): Dial =>
    (address, events) => {
      const sent: Array<Packet> = []
      recorded.push({ dial, address, sent })
      const onPacket = (packet: Packet) => events.onPacket(record(packet))
      const connection = dial(address, { ...events, onPacket })
      return onSend(connection, (packet) => {
        sent.push(record(packet))
        return packet
      })
    }
  const victim = client(relayedLinks(started, wrapDial))
  assert.equal(await listAllowed(victim), "read, write, administer")
  const before = await victim.read()
  const canRead = Buffer.concat(frames).includes(PROPOSAL)

  // Each attack must end with the node closing the connection.
  const replays = recorded.map(({ dial, address, sent }) => {
    const { promise, resolve } = Promise.withResolvers<unknown>()
    const ignore = () => {}
    const events = { onPacket: ignore, onDrain: ignore, onGoAway: ignore, onClose: resolve }
    const connection = dial(address, events)
    for (const packet of sent) connection.send(packet)
    return promise
  })
  await Promise.all(replays)
  const closed = new Set<string>()
  const tamper =
    (dial: Dial): Dial =>
    (address, events) => {
      const onClose: typeof events.onClose = (...args) => {
        closed.add(address)
        events.onClose(...args)
      }
      return onSend(dial(address, { ...events, onClose }), ({ frame }) => ({
        // A record of type 23 is encrypted.
        frame: frame[0] === 23 ? frame.with(-1, frame.at(-1)! ^ 1) : frame
      }))
    }
  const forger = client(relayedLinks(started, tamper))
  const forged: Array<string> = []
  for (const [name, attempt] of Object.entries(forger)) {
    attempt().then(
      () => forged.push(name),
      () => {}
    )
  }
  await eventually(() => closed.size === started.group.ids.length)
  assert.deepEqual(await victim.read(), before)
  return [...(canRead ? ["read"] : []), ...forged].join(", ") || "nothing"
}

/** Makes a connection send the result of `change` instead of each packet. */
const onSend = (connection: Connection, change: (packet: Packet) => Packet): Connection => {
  const send = connection.send.bind(connection)
  return Object.assign(connection, { send: (packet: Packet) => send(change(packet)) })
}

it.each(KINDS)("$kind enforces the access table in SECURITY.md", async (kind) => {
  const { client, service } = kind
  const closed = await start(kind, false)
  const open = await start(kind, true)
  const mounted = await start(kind, "mounted")
  const throughRouter = (token: string) =>
    listAllowed(makeStandardClient(connectToRouter(mounted, token), service))
  const found = {
    "Anyone with network access, without a key": await listAllowedOnPort(closed, service),
    "Anyone with network access, with an unlisted key": await agree(
      [closed, mounted].map((it) => listAllowed(client(linksAs(it))))
    ),
    "An on-path attacker, such as a proxy": await listAllowedForProxy(closed, kind),
    "A listed client": await listAllowed(client(linksAs(closed, "listed"))),
    "An operator": await listAllowed(client(linksAs(closed, "operator"))),
    "A member or replica": await listAllowed(client(linksAs(closed, 2))),
    'Any client with a key, if the file has `"clients": "any"`': await listAllowed(
      client(linksAs(open))
    ),
    'A standard gRPC or Connect client, if the file also has `"allowAnonymous": true`':
      await listAllowedOnPort(open, service),
    'A standard client on a node\'s port, if the file has `"allowAnonymous": "mounted"`':
      await listAllowedOnPort(mounted, service),
    "A caller that a mounted router's interceptors accept": await throughRouter("valid"),
    "A caller that a mounted router's interceptors reject": await throughRouter("invalid"),
    "A web page from another origin, even in an open group": await listAllowedForPage(open, service)
  }
  assert.deepEqual(found, readColumn(kind.kind))
})

it("only operators can back up the state, which may contain restricted data", async () => {
  const { file, address, keyOf } = await start(KINDS[1], true)
  const backUp = (key?: string) => {
    const links = NodeGroup.layerFile(file, { key })
    return Effect.runPromise(
      Effect.provide(saveBackup("/dev/null", Pbft), Layer.provideMerge(Pbft.layer, links))
    )
  }
  const denied = /only operators may back up/
  await backUp(keyOf("operator"))
  await expect(backUp()).rejects.toThrow(denied)
  const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
  const { read } = createClient(PbftService, transport)
  for (const method of [Backup.method.prepare, Backup.method.fetch]) {
    const result = await read(StateMachine.encodeCall(method, { id: "backup" }))
    expect(() => StateMachine.decodeResult(method, result)).toThrow(denied)
  }
})

it("a former operator loses their rights once a new epoch has removed their key", async () => {
  const started = await start(KINDS[0], true)
  const former = KINDS[0].client(linksAs(started, "operator"))
  assert.equal(await listAllowed(former), "read, write, administer")
  started.group.update({ epoch: 2, operators: [] })
  await eventually(async () => (await listAllowed(former)) === "read, write")
})

/**
 * The remote client of a replicated service, over real sockets. behavior.test.ts covers what it has
 * in common with a replica, and clientAccess.test.ts covers its credentials.
 */
import { randomUUID } from "node:crypto"
import { once } from "node:events"
import { type AddressInfo, connect as connectTcp, createServer } from "node:net"
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { createClient, type Client as RpcClient } from "@connectrpc/connect"
import { Schema } from "effect"
import { Table } from "quorate"
import { command, connect, OutcomeUnknownError, replicated } from "quorate-replicated"
import { afterAll, beforeAll, describe, expect, expectTypeOf, it, onTestFinished, vi } from "vitest"
import { LIMITS } from "../../../../src/base/limits.ts"
import { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
import { decodeState, encodeState } from "../../../../src/state/stateCodec.ts"
import { eventually, LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { SocketGroup } from "../../../../test/support/sockets/socketGroup.ts"
import { SILENT } from "../../../../test/support/telemetry/logLines.ts"
import { ATTEMPT_TIMEOUT_MS } from "../../src/client/channel.ts"
import { FEEDS_MAX } from "../../src/client/remoteClient.ts"
import { StallDetector } from "../../src/client/stallDetector.ts"
import { Change_Kind, Clients } from "../../src/gen/replicated/v1/clients_pb.ts"
import { Inspection } from "../../src/gen/replicated/v1/inspection_pb.ts"
import { EXPORTS_MAX, Exports } from "../../src/inspectionLimits.ts"
import { ServiceReplica } from "../../src/replica.ts"

const Order = Schema.toStandardSchemaV1(Schema.Struct({ seat: Schema.String, user: Schema.String }))

const define = (name: string, step: number) =>
  replicated({
    name,
    state: () => ({ count: 0, owners: new Table<string>() }),
    commands: {
      add: (state, _: null) => (state.count += step),
      book: command(Order, ({ owners }, { seat, user }) => void owners.set(seat, user)),
      pad: (_, length: number) => "x".repeat(length)
    },
    queries: { owner: ({ owners }, seat: string) => owners.get(seat) }
  })
const seats = define("seats", 1)
type Node = Awaited<ReturnType<typeof seats.start>>
type Client = ReturnType<typeof seats.connect>

const closing = <A extends { readonly close: () => Promise<void> }>(client: A): A => {
  onTestFinished(client.close)
  return client
}
/** An object that repeats its key, so that it decodes to a small value. */
const PADDED_INPUT = Buffer.from(encodeState({ a: "x".repeat(1_040_000), b: 0 }))
PADDED_INPUT.write("a", PADDED_INPUT.lastIndexOf("b"))
/** Returns the fields with which a client of the first version identifies itself to a cluster. */
const describeCaller = async (client: RpcClient<typeof Clients>) => {
  return { version: 1, oldestVersion: 1, cluster: (await client.describe({})).cluster }
}
const range = (from: number, count: number) => Array.from({ length: count }, (_, i) => from + i)

/** Takes the results of the next `count` commands from a feed. */
const take = async (feed: ReturnType<Client["changes"]>, count: number) => {
  const results: Array<unknown> = []
  for await (const event of feed) {
    results.push("result" in event ? event.result : event)
    if (results.length === count) break
  }
  return results
}

describe("a remote client", () => {
  let group: SocketGroup
  let nodes: Array<Node>
  const start = (id: number) =>
    seats.start({ nodes: group.addresses, id, dataDir: group.dataDir(id), logger: SILENT })
  beforeAll(async () => {
    group = await SocketGroup.make({ autoClose: false })
    nodes = await Promise.all(group.ids.map(start))
  })
  afterAll(async () => {
    await Promise.all(nodes.map((node) => node.stop()))
    await group.close()
  })

  it("works as its guide shows", async () => {
    const [addresses, signal] = [group.addresses, AbortSignal.timeout(LONG_TIMEOUT.timeoutMs)]
    let position = nodes[0]!.position
    const [replaceAll, apply] = [vi.fn(), vi.fn((..._: Array<unknown>) => void client.close())]
    const client = seats.connect({ nodes: addresses })
    await client.commands.book({ seat: "1A", user: "ann" }, { idempotencyKey: "order-7" })
    const owner = await client.queries.owner("1A")
    for await (const event of client.changes({ after: position, signal })) {
      if (event.reset !== undefined) await replaceAll(event.reset)
      else await apply(event.command, event.result)
      position = event.position
    }
    expect([owner, apply.mock.calls]).toEqual(["ann", [["book", undefined]]])
    expect(await nodes[0]!.read(() => nodes[0]!.position)).toBe(position)
  })

  it("needs only the service's type, in which case a replica validates the input", async () => {
    const addresses = group.addresses
    const client = connect<typeof seats>({ name: "seats", nodes: addresses })
    expect(await Promise.resolve(closing(client))).toBe(client)
    expect((await client.commands.pad(900_000, LONG_TIMEOUT)).length).toBe(900_000)
    expectTypeOf(client).toEqualTypeOf<Client>()
    const invalid = client.commands.book({ seat: 1 as never, user: "ann" })
    await expect(invalid).rejects.toMatchObject({ statusCode: 400, issues: [{ path: ["seat"] }] })
    await expect(Reflect.get(client.commands, "cancel")(null)).rejects.toThrow(
      /has no command "cancel"/
    )
  })

  it("moves its feed away from a replica that has lost its quorum", async () => {
    const client = closing(seats.connect({ nodes: group.address(1) }))
    const [isolated, stalled] = [new Set<unknown>(), Promise.withResolvers<void>()]
    const { catchUpWithin } = ServiceReplica.prototype
    onTestFinished(() => void vi.restoreAllMocks())
    vi.spyOn(ServiceReplica.prototype, "changes").mockImplementationOnce(async function* (
      this: unknown
    ) {
      isolated.add(this)
      stalled.resolve()
      await new Promise(() => {})
    })
    vi.spyOn(ServiceReplica.prototype, "catchUpWithin").mockImplementation(function (
      this: unknown,
      ...args
    ) {
      return isolated.has(this) ? new Promise(() => {}) : catchUpWithin.apply(this, args)
    })
    const next = client.changes().next()
    await stalled.promise
    const startMs = performance.now()
    const result = await nodes[1]!.commands.add(null, LONG_TIMEOUT)
    expect((await next).value).toMatchObject({ result })
    expect(performance.now() - startMs).toBeLessThan(ATTEMPT_TIMEOUT_MS)
  })

  it("moves to the leader, whichever replica it was given", async () => {
    const call = vi.spyOn(ServiceReplica.prototype, "call")
    onTestFinished(() => call.mockRestore())
    for (const address of group.addresses) {
      const client = closing(seats.connect({ nodes: address }))
      await eventually(async () => {
        await client.commands.add(null)
        return (call.mock.contexts.at(-1) as ServiceReplica<unknown>).isLeader
      })
    }
  })

  it.each(["closes", "stalls"])("executes a command once if its connection %s", async (fault) => {
    const before = await nodes[0]!.commands.add(null)
    let isDropping = false
    const proxy = createServer((client) => {
      const server = connectTcp(group.port(1), "127.0.0.1").on("error", () => {})
      client.on("error", () => {}).on("close", () => server.destroy())
      client.pipe(server).on("data", (chunk) => {
        isDropping ||= nodes[0]!.state.count > before
        if (!isDropping) client.write(chunk)
        else if (fault === "closes") client.destroy()
      })
    }).listen(0, "127.0.0.1")
    onTestFinished(() => void proxy.close())
    await once(proxy, "listening")
    const { port } = proxy.address() as AddressInfo
    const client = closing(seats.connect({ nodes: `127.0.0.1:${port}` }))
    const watch = vi.spyOn(StallDetector.prototype, "watch")
    onTestFinished(() => watch.mockRestore())
    expect(await client.commands.add(null, LONG_TIMEOUT)).toBe(before + 1)
    // The client must abandon a stalled connection instead of waiting for the attempt to time out.
    const [attempt] = watch.mock.settledResults
    if (fault === "stalls") expect(String(attempt!.value)).toContain("replica is unresponsive")
    expect([isDropping, await nodes[0]!.read(({ count }) => count)]).toEqual([true, before + 1])
  })

  it("loses and repeats no command or event while every replica restarts", async () => {
    const client = closing(seats.connect({ nodes: group.address(1) }))
    const before = await client.commands.add(null, LONG_TIMEOUT)
    const [feed, results] = [client.changes(), [] as Array<number>]
    const followed: Array<unknown> = []
    const follow = async () => {
      for await (const event of feed) followed.push("result" in event && event.result)
    }
    const following = follow()
    let isRestarting = true
    const load = async () => {
      while (isRestarting) results.push(await client.commands.add(null, LONG_TIMEOUT))
    }
    const loading = Promise.all([load(), load(), load()])
    for (const id of group.ids) {
      await nodes[id - 1]!.stop()
      const count = results.length
      await eventually(() => results.length > count + 3)
      nodes[id - 1] = await start(id)
    }
    isRestarting = false
    await loading
    const expected = range(before + 1, results.length)
    expect(results.sort((a, b) => a - b)).toEqual(expected)
    await eventually(() => expect(followed).toEqual(expected))
    await client.close()
    await following
  })

  it("resets its feed to a large state under load if the position is unknown", async () => {
    const [client, node] = [closing(seats.connect({ nodes: group.addresses })), nodes[0]!]
    const user = "u".repeat(150_000)
    for (const seat of ["a", "b", "c", "d"]) await node.commands.book({ seat, user }, LONG_TIMEOUT)
    let isLoading = true
    const load = async () => {
      while (isLoading) await node.commands.add(null, LONG_TIMEOUT)
    }
    const loading = Promise.all([load(), load()])
    const [first, ...rest] = await take(client.changes({ after: "1@another group" }), 4)
    isLoading = false
    await loading
    const { reset } = first as { readonly reset: Node["state"] }
    expect(reset.owners.get("d")).toBe(user)
    expect(rest).toEqual(range(reset.count + 1, 3))
  })

  it("does not make a replica keep the state of a reset while the feed stays open", async () => {
    setFlagsFromString("--expose-gc")
    const collectGarbage: () => void = runInNewContext("gc")
    const raw = createClient(Clients, makeRpcTransport(group.address(1), undefined))
    const done = new AbortController()
    onTestFinished(() => done.abort())
    await nodes[0]!.commands.add(null)
    const state = new WeakRef(nodes[0]!.state)
    const feed = raw.changes(await describeCaller(raw), { signal: done.signal })
    const messages = feed[Symbol.asyncIterator]()
    while ((await messages.next()).value.kind !== Change_Kind.RESET);
    await eventually(async () => {
      await nodes[0]!.commands.add(null)
      collectGarbage()
      return state.deref() === undefined
    })
  })

  it("gets a reset, and an operator a backup, despite many slow readers", async () => {
    const done = new AbortController()
    onTestFinished(() => done.abort())
    const { signal } = done
    onTestFinished(() => void vi.restoreAllMocks())
    const opened = vi.spyOn(ServiceReplica.prototype, "changes")
    // Socket buffers would absorb the whole state, so keep the readers' slots from being released.
    vi.spyOn(Exports.prototype, "delete").mockImplementation(() => {})
    const dial = () => makeRpcTransport(group.address(1), undefined)
    for (let reader = 0; reader < EXPORTS_MAX; reader++) {
      await nodes[0]!.commands.add(null, LONG_TIMEOUT)
      const slow = createClient(Clients, dial())
      const feed = slow.changes(await describeCaller(slow), { signal })
      await feed[Symbol.asyncIterator]().next()
    }
    const before = await nodes[0]!.commands.add(null, LONG_TIMEOUT)
    const raw = createClient(Clients, dial())
    const kinds = new Set<Change_Kind>()
    for await (const { kind, data } of raw.changes(await describeCaller(raw), { signal })) {
      kinds.add(kind)
      if (kind === Change_Kind.COMMAND && decodeState(data) === before) break
    }
    expect([...kinds]).toEqual([Change_Kind.STATE_PIECE, Change_Kind.RESET, Change_Kind.COMMAND])

    const idle = { ...(await describeCaller(raw)), after: nodes[0]!.position }
    for (const client of range(0, 4).map(() => createClient(Clients, dial())))
      for (const _ of range(0, FEEDS_MAX))
        client
          .changes(idle, { signal })
          [Symbol.asyncIterator]()
          .next()
          .catch(() => {})
    // The clients at one address can hold half of the streams.
    await eventually(() => opened.mock.calls.length >= LIMITS.streamsMax / 2)
    const backup = createClient(Inspection, dial()).getState({ entriesMax: 0 })
    expect((await backup[Symbol.asyncIterator]().next()).value.info.name).toBe("seats")
  })

  it("rejects a group that runs a different service", async () => {
    const client = closing(define("trains", 1).connect({ nodes: group.addresses }))
    const message = /wrong service: the group runs "seats", not "trains"/
    await expect(client.commands.add(null, LONG_TIMEOUT)).rejects.toThrow(message)
    await expect(client.changes({ after: 0 }).next()).rejects.toThrow(message)
  })

  it("explains a timeout", async () => {
    const client = closing(seats.connect({ nodes: "127.0.0.1:1" }))
    await eventually(async () => {
      const error = await client.commands.add(null, { timeoutMs: 50 }).catch((error) => error)
      expect(error).toBeInstanceOf(OutcomeUnknownError)
      expect(error.message).toMatch(/timed out .*127\.0\.0\.1:1: connection refused/)
    })
  })

  it.each([
    [{ id: "" }, /invalid call ID/],
    [{ id: "x".repeat(65) }, /invalid call ID/],
    [{ name: "x".repeat(256) }, /invalid command name/],
    [{ idempotencyKey: "" }, /invalid idempotency key/],
    [{ input: Uint8Array.of(255, 255) }, /malformed input/],
    [{ name: "cancel" }, /has no command "cancel"/],
    [{ input: encodeState(new Set(range(0, 257))) }, /more than 256 numeric keys/],
    [{ input: encodeState("x".repeat(1_000_001)) }, /input is too large/],
    [{ input: PADDED_INPUT }, /input is too large/],
    [{ name: "book", isValidated: true }, /rejects the input of "book"/],
    [{ version: 0 }, /the service is at version 1/],
    [{ isQuery: true }, /has no query "add"/]
  ])("is not trusted by the replica, which rejects invalid request %#", async (fields, message) => {
    const raw = createClient(Clients, makeRpcTransport(group.address(2), undefined))
    const { outcome } = await raw.execute({
      ...(await describeCaller(raw)),
      id: randomUUID(),
      name: "add",
      input: encodeState(null),
      ...fields
    })
    expect(outcome).toMatchObject({
      case: "rejection",
      value: { message: expect.stringMatching(message) }
    })
  })
})

it("feeds that are open or opening continue while the cluster grows", async () => {
  const group = await SocketGroup.make()
  const start = async (id: number) => {
    const nodes = group.addresses.slice(0, id)
    const node = await seats.start({ nodes, id, dataDir: group.dataDir(id), logger: SILENT })
    onTestFinished(() => node.stop())
  }
  await start(1)
  const client = closing(seats.connect({ nodes: group.address(1) }))
  const following = take(client.changes({ after: "" }), 3)
  let isGrowing = true
  const reopen = async () => {
    while (isGrowing) await take(client.changes({ after: "" }), 1)
  }
  const reopening = reopen()
  for (const id of [2, 3]) {
    await start(id)
    await client.commands.add(null, LONG_TIMEOUT)
  }
  isGrowing = false
  await reopening
  expect((await following).slice(1)).toEqual([1, 2])
})

it("a client receives only the results of the versions that its types describe", async () => {
  const group = await SocketGroup.make({ size: 1 })
  const access = { nodes: group.addresses }
  const options = { ...access, dataDir: group.dataDir(1), logger: SILENT }
  const next = replicated({
    name: "seats",
    version: 2,
    previous: seats,
    state: () => ({ total: 0 }),
    migrate: ({ count }) => ({ total: 100 * count }),
    commands: {
      add: (state, _: null) => ({ total: ++state.total }),
      book: command(Schema.toStandardSchemaV1(Schema.Struct({ price: Schema.Number })), () => {})
    },
    queries: { owner: () => 0 }
  })
  const old = await seats.start(options)
  const client = closing(seats.connect(access))
  const typed = closing(connect<typeof seats>({ name: "seats", ...access }))
  const feed = client.changes()
  expect(await client.commands.add(null, LONG_TIMEOUT)).toBe(1)
  await old.stop()
  const node = await next.start(options)
  onTestFinished(node.stop)
  expect(await client.commands.add(null, LONG_TIMEOUT)).toBe(2)
  const upgraded = closing(next.connect(access))
  const latest = closing(connect<typeof next>({ name: "seats", versions: [2], ...access }))
  const first = await upgraded.commands.add(null, { idempotencyKey: "a" })
  expectTypeOf(first).toEqualTypeOf<number | { total: number }>()
  expect(first).toBe(3)
  await upgraded.commands.book({ seat: "1A", user: "ann" } as never)
  await expect(latest.commands.add(null)).rejects.toThrow(/finalize the upgrade/)

  await node.finalizeUpgrade()
  const outdated = { name: "RejectedError", message: expect.stringMatching(/upgrade the caller/) }
  for (const { commands, queries } of [client, typed]) {
    await expect(commands.add(null, LONG_TIMEOUT)).rejects.toMatchObject(outdated)
    await expect(queries.owner("1A", LONG_TIMEOUT)).rejects.toMatchObject(outdated)
  }
  expect(await latest.commands.add(null, LONG_TIMEOUT)).toEqual({ total: 301 })
  expect(await client.commands.add(null, { idempotencyKey: "a" })).toBe(3)
  const retried = latest.commands.add(null, { idempotencyKey: "a" })
  await expect(retried).rejects.toThrow(/unknown: it has a result of version 1/)
  for (const result of [1, 2, 3, undefined])
    expect((await feed.next()).value).toMatchObject({ result })
  await expect(feed.next()).rejects.toMatchObject(outdated)
  const { value } = await latest.changes({ after: 0 }).next()
  expect(value).toMatchObject({ reset: { total: 301 } })
})

it.each([
  [{}, /at least one address/],
  [{ nodes: [] }, /at least one address/],
  [{ nodes: "http://a:1" }, /invalid address/],
  [{ nodes: "10.0.0.1:7100" }, /missing "clientKey"/],
  [{ nodes: "a:1", clientKey: "the replicas' own long secret" }, /invalid "clientKey"/],
  [{ nodes: "a:1", clientKey: "a", security: "plaintext" }, /mutually exclusive/],
  [{ nodes: "a:1", tls: { ca: "ca.pem" } }, /missing "tls.cert"/]
])("connect rejects the options %o", (options, message) => {
  expect(() => seats.connect(options as never)).toThrow(message)
})

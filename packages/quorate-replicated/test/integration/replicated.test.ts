/** `quorate-replicated` with replicas in one process and real sockets. */
import { join } from "node:path"
import { Effect, Layer, Schema } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { assert, describe, it, onTestFinished, vi } from "vitest"
import { makeClient } from "../../../../apps/paxos/client.ts"
import { Paxos } from "../../../../apps/paxos/protocol.ts"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { eventually } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { findExposedPaths } from "../../../../test/support/storage/filePermissions.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { parseExposition } from "../../../../test/support/telemetry/prometheusParser.ts"
import { makeLogMachine } from "../../src/cluster/protocol.ts"
import {
  command,
  OutcomeUnknownError,
  RejectedError,
  replicated,
  type StartOptions
} from "../../src/index.ts"
import { ServiceReplica } from "../../src/replica.ts"
import { runCommand } from "../support/cli.ts"
import { fetchGroup } from "../support/cluster.ts"

const Seat = Schema.String.check(Schema.isPattern(/^\d+[A-F]$/))
const seats = replicated({
  name: "seats",
  state: () => ({ owners: {} as Record<string, string>, bookings: 0 }),
  commands: {
    book: (state, { seat, user }: { seat: string; user: string }) => {
      if (state.owners[seat] !== undefined) throw new RejectedError("taken")
      state.owners[seat] = user
      return { seat, number: ++state.bookings }
    },
    fail: (state, _: null) => {
      state.bookings = 1_000
      throw new Error("it broke")
    },
    fill: (state, bytes: number) => void (state.owners["all"] = "x".repeat(bytes)),
    swap: command(
      Schema.toStandardSchemaV1(Schema.Struct({ seats: Schema.Tuple([Seat, Seat]) })),
      ({ owners }, { seats: [one, other] }) => {
        const [first, second] = [owners[one], owners[other]]
        if (first === undefined || second === undefined) throw new RejectedError("nobody has it")
        owners[one] = second
        owners[other] = first
      }
    )
  }
})
type Seats = Awaited<ReturnType<typeof seats.start>>

const startAll = async (size: number): Promise<ReadonlyArray<Seats>> => {
  const ports = await findFreePorts(size)
  const nodes = ports.map((port) => `127.0.0.1:${port}`).join(",")
  const started = await Promise.all(
    ports.map((_, i) => seats.start({ nodes, id: i + 1, dataDir: makeTempDir() }))
  )
  onTestFinished(() => Promise.all(started.map((node) => node.stop())).then(() => {}))
  return started
}

const getRejection = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => assert.fail("it was not refused"),
    (error) => error
  )

it("a replica makes its data directory inaccessible to other users", async () => {
  const [port] = await findFreePorts(1)
  const dataDir = join(makeTempDir(), "data")
  const node = await seats.start({ nodes: `127.0.0.1:${port}`, dataDir })
  onTestFinished(() => node.stop())
  await node.commands.book({ seat: "1A", user: "ann" })
  assert.deepEqual(findExposedPaths(dataDir), [])
})

it("a replica can listen behind a proxy or on an automatically chosen port", async () => {
  const [port] = await findFreePorts(1)
  // This address is reserved for documentation, so no machine has it.
  const nodes = `192.0.2.200:${port}`
  const other = replicated({ name: "other", state: () => ({}), commands: {} })
  const behind = {
    nodes,
    listen: `127.0.0.1:${port}`,
    security: "plaintext",
    bootstrap: true
  } as const
  const started = await Promise.all([
    seats.start({ ...behind, dataDir: makeTempDir() }),
    seats.start({ listen: "127.0.0.1:0", dataDir: makeTempDir() }),
    other.start({ listen: "127.0.0.1:0", dataDir: makeTempDir() })
  ])
  onTestFinished(() => Promise.all(started.map((node) => node.stop())).then(() => {}))
  for (const node of started.slice(0, 2) as ReadonlyArray<Seats>)
    assert.deepEqual(await node.commands.book({ seat: "1A", user: "ann" }), {
      seat: "1A",
      number: 1
    })
  const taken = seats.start({ nodes: `127.0.0.1:${port}`, dataDir: makeTempDir() })
  assert.match(
    `${await getRejection(taken)}`,
    /or use a different port, or set listen: .* to pick a free port/
  )
  const open = seats.start({ listen: "0.0.0.0:0", dataDir: makeTempDir() })
  assert.match(`${await getRejection(open)}`, /missing "secret"/)
})

it("a replica warns when the state is nearly full, and then rejects growth", async () => {
  const lines: Array<string> = []
  const options = { stateBytesMax: 2 ** 20, logger: logTo(lines) }
  const node = await seats.start({ ...options, listen: "127.0.0.1:0", dataDir: makeTempDir() })
  onTestFinished(() => node.stop())
  await node.commands.fill(900_000)
  await eventually(() => assert.match(lines.join(), /state is nearly full.* of 1048576 bytes/))
  const booking = node.commands.book({ seat: "1A", user: "x".repeat(200_000) })
  assert.match(String(await getRejection(booking)), /^RejectedError: state is full/)
})

it("a replica refuses to start from another service's data directory", async () => {
  const [port] = await findFreePorts(1)
  const options = { nodes: `127.0.0.1:${port}`, dataDir: makeTempDir() }
  await (await seats.start(options)).stop()
  const users = replicated({ name: "users", state: () => ({ count: 1 }), commands: {} })
  assert.match(String(await getRejection(users.start(options))), /belongs to service "seats"/)
})

it("commands see the correct time after the system clock is corrected", async () => {
  const right = Date.now
  onTestFinished(() => void (Date.now = right))
  Date.now = () => right() - 3_600_000
  const clock = replicated({ name: "c", state: () => ({}), commands: { time: () => Date.now() } })
  const [port] = await findFreePorts(1)
  const node = await clock.start({ nodes: `127.0.0.1:${port}`, dataDir: makeTempDir() })
  onTestFinished(() => node.stop())
  assert.isAbove(right() - (await node.commands.time(null)), 3_000_000)
  Date.now = right
  await eventually(async () => assert.isBelow(right() - (await node.commands.time(null)), 60_000))
})

describe("a replicated service", () => {
  it("sells each seat once across all replicas, and tolerates one failure", async () => {
    const nodes = await startAll(3)
    const [first, second, third] = nodes as [Seats, Seats, Seats]
    assert.deepEqual(await first.commands.book({ seat: "1A", user: "ann" }), {
      seat: "1A",
      number: 1
    })
    const refused = await getRejection(second.commands.book({ seat: "1A", user: "bob" }))
    assert.instanceOf(refused, RejectedError)
    assert.strictEqual(await third.read(({ owners }) => owners["1A"]), "ann")

    // All replicas try to book the same seats concurrently.
    const wanted = nodes.flatMap((node, i) =>
      Array.from({ length: 20 }, (_, seat) =>
        node.commands.book({ seat: `${seat}`, user: `user ${i}` })
      )
    )
    const ends = await Promise.allSettled(wanted)
    assert.lengthOf(
      ends.filter(({ status }) => status === "fulfilled"),
      20
    )

    await first.stop()
    assert.strictEqual((await second.commands.book({ seat: "2B", user: "eve" })).number, 22)
    assert.strictEqual(await third.read(({ bookings }) => bookings), 22)
    assert.deepEqual(third.state, second.state)
  })

  it("deduplicates a command retried on another replica by its idempotency key", async () => {
    const [first, second] = (await startAll(3)) as [Seats, Seats]
    const order = { seat: "1A", user: "ann" }
    const booking = await first.commands.book(order, { idempotencyKey: "request 7" })
    assert.deepEqual(await second.commands.book(order, { idempotencyKey: "request 7" }), booking)
    assert.strictEqual(await second.read(({ bookings }) => bookings), 1)
    // Idempotency keys are scoped to a command, so one request can use its key for several
    // commands.
    assert.match(
      String(await getRejection(second.commands.fail(null, { idempotencyKey: "request 7" }))),
      /"fail" failed with an internal error/
    )
  })

  it("rejects a command after the replica has stopped", async () => {
    const node = await seats.start({ listen: "127.0.0.1:0", dataDir: makeTempDir() })
    await node.stop()
    await node.stopped
    const late = await getRejection(node.commands.book({ seat: "1B", user: "ann" }))
    assert.match(
      String(late),
      /RejectedError: replica has stopped.*: command "book" was not executed/
    )
  })

  it("streams changes from a past position, and resets on an unknown position", async () => {
    const [first, second] = (await startAll(3)) as [Seats, Seats]
    await first.commands.book({ seat: "1A", user: "ann" })
    const known = second.changes({ after: 0 })
    const { value: booked } = await known.next()
    assert.deepInclude(booked, { command: "book", result: { seat: "1A", number: 1 } })
    const next = known.next()
    await first.commands.book({ seat: "1B", user: "bob" })
    assert.deepInclude((await next).value, { command: "book", result: { seat: "1B", number: 2 } })
    // A position beyond the end of the log must come from a different group.
    const { value: reset } = await first
      .changes({ after: first.position.replace(/^\d+/, "99") })
      .next()
    assert.deepInclude(reset, { reset: first.state })
  })

  it("moves a whileLeader job, with a higher fencing token, if the leader stops", async () => {
    const nodes = await startAll(3)
    const begun: Array<readonly [node: number, fence: number, signal: AbortSignal]> = []
    for (const [i, node] of nodes.entries()) {
      void node.whileLeader(async (signal, fence) => {
        begun.push([i, fence, signal])
        if (!signal.aborted) await new Promise((ended) => signal.addEventListener("abort", ended))
      })
    }
    await eventually(() => begun.length === 1)
    const [first, fencingToken] = begun[0]!
    await nodes[first]!.stop()
    await eventually(() => begun.length === 2)
    const [second, later, signal] = begun[1]!
    assert.isAbove(later, fencingToken)
    assert.isFalse(signal.aborted)
    const order = { seat: "1A", user: "the job" }
    assert.match(
      String(await getRejection(nodes[second]!.commands.book(order, { fencingToken }))),
      /stale fencing token/
    )
    assert.strictEqual(
      (await nodes[second]!.commands.book(order, { fencingToken: later })).number,
      1
    )
  })

  it("aborts a whileLeader job and reports staleness when the quorum is lost", async () => {
    const nodes = await startAll(3)
    const working = new Set<Seats>()
    for (const node of nodes) {
      void node.whileLeader(async (signal) => {
        working.add(node)
        await new Promise((ended) => signal.addEventListener("abort", ended))
        working.delete(node)
      })
    }
    await eventually(() => working.size === 1)
    const [worker] = working
    assert.isBelow(worker!.stalenessMs!, 3_000)
    await Promise.all(nodes.filter((node) => node !== worker).map((node) => node.stop()))
    await eventually(() => working.size === 0)
    assert.isAbove(worker!.stalenessMs!, 3_000)
  })

  it.each([
    ["lost its disk", 1],
    ["moved to another machine without its disk", 3]
  ])("readmits a replica that has %s", async (_, place) => {
    const ports = await findFreePorts(4)
    const addressOf = (at: number): string => `127.0.0.1:${ports[at]}`
    const nodesWith = (second: number): string => [0, second, 2].map(addressOf).join(",")
    const start = async (id: number, dataDir: string, nodes = nodesWith(1)) => {
      const node = await seats.start({ nodes, id, dataDir })
      onTestFinished(() => node.stop())
      return node
    }
    const folders = [1, 2, 3].map(() => makeTempDir())
    const [first, second, third] = await Promise.all(
      folders.map((folder, i) => start(i + 1, folder))
    )
    await first!.commands.book({ seat: "1A", user: "ann" })
    await second!.stop()
    await first!.commands.book({ seat: "1B", user: "bob" })
    const again = await start(2, makeTempDir(), nodesWith(place))
    assert.deepEqual({ ...again.state.owners }, { "1A": "ann", "1B": "bob" })
    // Restart an original member too, which still lists the original addresses.
    await first!.stop()
    const back = await start(1, folders[0]!)
    assert.strictEqual((await back.commands.book({ seat: "1C", user: "eve" })).number, 3)
    await third!.stop()
    assert.strictEqual((await again.commands.book({ seat: "1D", user: "dan" })).number, 4)
  })

  it("bootstraps on one machine once all replicas have started", async () => {
    const ports = await findFreePorts(3)
    const nodes = ports.map((port) => `127.0.0.1:${port}`).join(",")
    const reported: Array<string> = []
    const logger = logTo(reported)
    const start = (i: number) => seats.start({ nodes, id: i + 1, dataDir: makeTempDir(), logger })
    const first = start(0)
    await eventually(() => reported.length === 1)
    assert.match(reported[0]!, /will bootstrap once all respond \(missing: 127.0.0.1:\d+, /)
    const third = start(2)
    await eventually(() => reported.length === 2)
    const started = await Promise.all([first, third, start(1)])
    onTestFinished(() => Promise.all(started.map((node) => node.stop())).then(() => {}))
    assert.strictEqual((await started[1]!.commands.book({ seat: "1A", user: "ann" })).number, 1)
  })

  it("waits for the bootstrap command when its replicas are on several machines", async () => {
    // `127.1` is a loopback address, but Quorate does not recognize it as local.
    const addresses = (await findFreePorts(3)).map((port) => `127.1:${port}`)
    const nodes = addresses.join(",")
    vi.stubEnv("QUORATE_SECRET", "a long and unguessable secret")
    onTestFinished(() => void vi.unstubAllEnvs())
    const reported: Array<string> = []
    const logger = logTo(reported)
    const start = (i: number) => seats.start({ nodes, id: i + 1, dataDir: makeTempDir(), logger })
    const first = start(0)
    await eventually(() => reported.length === 1)
    const command = `npx quorate-replicated bootstrap --nodes ${addresses[0]}`
    assert.include(reported[0], `set QUORATE_SECRET and run: ${command}`)
    const early = await runCommand(["bootstrap", "--nodes", addresses[0]!, "--timeout", "1s"])
    assert.match(early.stderr, /is not waiting to be bootstrapped .*: start every node/)

    const others = [start(1), start(2)]
    assert.strictEqual((await runCommand(["bootstrap", "--nodes", addresses[1]!])).code, 0)
    const started = await Promise.all([first, ...others])
    onTestFinished(() => Promise.all(started.map((node) => node.stop())).then(() => {}))
    assert.strictEqual((await started[0]!.commands.book({ seat: "1A", user: "ann" })).number, 1)
  })

  it.each([
    [
      { nodes: "http://127.0.0.1:7101" },
      /invalid address "http:.*" in "nodes": expected host:port/
    ],
    [{ nodes: ["127.0.0.1:1"], id: 2 }, /invalid id 2: expected an integer from 1 to 1/],
    [{ dataDir: undefined }, /missing "dataDir"/]
  ])("rejects the invalid option %o with a specific error", async (wrong, what) => {
    const start = seats.start({ dataDir: makeTempDir(), ...wrong } as { readonly dataDir: string })
    assert.match(String(await getRejection(start)), what)
  })

  it("reports not ready until start completes, even if its node is ready", async () => {
    const [port, metrics] = (await findFreePorts(2)) as [number, number]
    const probe = async () => (await fetch(`http://127.0.0.1:${metrics}/readyz`)).status
    const { ready } = ServiceReplica.prototype
    const early: Array<number> = []
    const spy = vi.spyOn(ServiceReplica.prototype, "ready").mockImplementation(async function (
      this: ServiceReplica<unknown>
    ) {
      await ready.call(this)
      early.push(await probe())
    })
    onTestFinished(() => spy.mockRestore())
    const nodes = [`127.0.0.1:${port}`]
    const node = await seats.start({ nodes, dataDir: makeTempDir(), metrics })
    onTestFinished(() => node.stop())
    assert.deepEqual([...early, await probe()], [503, 200])
  })

  it("serves probes while it waits for peers, and metrics once it has started", async () => {
    const [one, other, port] = (await findFreePorts(3)) as [number, number, number]
    const counted = replicated({
      name: "orders",
      state: () => ({ open: 0 }),
      commands: { order: (state, _: null) => ++state.open },
      gauges: ({ open }) => ({ shop_open_orders: open })
    })
    const nodes = [`127.0.0.1:${one}`, `127.0.0.1:${other}`]
    const get = async (path: string) => {
      const response = await fetch(`http://127.0.0.1:${port}${path}`)
      return { status: response.status, text: await response.text() }
    }
    const first = counted.start({ nodes, id: 1, dataDir: makeTempDir(), metrics: port })
    await eventually(() => get("/healthz"))
    assert.strictEqual((await get("/readyz")).status, 503)
    const second = await counted.start({ nodes, id: 2, dataDir: makeTempDir() })
    onTestFinished(() => second.stop())
    const node = await first
    await node.commands.order(null)
    await eventually(async () => (await get("/readyz")).status === 200)
    const metrics = parseExposition((await get("/metrics")).text)
    const here = '{group="orders",node="1"}'
    const of = (name: string) => metrics.get(name)?.series.get(`${name}${here}`)
    assert.strictEqual(of("shop_open_orders"), 1)
    assert.isAbove(of("quorate_node_leader_id")!, 0)
    assert.strictEqual(of("quorate_node_state_limit_bytes"), 117_440_512)
    await node.stop()
    assert.instanceOf(await getRejection(get("/healthz")), Error)
  })

  it("finishes in-flight calls on shutdown and rejects new calls", async () => {
    const [first, second] = await startAll(3)
    await first!.commands.book({ seat: "0A", user: "ann" })
    const calls = Array.from({ length: 50 }, (_, i) =>
      first!.commands.book({ seat: `1${i}`, user: "ann" })
    )
    await new Promise((resolve) => setImmediate(resolve))
    const stopped = first!.stop()
    assert.match(
      String(await getRejection(first!.commands.book({ seat: "2A", user: "ann" }))),
      /has stopped/
    )
    assert.lengthOf(await Promise.all(calls), 50)
    await stopped
    assert.strictEqual(await second!.read(({ bookings }) => bookings), 51)
  })

  it("fails pending calls with OutcomeUnknownError if it stops without a quorum", async () => {
    const [first, ...others] = await startAll(3)
    await Promise.all(others.map((node) => node.stop()))
    const call = getRejection(first!.commands.book({ seat: "1A", user: "ann" }))
    const read = getRejection(first!.read(({ owners }) => owners))
    // Wait for input validation to finish, so that the call is in flight.
    await new Promise((resolve) => setImmediate(resolve))
    const stopped = first!.stop()
    assert.strictEqual(first!.stop(), stopped, "it stops once")
    await stopped
    assert.instanceOf(await read, OutcomeUnknownError)
    assert.instanceOf(await call, OutcomeUnknownError)
  })

  it("copies inputs and results, so that mutating them has no effect", async () => {
    const lists = replicated({
      name: "lists",
      state: () => ({ all: [] as Array<string> }),
      commands: {
        now: (_, __: null) => Date.now(),
        move: (state, { items }: { items: Array<string> }) => {
          while (items.length > 0) state.all.push(items.pop()!)
          return { count: state.all.length }
        }
      }
    })
    const [port] = await findFreePorts(1)
    const options = { nodes: `127.0.0.1:${port}`, dataDir: makeTempDir() }
    const node = await lists.start(options)
    onTestFinished(() => node.stop())
    const input = { items: ["a", "b"] }
    const answer = await node.commands.move(input, { idempotencyKey: "1" })
    assert.isTrue(Number.isInteger(await node.commands.now(null)))
    answer.count = 99
    assert.deepEqual(await node.commands.move(input, { idempotencyKey: "1" }), { count: 2 })
    assert.deepEqual([...node.state.all], ["b", "a"])
    assert.lengthOf(input.items, 2)
  })

  it("rolls back a command that throws or changes too much state", async () => {
    const [node] = await startAll(1)
    assert.match(
      String(await getRejection(node!.commands.fail(null))),
      /"fail" failed with an internal error/
    )
    assert.match(
      String(await getRejection(node!.commands.fill(1_100_000))),
      /changes too much state: at least 1100\d+ bytes \(limit/
    )
    assert.strictEqual(await node!.read(({ bookings }) => bookings), 0)
  })

  it("rejects input that violates the schema or cannot be encoded", async () => {
    const [node] = (await startAll(1)) as [Seats]
    await node.commands.book({ seat: "1A", user: "ann" })
    await node.commands.book({ seat: "1B", user: "bob" })
    await node.commands.swap({ seats: ["1A", "1B"] })
    assert.deepEqual({ ...node.state.owners }, { "1A": "bob", "1B": "ann" })
    const refused = await getRejection(node.commands.swap({ seats: ["1A", "B1"] }))
    assert.instanceOf(refused, RejectedError)
    assert.match(String(refused), /seats\.1: Expected/)
    const pattern = /a/ as unknown as string
    assert.match(
      String(await getRejection(node.commands.book({ seat: "1C", user: pattern }))),
      /user is .*RegExp/
    )
  })

  it("rejects malformed log entries before ordering them, and keeps running", async () => {
    const [port] = await findFreePorts(1)
    const address = `127.0.0.1:${port}`
    const node = await seats.start({ nodes: address, dataDir: makeTempDir() })
    onTestFinished(() => node.stop())
    const client = Layer.provide(Paxos.layer, NodeGroup.layer(await fetchGroup(address)))
    const entries = [Uint8Array.of(255), encodeState(undefined), encodeState({ parent: "" })]
    const { submit } = makeClient(makeLogMachine(() => {}))
    for (const entry of entries) {
      const rejected = submit({ entries: [entry] }).pipe(Effect.flip, Effect.provide(client))
      assert.include((await Effect.runPromise(rejected)).message, "invalid log entry")
    }
    assert.strictEqual((await node.commands.book({ seat: "1A", user: "ann" })).number, 1)
  })

  it("allows a rollback until the upgrade is finalized, and then rejects it", async () => {
    /** Version 2 stores a price for each seat. */
    const priced = replicated({
      name: "seats",
      version: 2,
      previous: seats,
      migrate: ({ owners }) => ({
        prices: Object.fromEntries(Object.keys(owners).map((seat) => [seat, 10]))
      }),
      state: () => ({ prices: {} as Record<string, number> }),
      commands: {
        book: (state, { seat }: { seat: string; user: string }) => (state.prices[seat] = 12)
      }
    })
    const ports = await findFreePorts(3)
    const nodes = ports.map((port) => `127.0.0.1:${port}`)
    const warnings: Array<string> = []
    const logger = logTo(warnings)
    const options = ports.map((_, i) => ({ nodes, id: i + 1, dataDir: makeTempDir(), logger }))
    const start = async <Node extends Pick<Seats, "stop">>(
      service: { readonly start: (options: StartOptions) => Promise<Node> },
      i: number
    ) => {
      const node = await service.start(options[i]!)
      onTestFinished(() => node.stop())
      return node
    }
    const finalize = (...flags: Array<string>) =>
      runCommand(["finalize-upgrade", nodes[1]!, ...flags])
    const old = await Promise.all([0, 1, 2].map((i) => start(seats, i)))
    await old[0]!.commands.book({ seat: "1A", user: "ann" })
    const upgraded: Array<Awaited<ReturnType<typeof priced.start>>> = []
    for (const [i, node] of old.entries()) {
      await node.stop()
      upgraded.push(await start(priced, i))
    }
    assert.lengthOf(
      warnings.filter((line) => line.includes("upgrade awaits finalization")),
      3
    )
    await upgraded[0]!.commands.book({ seat: "1B", user: "bob" })
    assert.match((await runCommand(["state", nodes[0]!])).stdout, /1 \(2 pending\)/)

    await upgraded[0]!.stop()
    const rolledBack = await start(seats, 0)
    assert.strictEqual(await rolledBack.read(({ bookings }) => bookings), 2)
    assert.include((await finalize()).stderr, `${nodes[0]} is still running version 1`)
    assert.strictEqual(upgraded[1]!.version, 1)

    assert.strictEqual((await finalize("--force")).stdout, "Version 2 is active.\n")
    assert.strictEqual(await upgraded[2]!.commands.book({ seat: "1C", user: "eve" }), 12)
    const state = await upgraded[1]!.read((state) => state)
    assert.deepEqual(state, { prices: { "1A": 10, "1B": 10, "1C": 12 } })
    assert.match(String(await getRejection(rolledBack.stopped)), /upgrade this replica/)
    await rolledBack.stop()
    assert.match(String(await getRejection(start(seats, 0))), /upgrade this replica/)
  })

  it("runs a scheduled command when it becomes due", async () => {
    const holds = replicated({
      name: "holds",
      state: () => ({ until: {} as Record<string, number>, released: [] as Array<string> }),
      commands: {
        hold: ({ until }, seat: string) => void (until[seat] = Date.now() + 300),
        release: ({ until, released }) => {
          const due = Object.keys(until).filter((seat) => until[seat]! <= Date.now())
          released.push(...due)
          for (const seat of due) delete until[seat]
        }
      },
      scheduled: { release: ({ until }) => Math.min(...Object.values(until)) }
    })
    const [port] = await findFreePorts(1)
    const node = await holds.start({ nodes: `127.0.0.1:${port}`, dataDir: makeTempDir() })
    onTestFinished(() => node.stop())
    await node.commands.hold("1A")
    // Calling the command before it is due changes nothing.
    await node.commands.release(null)
    assert.deepEqual([...node.state.released], [])
    await eventually(() => assert.deepEqual([...node.state.released], ["1A"]))
  })

  it("restores its state after a full restart", async () => {
    const [port] = await findFreePorts(1)
    const options = { nodes: `127.0.0.1:${port}`, dataDir: makeTempDir() }
    const before = await seats.start(options)
    await before.commands.book({ seat: "1A", user: "ann" })
    await before.stop()
    const after = await seats.start(options)
    onTestFinished(() => after.stop())
    assert.deepEqual({ ...after.state.owners }, { "1A": "ann" })
  })
})

/** Effects and streams outlive the epoch in which they began, and delay no membership change. */
import { readdirSync } from "node:fs"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Schedule, Stream } from "effect"
import { paxos } from "quorate/paxos"
import { describe, expect, it } from "vitest"
import { store } from "../../apps/paxos/kv/store.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedDescriptor } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { ReliableBroadcast } from "../support/protocols/services.ts"
import { change, makeChangingGroup, waitForOldEpochs } from "../support/sockets/changingGroup.ts"
import { setUpCluster } from "../support/sockets/cluster.ts"

const broadcast = (text: string) =>
  ReliableBroadcast.use((it) => it.broadcast({ text }, LONG_TIMEOUT))

/** Books each message. Booking "stuck" fails until it is released, and then submits a fee. */
const makeLedger = () => {
  const ledger = { isReleased: false, attempts: new Set<number>(), booked: new Set<string>() }
  const protocol = ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: {
      agreed: ({ votes: { value }, self, reply, wait }) =>
        value.text === "undecided"
          ? wait
          : Effect.gen(function* () {
              if (value.text === "stuck") {
                ledger.attempts.add(self)
                if (!ledger.isReleased) return yield* Effect.die("the ledger is down")
                yield* Effect.orDie(broadcast(`fee of ${self}`))
              }
              ledger.booked.add(`${self}: ${value.text}`)
              return reply({})
            })
    },
    ready: () => []
  })
  return { ledger, protocol }
}

const setUpStuck = async (size: number, limits = {}) => {
  const test = await makeChangingGroup({ size }, limits)
  const { ledger, protocol } = makeLedger()
  const first = test.makeFile(1, [1, 2, 3])
  const nodes = await Promise.all([1, 2, 3].map((id) => test.start(id, first, protocol)))
  const client = test.connect(ReliableBroadcast.layer, first)
  client.runFork(broadcast("stuck"))
  await eventually(() => ledger.attempts.size === 3)
  return { ...test, ledger, protocol, nodes, client }
}

const STUCK = { number: 1, waitingFor: "effects", pendingEffects: 1 }

describe("a stuck Effect", () => {
  it("blocks no replacement, survives a restart, and then calls the newest epoch", async () => {
    const { group, start, makeFile, ledger, protocol, nodes, ...test } = await setUpStuck(5)
    await group.stop(3)
    const second = makeFile(2, [1, 2, 4])
    const fourth = await start(4, second, protocol)
    await change(nodes.slice(0, 2), second)
    await group.stop(2)
    const third = makeFile(3, [1, 4, 5])
    await change([nodes[0]!, fourth, await start(5, third, protocol)], third)
    await waitForOldEpochs(nodes[0]!, [STUCK])

    const restarted = await start(1, third, protocol)
    await waitForOldEpochs(restarted, [STUCK])
    await eventually(async () =>
      expect(await test.getStatus(third)).toMatch(
        /ready \(node 1\)\n +epoch 1 is waiting for 1 pending Effect\n/
      )
    )
    expect(test.readMetrics()).toMatch(/old_epoch\{.*node="1",epoch="1",waiting_for="effects"\} 1/)
    expect(test.readMetrics()).not.toMatch(/(link_up|ready)\{[^}]*node="1"(,peer="\d")?\}/)
    ledger.isReleased = true
    await waitForOldEpochs(restarted, [])
    await eventually(() => ledger.booked.has("1: stuck") && ledger.booked.has("5: fee of 1"))
    await eventually(() => expect(readdirSync(group.dataDir(1)).join()).not.toMatch(/wal-|epoch-2/))
  })

  it("causes no gap, even if its node restarts", async () => {
    // A node rightly reports a gap if it ends the epoch this much earlier than a quorum.
    const limits = { epochLingerMs: 3_000 }
    const { start, makeFile, ledger, protocol, nodes, lines } = await setUpStuck(3, limits)
    const next = makeFile(2, [1, 2, 3])
    await change(nodes, next)
    await waitForOldEpochs(nodes[0]!, [STUCK])
    const restarted = await start(1, next, protocol)
    ledger.isReleased = true
    await waitForOldEpochs(restarted, [])
    expect(lines.filter((line) => line.includes("missed decisions"))).toEqual([])
  })

  it("does not hide the other gaps of its epoch", async () => {
    const { makeFile, nodes, client, logs } = await setUpStuck(3)
    client.runFork(broadcast("undecided"))
    await client.runPromise(broadcast("later"))
    await change(nodes, makeFile(2, [1, 2, 3]))
    await logs(/may have missed decisions: epoch 1 has ended with gaps/)
    await waitForOldEpochs(nodes[0]!, [STUCK])
  })

  it("does not keep its epoch open to the clients that a change has removed", async () => {
    const { makeFile, nodes, connect } = await setUpStuck(3)
    await change(nodes, makeFile(2, [1, 2, 3], { clients: [] }))
    for (const node of nodes) await waitForOldEpochs(node, [STUCK])
    const removed = connect(ReliableBroadcast.layer, makeFile(1, [1, 2, 3]))
    await expect(removed.runPromise(broadcast("late"))).rejects.toThrow("unauthorized key")
  })

  it("keeps a removed node from leaving, and its nested call names the cause", async () => {
    const { start, makeFile, ledger, protocol, nodes, logs } = await setUpStuck(3)
    const next = makeFile(2, [1, 2])
    await change(nodes, next)
    await logs(/node 3: .*waiting for 1 pending Effect; this node has been removed/)
    const removed = await start(3, next, protocol)
    ledger.isReleased = true
    await logs(/node 3: .*will be retried: .*epoch 2 has removed the calling node/)
    expect(removed.epoch()).toMatchObject({ role: "retired", oldEpochs: [STUCK] })
  })

  it("is named by a cluster's removed node that restarts", async () => {
    const { ledger, protocol } = makeLedger()
    const definition = { name: "ledger", faults: "crash", durable: true } as const
    const cluster = await setUpCluster(protocol, definition, 3)
    const nodes = await cluster.bootstrap(3)
    const client = await cluster.connect(ReliableBroadcast.layer, 3)
    client.runFork(broadcast("stuck"))
    await eventually(() => ledger.attempts.size === 3)
    expect(await cluster.quorate(3, "remove", cluster.addresses[2]!)).toMatchObject({ code: 0 })
    await nodes[2]!.stop()
    cluster.start(3, 3)
    await cluster.logs("this node has been removed, and epoch 1 is waiting for")
  })
})

const count = () => Stream.map(Stream.fromSchedule(Schedule.spaced(20)), (number) => ({ number }))

/** `follow` counts, or stays silent if it has a name. `watch` relays the count of node 2. */
const makeFeed = (seen = { opened: 0, closed: 0 }) =>
  Feed.protocol({
    follow: ({ message }) => {
      seen.opened++
      const items = message.name === "" ? count() : Stream.never
      return Stream.ensuring(
        items,
        Effect.sync(() => seen.closed++)
      )
    },
    watch: () => Effect.map(Feed, ({ follow }) => Stream.orDie(follow(2, {}, LONG_TIMEOUT))),
    total: ({ reply }) => reply({})
  })

/** Reads a stream in the background. */
const consume = (items: AsyncIterable<{ readonly number: number }>) => {
  const reader = { numbers: [] as Array<number>, error: undefined as unknown }
  const read = async () => {
    for await (const { number } of items) reader.numbers.push(number)
  }
  read().catch((error) => (reader.error = error))
  return reader
}

/** Waits until each reader has received further items, without any loss or duplicate. */
const expectProgress = async (...readers: ReadonlyArray<ReturnType<typeof consume>>) => {
  for (const reader of readers) {
    const { length } = reader.numbers
    await eventually(() => reader.error !== undefined || reader.numbers.length > length + 3)
    expect(reader).toEqual({ numbers: [...reader.numbers.keys()], error: undefined })
  }
}

describe("a stream", () => {
  it.each([
    ["without a state machine", [], { security: "plaintext" }],
    ["beside a state machine", [paxos(store)], {}]
  ] as const)("continues across changes %s", async (_, others, fields) => {
    const test = await makeChangingGroup({ allowAnonymous: true, ...fields })
    const seen = { opened: 0, closed: 0 }
    const first = test.makeFile(1, [1, 2, 3])
    const nodes = await Promise.all(
      [1, 2, 3].map((id) => test.start(id, first, makeFeed(seen), ...others))
    )
    const feed = await test.connect(Feed.layer, first).runPromise(Feed.useSync((it) => it))
    const baseUrl = `http://${test.group.address(1)}`
    const standard = createClient(
      FeedDescriptor,
      createConnectTransport({ baseUrl, httpVersion: "2" })
    )
    const relayed = Stream.map(feed.watch({}, { ...LONG_TIMEOUT, to: [1] }), (it) => it.message)
    const readers = [feed.follow(1, {}, LONG_TIMEOUT), relayed].map((it) =>
      consume(Stream.toAsyncIterable(it))
    )
    await expectProgress(...readers)
    readers.push(consume(standard.follow({})))
    const silent = [
      consume(Stream.toAsyncIterable(feed.follow(1, { name: "silent" }, LONG_TIMEOUT))),
      consume(standard.follow({ name: "silent" }))
    ]
    await eventually(() => seen.opened === 5)
    for (const epoch of [2, 3, 4]) await change(nodes, test.makeFile(epoch, [1, 2, 3]))
    for (const node of nodes) await waitForOldEpochs(node, [])
    await expectProgress(...readers)
    expect([seen, ...silent.map(({ error }) => error)]).toEqual([
      { opened: 5, closed: 0 },
      undefined,
      undefined
    ])
  })

  it("ends when its node, its client's key or its client's role is removed", async () => {
    const { group, makeFile, start, connect } = await makeChangingGroup({})
    const [kept, removed, demoted] = ["kept", "removed", "demoted"].map((it) => group.makeKey(it))
    const first = makeFile(1, [1, 2, 3], { clients: [removed!], operators: [kept!, demoted!] })
    const seen = { opened: 0, closed: 0 }
    const nodes = await Promise.all([1, 2, 3].map((id) => start(id, first, makeFeed(seen))))
    const read = async (name: string, node: number) => {
      const client = connect(Feed.layer, first, group.keyFile(name))
      const items = await client.runPromise(Feed.useSync((it) => it.follow(node, {}, LONG_TIMEOUT)))
      return consume(Stream.toAsyncIterable(items))
    }
    const staying = await read("kept", 1)
    const ending = [await read("kept", 3), await read("removed", 1), await read("demoted", 1)]
    await expectProgress(staying, ...ending)
    await change(nodes, makeFile(2, [1, 2], { clients: [demoted!], operators: [kept!] }))
    await eventually(() => ending.every(({ error }) => error !== undefined) && seen.closed >= 2)
    expect(ending.map(({ error }) => `${error}`)).toEqual([
      expect.stringContaining("a membership change has removed node 3"),
      expect.stringMatching(/epoch 2 has removed the client's key|unauthorized key/),
      expect.stringContaining("the client is not an operator in epoch 2")
    ])
    await expectProgress(staying)
  })
})

/** The nodes of several groups on one host share an address and links, but fail independently. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import type { Disk } from "../../src/base/ports.ts"
import * as NodeGroup from "../../src/platform-node/NodeGroup.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import { Member } from "../../src/runtime/host/Member.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { SharedHost } from "../../src/runtime/host/SharedHost.ts"
import { eventually } from "../support/eventually.ts"
import { findFreePorts, makeTempDir, runSource } from "../support/processes/program.ts"
import { Bracha, Kv, makeKv, ReliableBroadcast } from "../support/protocols/services.ts"

const IDS = [1, 2, 3, 4]

interface Place {
  readonly folder: string
  readonly ports: ReadonlyArray<number>
  readonly keys: ReadonlyArray<ReturnType<typeof NodeGroup.generateKey>>
}

/** Writes two group files whose nodes run on the same four hosts, in opposite order. */
const groups = (ports: ReadonlyArray<number>, transport = "http2"): Place => {
  const folder = makeTempDir()
  const keys = ports.map(() => NodeGroup.generateKey())
  const nodes = (order: ReadonlyArray<number>) =>
    order.map((host, i) => ({
      id: i + 1,
      address: `127.0.0.1:${ports[host]}`,
      key: keys[host]!.publicKey
    }))
  const clients = "any"
  const shape = { group: "rb", faults: "byzantine", durable: false, clients, transport }
  const rb = { ...shape, nodes: nodes([0, 1, 2, 3]) }
  const kvs = { group: "kv", faults: "crash", durable: true, clients, nodes: nodes([3, 2, 1, 0]) }
  writeFileSync(join(folder, "rb.json"), JSON.stringify(rb))
  writeFileSync(join(folder, "kv.json"), JSON.stringify(kvs))
  for (const [i, { privateKey }] of keys.entries()) {
    writeFileSync(join(folder, `host-${i}.pem`), privateKey, { mode: 0o600 })
    NodeGroup.createDataDir(join(folder, `data-${i}`))
  }
  return { folder, ports, keys }
}

const makeHostLayer = ({ folder, ports }: Place, host: number) =>
  NodeGroup.layerHost({
    listen: `127.0.0.1:${ports[host]}`,
    key: join(folder, `host-${host}.pem`)
  })

/** Runs host 0, 1, 2 or 3 with one node from each group. */
const process = (place: Place, host: number) => {
  const { folder } = place
  const dataDir = join(folder, `data-${host}`)
  const member = { dataDir }
  return Layer.mergeAll(
    Replica.layer(Bracha).pipe(
      Layer.provide(NodeGroup.layerMember(join(folder, "rb.json"), host + 1))
    ),
    Replica.layer(makeKv()).pipe(
      Layer.provide(
        Layer.effect(
          Member,
          Effect.map(Member, (it) => breaking(it, host))
        )
      ),
      Layer.provide(NodeGroup.layerMember(join(folder, "kv.json"), 4 - host, member))
    ),
    Layer.effectDiscard(Effect.map(SharedHost, ({ host: it }) => hosts.push(it)))
  ).pipe(Layer.provide(makeHostLayer(place, host)))
}
/** The hosts whose disk writes fail (`broken`) or never complete (`stuck`). */
const broken = new Set<number>()
const stuck = new Set<number>()
const breaking = (member: Member["Service"], host: number): Member["Service"] => {
  const { disk } = member
  assert(disk !== undefined)
  const append = disk.append.bind(disk)
  Object.assign(disk, {
    append: (...[name, chunks, done]: Parameters<Disk["append"]>) => {
      if (stuck.has(host)) return
      if (broken.has(host)) setImmediate(done, "no space left on device")
      else append(name, chunks, done)
    }
  })
  return member
}
const hosts: Array<SharedHost["Service"]["host"]> = []

const broadcast = (text: string) =>
  ReliableBroadcast.use((rb) =>
    rb.broadcast({ text }, { policy: Quorum.matching((d) => d.text), timeout: 300_000 })
  )
const read = (to?: ReadonlyArray<number>) =>
  Kv.use((it) =>
    it.read({ key: "a" }, { policy: Quorum.majority(), timeout: 300_000, ...(to && { to }) })
  )

const clients = ({ folder }: Place) =>
  Layer.mergeAll(
    ReliableBroadcast.layer.pipe(Layer.provide(NodeGroup.layerFile(join(folder, "rb.json")))),
    Kv.layer.pipe(Layer.provide(NodeGroup.layerFile(join(folder, "kv.json"))))
  )

describe("a host with nodes of two groups", () => {
  it.live.each([
    ["streams", "http2", [3, 6]],
    ["a stream and separate unary calls", "unary", [6, 6]]
  ] as const)("serves both groups over %s", ([, transport, expected]) =>
    Effect.gen(function* () {
      const place = groups(yield* Effect.promise(() => findFreePorts(4)), transport)
      hosts.length = 0
      for (const host of [0, 1, 2, 3]) yield* Layer.build(Layer.fresh(process(place, host)))
      yield* Effect.gen(function* () {
        assert.strictEqual((yield* broadcast("a")).text, "a")
        yield* read()
      }).pipe(Effect.provide(clients(place)))
      // The clients' links have closed. Each host keeps one stream to every other host.
      const sizes = () => hosts.map(({ links }) => [links.size.links, links.size.channels])
      const all = IDS.map(() => [...expected])
      yield* Effect.promise(() => eventually(() => assert.deepEqual(sizes(), all)))
    }).pipe(Effect.scoped)
  )

  it.live("keeps one node running when the other node's disk fails", () =>
    Effect.gen(function* () {
      const place = groups(yield* Effect.promise(() => findFreePorts(4)))
      hosts.length = 0
      for (const host of [0, 1, 2, 3]) yield* Layer.build(Layer.fresh(process(place, host)))
      yield* Effect.gen(function* () {
        yield* read()
        yield* broadcast("a")
        broken.add(3)
        const put = Kv.use((it) =>
          it.put({ key: "a" }, { policy: Quorum.majority(), timeout: 300_000 })
        )
        assert.isAbove((yield* put).length, 2)
        yield* Effect.promise(() => eventually(() => hosts[3]!.size !== 2))
        assert.strictEqual((yield* broadcast("b")).text, "b")
        yield* put
      }).pipe(Effect.provide(clients(place)))
      assert.deepEqual(
        hosts.map(({ size }) => size),
        [2, 2, 2, 1]
      )
    }).pipe(Effect.scoped)
  )

  it.live("keeps serving one group on shared links while the other's disks are stalled", () =>
    Effect.gen(function* () {
      const place = groups(yield* Effect.promise(() => findFreePorts(4)))
      hosts.length = 0
      for (const host of [0, 1, 2, 3]) yield* Layer.build(Layer.fresh(process(place, host)))
      yield* Effect.gen(function* () {
        yield* read()
        for (const host of [0, 1]) stuck.add(host)
        const value = "x".repeat(50_000)
        const put = Kv.use((it) =>
          it.put({ key: value }, { policy: Quorum.majority(), timeout: 300_000 })
        )
        // Send more than the stalled nodes' flow-control credit allows, so that the calls block.
        const waiting = yield* Effect.forkScoped(
          Effect.all(
            Array.from({ length: 80 }, () => put),
            { concurrency: "unbounded" }
          )
        )
        const all = ReliableBroadcast.use((rb) =>
          rb.broadcast({ text: "a" }, { policy: Quorum.all(), timeout: 300_000 })
        )
        for (let i = 0; i < 20; i++) assert.strictEqual((yield* all).length, 4)
        assert.isUndefined(waiting.pollUnsafe())
      }).pipe(Effect.provide(clients(place)))
      stuck.clear()
    }).pipe(Effect.scoped)
  )

  it.live("rejects a node whose address or key conflicts with the host's", () =>
    Effect.gen(function* () {
      const place = groups(yield* Effect.promise(() => findFreePorts(4)))
      const options = { listen: "127.0.0.1:1" }
      const wrong = NodeGroup.layerMember(join(place.folder, "rb.json"), 1, options)
      const failure = yield* Effect.flip(
        Layer.build(wrong.pipe(Layer.provide(makeHostLayer(place, 0))))
      )
      assert.include(failure.message, '"listen" cannot be set for a node on a shared host')
      const other = NodeGroup.layerMember(join(place.folder, "rb.json"), 2)
      const key = yield* Effect.flip(
        Layer.build(other.pipe(Layer.provide(makeHostLayer(place, 0))))
      )
      assert.include(key.message, "key mismatch: this is the key of node 1")
    }).pipe(Effect.scoped)
  )
})

it.live("the twoGroups example runs a node of each group in one process", () =>
  Effect.promise(async () => {
    const folder = makeTempDir()
    const address = `127.0.0.1:${(await findFreePorts(1))[0]}`
    const { privateKey, publicKey: key } = NodeGroup.generateKey()
    writeFileSync(join(folder, "host-1.pem"), privateKey, { mode: 0o600 })
    for (const [group, id] of [
      ["news", 1],
      ["sports", 3]
    ] as const) {
      const nodes = [{ id, address, key }]
      const text = JSON.stringify({ group, faults: "byzantine", f: 0, durable: false, nodes })
      writeFileSync(join(folder, `${group}.json`), text)
    }
    const args = [address]
    const program = runSource("apps/reliable-broadcast/twoGroups.ts", args, { cwd: folder })
    await program.prints(/node 1: group news/)
    await program.prints(/node 3: group sports/)
  })
)

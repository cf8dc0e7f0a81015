/** Changes the membership of running groups on real hosts while a client makes calls. */

import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Layer, Scope } from "effect"
import { CounterNode } from "../../examples/counter/counter.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import type { GroupConfig } from "../../src/group/Group.ts"
import * as NodeGroup from "../../src/platform-node/NodeGroup.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import type { GroupNode } from "../../src/runtime/host/groupNode.ts"
import { Member } from "../../src/runtime/host/Member.ts"
import type { Reconfigurator } from "../../src/runtime/host/Reconfigurator.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { eventually } from "../support/eventually.ts"
import { findFreePorts, makeTempDir } from "../support/processes/program.ts"
import { ReliableBroadcast } from "../support/protocols/services.ts"

const EPOCHS = [
  [1, 2, 3, 4],
  [1, 2, 3, 4, 5, 6, 7],
  [4, 5, 6, 7]
]
const LINGER_MS = 2_000

interface Place {
  readonly folder: string
  readonly files: ReadonlyArray<GroupConfig>
}

const place = Effect.promise(async (): Promise<Place> => {
  const ports = await findFreePorts(7)
  const folder = makeTempDir()
  const keys = ports.map((_, i) => NodeGroup.createDataDir(join(folder, `data-${i + 1}`)))
  const files = EPOCHS.map((members, i): GroupConfig => {
    const nodes = members.map((id) => ({
      id,
      address: `127.0.0.1:${ports[id - 1]}`,
      key: keys[id - 1]!
    }))
    const shape = { group: "rb", epoch: i + 1, faults: "byzantine", durable: true } as const
    return { ...shape, clients: "any", nodes }
  })
  for (const file of files) writeFileSync(getEpochFile(folder, file.epoch!), JSON.stringify(file))
  return { folder, files }
})
const getEpochFile = (folder: string, epoch: number): string => join(folder, `epoch-${epoch}.json`)

/** The values that each node has replied with, by node ID. */
const replied = new Map<number, Array<string>>()
const bracha = (id: number) =>
  ReliableBroadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: {
      agreeOn: (m) => m.text,
      agreed: ({ votes, forward }) => forward.ready({ text: votes.value })
    },
    ready: {
      agreeOn: (m) => m.text,
      agreed: ({ votes, reply }) => {
        replied.set(id, [...(replied.get(id) ?? []), votes.value])
        return reply({ text: votes.value })
      }
    }
  })

/** Runs a node until its scope closes. */
const node = (
  { folder }: Place,
  id: number,
  epoch: number,
  protocol: Protocol<any, never> = bracha(id)
) =>
  Effect.gen(function* () {
    const scope = yield* Scope.make()
    let reconfigurator: Reconfigurator | undefined
    const options = {
      dataDir: join(folder, `data-${id}`),
      key: join(folder, `data-${id}`, "key.pem"),
      onStart: (it: Reconfigurator) => (reconfigurator = it)
    }
    const member = NodeGroup.layerMember(getEpochFile(folder, epoch), id, options)
    const hasty = Layer.effect(
      Member,
      Effect.map(Member, (it) => ({ ...it, limits: { epochLingerMs: LINGER_MS } }))
    )
    const layer = Replica.layer(protocol).pipe(Layer.provide(hasty), Layer.provide(member))
    yield* Layer.buildWithScope(Layer.fresh(layer), scope)
    yield* Effect.addFinalizer(() => Scope.close(scope, Exit.void))
    return { reconfigurator: reconfigurator!, stop: Scope.close(scope, Exit.void) }
  })
type Running = Effect.Success<ReturnType<typeof node>>

const until = (holds: () => boolean) =>
  Effect.promise(() => eventually(() => assert.isTrue(holds())))
const listLogs = ({ reconfigurator }: Running) => [...(reconfigurator as GroupNode).runtimes.keys()]
const broadcast = (text: string) =>
  ReliableBroadcast.use((rb) => rb.broadcast({ text }, { timeout: 300_000 }))

const change = (nodes: ReadonlyArray<Running>, file: GroupConfig) =>
  Effect.all(
    nodes.map(({ reconfigurator }) => reconfigurator.change(file)),
    { concurrency: "unbounded" }
  )

/** Makes epoch 2 the one in which node 5 replaces node 1. */
const replaceFirst = ({ folder, files }: Place): GroupConfig => {
  const next = { ...files[1]!, nodes: files[1]!.nodes.slice(1, 5) }
  writeFileSync(getEpochFile(folder, 2), JSON.stringify(next))
  return next
}

describe("reconfiguration", () => {
  it.live("grows from four to seven nodes and back, and answers each call once", () =>
    Effect.gen(function* () {
      replied.clear()
      const at = yield* place
      const nodes = new Map<number, Running>()
      for (const id of EPOCHS[0]!) nodes.set(id, yield* node(at, id, 1))
      const client = ReliableBroadcast.layer.pipe(
        Layer.provide(NodeGroup.layerFile(getEpochFile(at.folder, 1)))
      )
      yield* Effect.gen(function* () {
        let [calls, over] = [0, false]
        const calling = yield* Effect.forkScoped(
          Effect.gen(function* () {
            while (!over) {
              const text = `call ${++calls}`
              assert.strictEqual((yield* broadcast(text)).text, text)
            }
          })
        )
        for (const epoch of [2, 3]) {
          const members = EPOCHS[epoch - 1]!
          for (const id of members) if (!nodes.has(id)) nodes.set(id, yield* node(at, id, epoch))
          const before = calls
          yield* until(() => calls > before + 3)
          const previous = EPOCHS[epoch - 2]!.map((id) => nodes.get(id)!)
          yield* change(previous.slice(1), at.files[epoch - 1]!)
          yield* until(() => previous.every((it) => !listLogs(it).includes(epoch - 1)))
          const since = calls
          yield* until(() => calls > since + 3)
        }
        over = true
        yield* Fiber.join(calling)
        for (const [id, texts] of replied) {
          assert.strictEqual(new Set(texts).size, texts.length, `node ${id}`)
        }
        assert.isAtLeast(calls, 10)
      }).pipe(Effect.provide(client))
    }).pipe(Effect.scoped)
  )

  it.live("lets a restarted node resume its newest epoch, but not an epoch that has ended", () =>
    Effect.gen(function* () {
      const at = yield* place
      const nodes = yield* Effect.all(EPOCHS[0]!.map((id) => node(at, id, 1)))
      const next = replaceFirst(at)
      yield* node(at, 5, 2)
      yield* change(nodes, next)
      yield* until(() => nodes[0]!.reconfigurator.epoch()!.role === "released")
      yield* nodes[0]!.stop
      const left = yield* Effect.flip(node(at, 1, 1))
      assert.include(String(left), "this node is no longer a member")
      yield* nodes[3]!.stop
      const { reconfigurator } = yield* node(at, 4, 1)
      assert.include(reconfigurator.epoch(), { number: 2, role: "member" })
      yield* until(() => reconfigurator.epoch()!.connected.length === 3)
      const client = NodeGroup.layerFile(getEpochFile(at.folder, 2))
      yield* Effect.provide(broadcast("a"), Layer.provide(ReliableBroadcast.layer, client))
    }).pipe(Effect.scoped)
  )

  it.live.each([
    [4, "after"],
    [4, "before"],
    [1, "before"]
  ] as const)(
    "finishes an old epoch's Effect without its other members, if node %i crashes %s the change",
    ([id, when]) =>
      Effect.gen(function* () {
        const isPresent = when === "after"
        const at = yield* place
        const next = replaceFirst(at)
        const runs: Array<string> = []
        const booking = (name: string, end: Effect.Effect<void>) =>
          ReliableBroadcast.protocol({
            broadcast: ({ message, forward }) => forward.echo(message),
            echo: { agreed: ({ votes, forward }) => forward.ready(votes.value) },
            ready: {
              agreed: ({ reply }) =>
                Effect.sync(() => runs.push(name)).pipe(Effect.andThen(end), Effect.as(reply({})))
            }
          })
        const others = [1, 2, 3, 4].filter((other) => other !== id)
        const old = yield* Effect.all(others.map((other) => node(at, other, 1)))
        const stuck = yield* node(at, id, 1, booking("stuck", Effect.never))
        const client = NodeGroup.layerFile(getEpochFile(at.folder, 1))
        yield* Effect.provide(broadcast("a"), Layer.provide(ReliableBroadcast.layer, client))
        yield* until(() => runs.length === 1)

        yield* node(at, 5, 2)
        if (!isPresent) yield* stuck.stop
        yield* change(old, next)
        if (isPresent) yield* until(() => listLogs(stuck).length === 2)
        for (const { stop } of [stuck, ...old]) yield* stop

        const restarted = yield* node(at, id, 1, booking("booked", Effect.void))
        yield* until(() => runs.length > 1)
        if (isPresent) yield* until(() => !listLogs(restarted).includes(1))
        assert.deepEqual(runs, ["stuck", "booked"])
      }).pipe(Effect.scoped)
  )

  it.live("tells a leaving member that a new candidate is not ready, and blames no key", () =>
    Effect.gen(function* () {
      const open = yield* place
      const at = { ...open, files: open.files.map((it) => ({ ...it, clients: [] })) }
      writeFileSync(getEpochFile(at.folder, 1), JSON.stringify(at.files[0]))
      const [leaving] = yield* Effect.all(EPOCHS[0]!.map((id) => node(at, id, 1)))
      const next = replaceFirst(at)
      yield* node(at, 5, 2)
      yield* Effect.forkScoped(change([leaving!], next))
      const expected = /^cannot reach node 5 .* is not running the group's current epoch/
      const explain = () => leaving!.reconfigurator.explain(next)
      yield* Effect.promise(() => eventually(() => assert.match(explain(), expected)))
    }).pipe(Effect.scoped)
  )

  it.live("rejects an invalid next epoch", () =>
    Effect.gen(function* () {
      const at = yield* place
      const { reconfigurator } = yield* node(at, 4, 1)
      const next = at.files[1]!
      const wrong: ReadonlyArray<readonly [object, string]> = [
        [{ group: "other" }, 'configuration is for a different group, "other"'],
        [{ epoch: 0 }, "invalid epoch 0"],
        [{ epoch: 1 }, 'has another configuration; set "epoch": 2'],
        [{ durable: false }, "membership changes require a durable group"],
        [{ transport: "unary" }, 'transport "unary" does not support membership changes']
      ]
      for (const [fields, what] of wrong) {
        const { message } = yield* Effect.flip(reconfigurator.change({ ...next, ...fields }))
        assert.include(message, what)
      }
      assert.include(reconfigurator.explain({ ...next, epoch: 9 }), 'set "epoch": 2')
      assert.deepInclude(reconfigurator.epoch(), { number: 1, role: "member", group: at.files[0]! })
    }).pipe(Effect.scoped)
  )

  it.live.each([{ durable: false }, { transport: "unary" }])(
    "refuses to start in a later epoch if the group cannot be reconfigured: %j",
    (change) =>
      Effect.gen(function* () {
        const at = yield* place
        writeFileSync(getEpochFile(at.folder, 2), JSON.stringify({ ...at.files[1]!, ...change }))
        if ("durable" in change) rmSync(join(at.folder, "data-5", "epochs"))
        const failure = yield* Effect.flip(node(at, 5, 2))
        assert.match(String(failure), /epoch 2 is invalid: this group does not support membership/)
      }).pipe(Effect.scoped)
  )

  it.live.each([
    ["lanes", CounterNode],
    ["a write-ahead log record", RegisterNode]
  ] as const)("neither asks for nor starts a later epoch if a service has %s", ([, protocol]) =>
    Effect.gen(function* () {
      const at = yield* place
      const expected = `${protocol.spec.name} does not support membership changes`
      const getError = (run: Effect.Effect<unknown, unknown, Scope.Scope>) =>
        Effect.map(Effect.flip(Effect.scoped(run)), String)
      assert.include(
        yield* getError(
          Effect.flatMap(node(at, 1, 1, protocol), (it) => change([it], at.files[1]!))
        ),
        expected
      )
      for (const id of [1, 5]) assert.include(yield* getError(node(at, id, 2, protocol)), expected)
    }).pipe(Effect.scoped)
  )

  const changes: Record<string, (files: Place["files"]) => Partial<GroupConfig>> = {
    members: (files) => ({ nodes: files[1]!.nodes }),
    weights: (files) => ({ nodes: files[0]!.nodes.map((it) => ({ ...it, weight: it.id + 4 })) }),
    f: () => ({ f: 0 }),
    "fault model": () => ({ faults: "crash" }),
    durability: () => ({ durable: false }),
    quorums: () => ({ quorums: { fast: { needed: 4, of: [1, 2, 3, 4] } } })
  }
  it.live.each(Object.entries(changes))("refuses to restart after a change of %s", ([, change]) =>
    Effect.gen(function* () {
      const at = yield* place
      yield* Effect.scoped(node(at, 1, 1))
      const file = { ...at.files[0], ...change(at.files) }
      writeFileSync(getEpochFile(at.folder, 1), JSON.stringify(file))
      const failure = yield* Effect.flip(node(at, 1, 1))
      assert.match(String(failure), /other members or quorums|belongs to a durable group/)
    }).pipe(Effect.scoped)
  )

  it.live("refuses to restart after a change of the clients in an outdated group file", () =>
    Effect.gen(function* () {
      const at = yield* place
      const nodes = yield* Effect.all(EPOCHS[0]!.map((id) => node(at, id, 1)))
      yield* change(nodes, { ...at.files[0]!, epoch: 2 })
      yield* nodes[0]!.stop
      yield* Effect.scoped(node(at, 1, 1))
      writeFileSync(getEpochFile(at.folder, 1), JSON.stringify({ ...at.files[0], clients: [] }))
      assert.include(String(yield* Effect.flip(node(at, 1, 1))), "describes an earlier epoch")
    }).pipe(Effect.scoped)
  )
})

/** Runs the commands of examples/storage. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Stream } from "effect"
import { run } from "../../../examples/storage/commands.ts"
import { Storage } from "../../../examples/storage/gen/storage/v1/storage_quorate.ts"
import { StorageNode } from "../../../examples/storage/node.ts"
import { SocketGroup } from "../../support/sockets/socketGroup.ts"

const TIME = /, written at 20\S+/g

it.live("each command of the storage example prints the expected output", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: 3 })
    for (const id of [1, 2, 3]) yield* Layer.build(group.node(id, StorageNode))
    yield* Effect.gen(function* () {
      const expectOutput = Effect.fnUntraced(function* (
        line: string,
        ...answer: ReadonlyArray<string>
      ) {
        const lines = yield* Stream.runCollect(run(line))
        assert.deepEqual(
          lines.map((text) => text.replaceAll(TIME, "")),
          [...answer],
          line
        )
      })
      yield* expectOutput("read a", "a has no value")
      yield* expectOutput("write a 1", "ok")
      yield* expectOutput("read a", "a = 1")
      const better = yield* Stream.runCollect(run("correctable a"))
      assert.match(better.at(-1)!, /^a = 1, written at \S+ \(final, replies: 2\)$/)
      yield* expectOutput("on 3 write b 2", "ok")
      yield* expectOutput("get 1 b", "b has no value")
      yield* expectOutput("get 3 b", "b = 2")
      yield* expectOutput("notify 2 c 3", "ok")
      yield* expectOutput("on 2 read c", "c = 3")
      yield* expectOutput("notifyall d 4", "ok")
      yield* expectOutput("get 3 d", "d = 4")
      yield* expectOutput("proxyread 3 a", "a = 1")
      const [help] = yield* Stream.runCollect(run("toString"))
      assert.match(help!, /^Usage: .*\n\nCommands:\n {2}nodes /)
      const nodes = yield* Stream.runCollect(run("nodes"))
      assert.match(nodes.join(), /^node \d: [\d.]+ ms,node \d: [\d.]+ ms,node \d: [\d.]+ ms$/)
    }).pipe(Effect.provide(Layer.provide(Storage.layer, group.client)))
  }).pipe(Effect.scoped)
)

/** Follows "Use more cores" in docs/operations/performance-tuning.md. */
import { join } from "node:path"
import { crc32 } from "node:zlib"
import { Effect, Layer } from "effect"
import * as Kv from "quorate/paxos/kv"
import { expect, it } from "vitest"
import { readSource } from "../../repository/sources.ts"
import { keygenWith } from "../../support/cli.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { findFreePorts, makeTempDir, runSource } from "../../support/processes/program.ts"

const connect = (groupFiles: ReadonlyArray<string>) =>
  Effect.gen(function* () {
    const shards = yield* Effect.forEach(groupFiles, (file) => Layer.build(Kv.layer(file)))
    const findShard = (key: string) => shards[crc32(key) % shards.length]!
    return (key: string, value: string) =>
      Effect.provide(Kv.submit(Kv.put(key, value)), findShard(key))
  })

it("a client divides its keys among groups that run in separate processes", async () => {
  const cwd = makeTempDir()
  const ports = await findFreePorts(2)
  const groupFiles = ["east", "west"].map((name, at) => {
    const keygen = keygenWith("--group", name, "--faults", "crash", "--durable", "--f", "0")
    keygen(join(cwd, name), [`127.0.0.1:${ports[at]}`])
    return join(cwd, name, "group.json")
  })
  const { text } = readSource("docs/operations/performance-tuning.md")
  for (const [, args] of text.matchAll(/^quorate-kv (.*)$/gm))
    await runSource(KV, args!.split(" "), { cwd }).prints(/node 1: group/)

  const program = Effect.gen(function* () {
    const put = yield* connect(groupFiles)
    for (const key of ["bob", "dan"]) yield* put(key, "admin")
    return yield* Effect.forEach(groupFiles, (file) =>
      Effect.provide(Effect.all([Kv.readText("bob"), Kv.readText("dan")]), Kv.layer(file))
    )
  })
  expect(await Effect.runPromise(Effect.scoped(program))).toEqual([
    ["admin", undefined],
    [undefined, "admin"]
  ])
})

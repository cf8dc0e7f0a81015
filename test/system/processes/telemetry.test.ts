/** The telemetry that an operator can enable and read without changing the application. */

import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { BYZANTINE } from "../../support/groupFiles.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import {
  CLIENT,
  KV,
  ProcessGroup,
  SERVER,
  waitUntilListening
} from "../../support/processes/processGroup.ts"
import { findFreePorts, runSource } from "../../support/processes/program.ts"
import { otlpCollector } from "../../support/telemetry/otlpCollector.ts"

const QUORATE = "cli/main.ts"

it.live("environment variables enable JSON logs and tracing", () =>
  Effect.gen(function* () {
    const { spans, url } = yield* otlpCollector
    yield* Effect.promise(async () => {
      const { folder } = await ProcessGroup.make(BYZANTINE)
      const env = {
        QUORATE_LOG: "json",
        OTEL_EXPORTER_OTLP_ENDPOINT: url,
        OTEL_TRACES_SAMPLER: "always_on"
      }
      const start = (program: string, ...args: ReadonlyArray<string>) =>
        runSource(program, args, { cwd: folder, env })
      const servers = ["1", "2", "3", "4"].map((id) => start(SERVER, id))
      await waitUntilListening(servers)
      const { code, stdout } = await start(CLIENT).ended
      assert.strictEqual(code, 0)
      assert.deepInclude(JSON.parse(stdout), { message: "hello", level: "INFO" })
      const [first] = await Promise.all(servers.map((server) => server.stop("SIGTERM")))
      const { message, annotations } = JSON.parse(first!.stdout.split("\n")[0]!)
      assert.match(message, /^node 1: group demo, /)
      assert.deepEqual(annotations, { group: "demo", node: 1, reason: "listening" })
      const refused = JSON.parse((await start(SERVER, "9").ended).stderr)
      assert.match(refused.message, /^group\.json: unknown node 9 in group "demo"; /)
    })
    const names = new Set(spans.map(({ name }) => name.split("/")[1]))
    assert.deepStrictEqual(names, new Set(["Broadcast", "Echo", "Ready"]))
    assert.strictEqual(new Set(spans.map(({ traceId }) => traceId)).size, 1)
  }).pipe(Effect.scoped)
)

it("a node logs the cause of slow calls, while they wait and after they recover", async () => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll()
  const client = cluster.client()
  await client.everywhere("put a 1")
  const others = [2, 3].map((id) => cluster.program(id).child)
  for (const other of others) other.kill("SIGSTOP")
  const slow = client.execute("put a 2")
  const node = cluster.program(1)
  await node.prints(/WARN node 1: slow calls: latency exceeds 1000 ms; cause: .*\bfor \d+ ms$/m)
  for (const other of others) other.kill("SIGCONT")
  assert.strictEqual(await slow, "ok")
  await node.prints(
    /WARN node 1: call latency recovered; cause .*no leader made progress for \d+ ms/m
  )
})

it("quorate debug prints what a bug report needs, but no application data", async () => {
  const cluster = await PaxosCluster.make()
  const [port] = await findFreePorts(1)
  await Promise.all([
    cluster.start(1, "--metrics", `0.0.0.0:${port}`),
    cluster.start(2),
    cluster.start(3)
  ])
  await cluster.client().everywhere("put secret-key secret-value")
  const { code, stdout, stderr } = await runSource(KV, ["debug", `${port}`]).ended
  assert.deepEqual([code, stderr], [0, ""])
  assert.match(stdout, /^## versions\nquorate \d.*\nNode\.js v\d+/)
  assert.match(stdout, /^node 1 of group paxos-kv: \{"group":"paxos-kv",.*"1":"127\.0\.0\.1:\d+"/m)
  assert.match(stdout, /^20\S+Z INFO node 1: group paxos-kv, address /m)
  assert.match(stdout, /^20\S+Z INFO node 1: leader changed: node \d$/m)
  assert.match(stdout, /^quorate_kv_keys\{.*\} 1$/m)
  assert.notInclude(stdout, "secret")
  const same = await runSource(QUORATE, ["debug", `127.0.0.1:${port}`]).ended
  assert.match(same.stdout, /^## versions/)
  const silent = await runSource(KV, ["debug", "1"]).ended
  assert.deepEqual([silent.code, silent.stdout], [1, ""])
  assert.match(silent.stderr, /^failed to connect to 127\.0\.0\.1:1; check that the node/)
})

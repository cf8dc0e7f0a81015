/** Runs three processes with keys from `quorate keygen`, and clients with and without a key. */
import { join } from "node:path"
import { assert, it } from "vitest"
import { KV } from "../../support/processes/processGroup.ts"
import { findFreePorts, makeTempDir, runSource } from "../../support/processes/program.ts"

it("a group created by quorate keygen serves only its listed clients", async () => {
  const out = join(makeTempDir(), "store")
  const group = join(out, "group.json")
  const keyOf = (owner: string): ReadonlyArray<string> => ["--key", join(out, `${owner}.pem`)]
  const ids = [1, 2, 3]
  const addresses = (await findFreePorts(ids.length)).flatMap((port) => [
    "--address",
    `127.0.0.1:${port}`
  ])
  const shape = ["--group", "store", "--nodes", "3", "--faults", "crash", "--durable"]
  const more = ["--security", "encrypted", "--clients", "1", "--out", out]
  const keygen = ["keygen", ...shape, ...more, ...addresses]
  const made = await runSource("cli/main.ts", keygen).ended
  assert.strictEqual(made.code, 0, made.stderr)

  const start = (id: number) =>
    runSource(KV, ["serve", "--group", group, `--id=${id}`, "--data-dir", join(out, `data-${id}`)])
  const run = (input: string, ...key: ReadonlyArray<string>) =>
    runSource(KV, ["shell", "--group", group, ...key], { input }).ended

  const servers = ids.map(start)
  await Promise.all(servers.map((server) => server.prints(/node \d: group store, /m)))
  const put = await run("put a 1\n", ...keyOf("client-1"))
  assert.strictEqual(put.code, 0, put.stderr)
  const refused = await run("put a 2\n")
  assert.strictEqual(refused.code, 1)
  assert.match(refused.stdout + refused.stderr, /unauthenticated/)

  await servers[0]!.stop("SIGKILL")
  servers[0] = start(1)
  await servers[0].prints(/node 1: group store, /m)
  const { stdout } = await run("get a\n", ...keyOf("client-1"))
  assert.match(stdout, /^1$/m)
  for (const server of servers) assert.strictEqual((await server.stop("SIGTERM")).code, 0)
}, 60_000)

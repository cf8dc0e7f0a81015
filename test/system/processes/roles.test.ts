/** Tests role-based access control in the key-value store. */

import { assert, it } from "vitest"
import { keygenWith } from "../../support/cli.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { runSource } from "../../support/processes/program.ts"

const QUORATE = "cli/main.ts"

it("quorate-kv enforces roles that operators grant and revoke at runtime", async () => {
  const flags = ["--group", "store", "--faults", "crash", "--durable", "--clients", "any"]
  const cluster = await PaxosCluster.make({ keys: keygenWith(...flags) })
  const file = cluster.groupFile
  const makeKey = async (name: string): Promise<string> => {
    const made = await runSource(QUORATE, ["keygen", "--key", cluster.keyFile(name)]).ended
    return /[0-9a-f]{64}/.exec(made.stdout)![0]
  }
  const [olga, oleg, ann] = [await makeKey("olga"), await makeKey("oleg"), await makeKey("ann")]
  cluster.update({ operators: [olga] })

  const keyOf = (name: string) => ["--group", file, "--key", cluster.keyFile(name)]
  await cluster.startAll()
  const servers = cluster.ids.map((id) => cluster.program(id))

  /** Runs a command with the named key, and returns its exit code and output. */
  const run = async (name: string, ...args: ReadonlyArray<string>): Promise<string> => {
    const { code, stdout, stderr } = await runSource(KV, [...args, ...keyOf(name)]).ended
    return `${code} ${stdout}${stderr}`.trim()
  }
  // Until a role is granted, any client may read and write, but only operators may administer.
  assert.strictEqual(await run("ann", "put", "b/1", "secret"), "0 ok")
  const noOperator = new RegExp(`^1 .*${ann} is not an operator; use a key that .* "operators"`)
  assert.match(await run("ann", "roles", "grant", ann, "write"), noOperator)
  assert.match(
    await run("ann", "move-leader", "2"),
    /^1 .*only "operators" may transfer leadership/
  )
  assert.match(await run("olga", "roles", "grant", ann, "write", "a/"), /^0 access control enabled/)

  const denied = (what: string) =>
    `permission denied: client ${ann} may not ${what}; ask an operator`
  const lines: ReadonlyArray<readonly [string, string]> = [
    ["put a/1 x", "ok"],
    ["range a/", "a/1\tx"],
    ["put b/1 y", `error: ${denied('write "b/1"')}`],
    ["get b/1", `error: ${denied('read "b/1"')}`],
    ["get b/1 --stale", `error: ${denied('read "b/1"')}`],
    ["get b/1 --leader", `error: ${denied('read "b/1"')}`],
    ["txn --if 'b/1 secret' --then 'get a/1'", `error: ${denied('read "b/1"')}`]
  ]
  const input = lines.map(([line]) => `${line}\n`).join("")
  const shell = await runSource(KV, ["shell", ...keyOf("ann")], { input }).ended
  for (const [i, line] of shell.stdout.trimEnd().split("\n").entries())
    assert.include(line, lines[i]![1])
  assert.include(await run("ann", "watch", "b/1"), denied('read "b/1"'))
  assert.match(
    await run("oleg", "get", "a/1"),
    new RegExp(`^1 permission denied: client ${oleg} may not read`)
  )
  assert.strictEqual(await run("olga", "get", "b/1"), "0 secret")

  // Revoking a role ends the watches that depend on it.
  const watch = runSource(KV, ["watch", "a/", "--prefix", "--after", "0", ...keyOf("ann")])
  await watch.prints(/put\ta\/1\tx/)
  assert.strictEqual(await run("olga", "roles", "revoke", ann, "write", "a/"), "0")
  assert.match((await watch.ended).stderr, /may not read keys starting at "a\/"/)

  // A new epoch changes the operators without a restart.
  cluster.update({ epoch: 2, operators: [olga, oleg] })
  for (const server of servers) await server.prints(/epoch 2 is active/)
  assert.strictEqual(await run("oleg", "roles", "grant", "everyone", "read"), "0")
  assert.strictEqual(await run("ann", "get", "b/1"), "0 secret")
  assert.strictEqual(await run("oleg", "roles", "list"), "0 everyone read")
  const log = (await run("oleg", "roles", "log")).split("\n").map((line) => line.split("Z ")[1])
  assert.deepEqual(log, [
    `${olga} grant ${ann} write a/`,
    `${olga} revoke ${ann} write a/`,
    `${oleg} grant everyone read`
  ])
  for (const server of servers) assert.strictEqual((await server.stop("SIGTERM")).code, 0)
}, 300_000)

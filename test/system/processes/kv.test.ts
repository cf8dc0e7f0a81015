/** Tests the `quorate-kv` CLI against replica processes, some of which are killed. */
import { assert, it } from "vitest"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { isAlive, type Program, runSource } from "../../support/processes/program.ts"

const startCluster = async () => {
  const cluster = await PaxosCluster.make()
  await cluster.startAll()
  const start = (...args: ReadonlyArray<string>): Program =>
    runSource(KV, [...args, "--group", cluster.groupFile])
  /** Returns the exit code and the output. */
  const run = async (...args: ReadonlyArray<string>): Promise<readonly [number | null, string]> => {
    const { code, stdout, stderr } = await start(...args).ended
    return [code, stdout + stderr]
  }
  return { cluster, start, run }
}

it("quorate-kv reports each command's outcome in its output and exit code", async () => {
  const { cluster, run } = await startCluster()
  assert.deepEqual(await run("put", "a", "1"), [0, "ok\n"])
  assert.deepEqual(await run("get", "b"), [1, "(nil)\n"])
  const txn = ["txn", "--if", "a 1", "--if-revision", "b 0", "--then", "put b 2", "--then", "get a"]
  assert.deepEqual(await run(...txn), [0, "ok\na\t1\n"])
  assert.deepEqual(await run(...txn), [1, "conflict\n"])
  assert.deepEqual(await run("put", "/w==", "AP8=", "--base64"), [0, "ok\n"])
  assert.deepEqual(await run("range", "--end", "z"), [0, "a\t1\nb\t2\n"])
  assert.deepEqual(await run("range", "--start", "b"), [0, "b\t2\n$'\\xff'\t$'\\x00\\xff'\n"])
  const [code, json] = await run("range", "--start", "b", "--json")
  assert.deepEqual(
    [code, JSON.parse(json).responses[0].items],
    [
      0,
      [
        { key: "Yg==", value: "Mg==", revision: "2" },
        { key: "/w==", value: "AP8=", revision: "3" }
      ]
    ]
  )
  assert.match((await run("put", "a"))[1], /^Missing required argument: value; try --help\n$/)
  await cluster.kill(3)
  const [incomplete, status] = await run("status")
  assert.strictEqual(incomplete, 1)
  assert.match(status, /^node 1 \S+: .*; revision 3, 3 keys, 103 bytes; version \d+\.\d+\.\d+$/m)
  assert.match(status, /^node 3 \(\S+\): unknown \(unreachable/m)
})

it("quorate-kv watch prints each change exactly once while each replica is killed", async () => {
  const { cluster, start, run } = await startCluster()
  await run("put", "k", "0")
  const watch = start("watch", "k", "--prefix", "--after", "0")
  const [, clusterId] = await watch.prints(/^1(@\w+)\tput\tk\t0$/m)
  const expected = [`1${clusterId}\tput\tk\t0`]
  for (const id of cluster.ids) {
    await cluster.kill(id)
    assert.deepEqual(await run("put", `k${id}`, "1"), [0, "ok\n"])
    assert.deepEqual(await run("del", `k${id}`), [0, "ok\n"])
    expected.push(`${2 * id}${clusterId}\tput\tk${id}\t1`, `${2 * id + 1}${clusterId}\tdel\tk${id}`)
    await watch.prints(new RegExp(`^${2 * id + 1}@\\w+\tdel\t`, "m"))
    await cluster.start(id)
  }
  const { code, stdout } = await watch.stop("SIGTERM")
  assert.deepEqual([code, stdout.trimEnd().split("\n")], [0, expected])
})

it("quorate-kv lock is exclusive and passes to a waiter when its holder is killed", async () => {
  const { cluster, run } = await startCluster()
  const lock = (script: string): Program => {
    const options = ["--ttl", "3s", "--group", cluster.groupFile]
    return runSource(KV, ["lock", "a", ...options, "--", "sh", "-c", script], { input: "open" })
  }
  const getLockKey = async (owner: Program) => (await owner.prints(/^a\/lock-\w+ (\d+)@\w+$/m))!
  const first = lock('echo "$QUORATE_LOCK"; cat')
  const [lockKey, number] = await getLockKey(first)
  const second = lock('echo "$QUORATE_FENCING_TOKEN"; exit 7')
  while ((await run("range", "a/"))[1].split("\n").length < 3);
  assert.strictEqual(second.stdout, "")
  // The holder's child command survives and may still write, so writes are fenced by the lock key.
  first.child.kill("SIGKILL")
  const { code, stdout } = await second.ended
  assert.strictEqual(code, 7)
  assert.isAbove(Number(stdout), Number(number))
  const late = ["txn", "--if-revision", lockKey, "--then", "put b 1"]
  assert.deepEqual(await run(...late), [1, "conflict\n"])
  first.child.stdin!.end()

  const third = lock(
    `(trap "" TERM; while :; do sleep 0.1; done) & echo "step $!"
    trap "echo told; exit 9" TERM; echo "$QUORATE_LOCK"; while :; do sleep 0.1; done`
  )
  const [key] = (await getLockKey(third))[0].split(" ")
  assert.deepEqual(await run("del", key!), [0, "ok\n"])
  const lost = await third.ended
  assert.match(lost.stdout, /\ntold\n$/)
  const [, step] = /^step (\d+)$/m.exec(lost.stdout)!
  assert.isFalse(isAlive(Number(step)), "no step works on beside the next owner")
  assert.strictEqual(lost.code, 1)
  assert.match(lost.stderr, /^lock lost: the key expired or was deleted$/m)
})

it("quorate-kv deletes a key when its TTL expires or the command holding it exits", async () => {
  const { cluster, run } = await startCluster()
  assert.deepEqual(await run("put", "a", "1", "--ttl", "1s"), [0, "ok\n"])
  while ((await run("get", "a"))[0] === 0);
  const hold = ["hold", "b", "2", "--group", cluster.groupFile, "--", "sh", "-c", "read x; exit 3"]
  const program = runSource(KV, hold, { input: "open" })
  while ((await run("get", "b"))[0] === 1);
  program.child.stdin!.end()
  assert.strictEqual((await program.ended).code, 3)
  assert.deepEqual(await run("get", "b"), [1, "(nil)\n"])
})

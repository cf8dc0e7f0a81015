/** Runs clusters as real processes, mostly with the commands of docs/operations/clusters.md. */
import { createServer } from "node:net"
import { assert, it, onTestFinished } from "vitest"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { readSource } from "../../repository/sources.ts"
import { eventually } from "../../support/eventually.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { findFreePorts, makeTempDir, runSource } from "../../support/processes/program.ts"
import { setUpStore, startWriters } from "../../support/sockets/storeCluster.ts"

const PROGRAMS: Record<string, string> = {
  quorate: "cli/main.ts",
  "quorate-kv": KV,
  pbft: "apps/pbft/cli/main.ts",
  broadcast: "apps/reliable-broadcast/cluster.ts"
}
const [NODES, SERVE, BOOTSTRAP, PUT, STATUS, ADD, REMOVE, ...ROTATION] = parseCodeBlocks(
  readSource("docs/operations/clusters.md").text
).flatMap(({ language, code }) => (language === "sh" ? code.trim().split("\n") : []))

const SECRETS = { OLD: "a long and unguessable secret", NEW: "another unguessable secret" }

/** Returns a function that runs a line of the page, with local ports in place of its addresses. */
const makeShell = async (nodes: string) => {
  const ports = await findFreePorts(4)
  const localize = (text: string) =>
    text.replaceAll(/10\.0\.0\.(\d):7100/g, (_, n) => `127.0.0.1:${ports[n - 1]}`)
  const cwd = makeTempDir()
  const exported = {
    QUORATE_SECRET: SECRETS.OLD,
    QUORATE_NODES: localize(nodes)
  }
  const values: Record<string, string> = { ...exported, ...SECRETS }
  const expand = (word: string) => word.replaceAll(/\$(\w+)/g, (_, name) => values[name]!)
  return (line: string) => {
    const words = localize(line).split(" ")
    const variables = words.filter((word) => word.includes("=")).map((it) => expand(it).split("="))
    const [program, ...args] = words.slice(variables.length)
    const env = { ...exported, ...Object.fromEntries(variables) }
    return runSource(PROGRAMS[program!]!, args, { cwd, env })
  }
}
const THREE = NODES!.split("=")[1]!
const FOUR = `${THREE},10.0.0.4:7100`
const serveAs = (id: number, program = "quorate-kv") =>
  SERVE!.replaceAll("1", `${id}`).replace("quorate-kv", program)

it("quorate-kv bootstraps, replaces a disk, and adds and removes a node", async () => {
  const run = await makeShell(THREE)
  const succeed = async (line: string) => {
    const { code, stdout, stderr } = await run(line).ended
    assert.strictEqual(code, 0, stdout + stderr)
    return stdout
  }
  const [first] = [1, 2, 3].map((id) => run(serveAs(id)))
  await succeed(BOOTSTRAP!)
  await succeed(PUT!)
  await first!.stop("SIGKILL")
  const fourth = run(ADD!)
  await eventually(async () => /epoch 2/.test((await run(STATUS!).ended).stdout))
  // The quorum now needs the fourth node, which this node's list lacks.
  run(SERVE!.replace("data-1", "data-new"))
  await eventually(async () => assert.lengthOf((await succeed(STATUS!)).match(/ ready/g)!, 4))
  await succeed(REMOVE!)
  assert.strictEqual((await fourth.ended).code, 0)
  assert.strictEqual(await succeed("quorate-kv get greeting"), "hello\n")
})

it("growing to five nodes and shrinking to three fails, loses and repeats no write", async () => {
  const cluster = await setUpStore(5)
  const serve = (id: number, size: number) =>
    runSource(KV, ["serve"], { env: cluster.getVariables(id, size) })
  const [first] = [1, 2, 3].map((id) => serve(id, 3))
  assert.strictEqual((await cluster.quorate(3, "bootstrap")).code, 0)
  const client = await cluster.connect(3)
  const before = await client.put("revision")
  const writers = startWriters(client)

  const added = [4, 5].map((id) => serve(id, 5))
  await cluster.waitForMembers(5)
  await writers.waitForProgress()
  assert.strictEqual((await cluster.quorate(3, "remove", ...cluster.addresses.slice(3))).code, 0)
  for (const node of added) assert.strictEqual((await node.ended).code, 0)
  await writers.waitForProgress()
  await writers.stop()

  // With three members again, two nodes form a quorum.
  await first!.stop("SIGKILL")
  const after = await client.put("revision")
  const keys = writers.acknowledged
  assert.strictEqual(after.revision - before.revision, BigInt(keys.length + 1))
  assert.deepStrictEqual(await client.listKeys(), [...keys, "revision"].sort())
})

it("rotating the secret keeps the data, and revokes the old secret", async () => {
  const [accept, dial, printKey, revoke] = ROTATION
  const run = await makeShell("10.0.0.1:7100")
  let node = run(SERVE!)
  await run(BOOTSTRAP!).ended
  await run(PUT!).ended
  const key = (await run(printKey!).ended).stdout.trim()
  const get = `QUORATE_SECRET= QUORATE_CLIENT_KEY=${key} quorate-kv get greeting`
  for (const serve of [accept, dial, revoke]) {
    await node.stop("SIGTERM")
    node = run(serve!)
    await eventually(async () => (await run(get).ended).stdout === "hello\n")
  }
  assert.include((await run(STATUS!).ended).stdout, "shared secret mismatch")
})

it("a member whose listed address does not answer keeps running, and expires keys", async () => {
  const [listed, actual, metrics] = await findFreePorts(3)
  const run = await makeShell(`127.0.0.1:${listed}`)
  const first = run(SERVE!)
  await run(BOOTSTRAP!).ended
  await run(`${PUT} --ttl 1h`).ended
  await first.stop("SIGKILL")
  const silent = createServer((socket) => socket.on("error", () => {})).listen(listed, "127.0.0.1")
  onTestFinished(() => void silent.close())
  run(`QUORATE_LISTEN=127.0.0.1:${actual} QUORATE_METRICS=127.0.0.1:${metrics} ${SERVE}`)
  // The store's clock advances by one command per second, so this outlasts any startup timeout.
  await eventually(async () => {
    const text = await (await fetch(`http://127.0.0.1:${metrics}/metrics`)).text()
    assert.isAbove(Number(/applied_index.*"slots".* (\d+)/.exec(text)![1]), 15)
  })
})

it.each(["pbft", "broadcast"])("%s runs with the same variables and commands", async (program) => {
  const run = await makeShell(FOUR)
  for (const id of [1, 2, 3, 4]) run(serveAs(id, program))
  assert.match((await run(BOOTSTRAP!).ended).stdout, /is running with these members/)
  await eventually(async () => (await run(STATUS!).ended).code === 0)
  if (program === "pbft") assert.strictEqual((await run("pbft status").ended).code, 0)
})

it("the holders of the secret are operators, who can grant roles to other clients", async () => {
  const run = await makeShell(THREE)
  for (const id of [1, 2, 3]) run(serveAs(id))
  await run(BOOTSTRAP!).ended
  const output = async (line: string) => {
    const { stdout, stderr } = await run(line).ended
    return (stdout + stderr).trim()
  }
  const ann = await output("quorate keygen --key ann.pem")
  const key = await output("quorate client-key")
  const client = `QUORATE_SECRET= QUORATE_CLIENT_KEY=${key} quorate-kv`
  assert.match(await output(`${client} roles grant ${ann} write`), /is not an operator/)
  assert.match(await output(`quorate-kv roles grant ${ann} write a/`), /access control enabled/)
  assert.strictEqual(await output(`${client} put a/1 x --key ann.pem`), "ok")
  assert.match(await output(`${client} put b/1 x --key ann.pem`), /permission denied/)
  assert.match(await output(`${client} get a/1`), /permission denied/)
})

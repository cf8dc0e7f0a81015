/** Programs report an invalid file, directory or port on one line and exit with code 1. */

import { readdirSync, readFileSync, realpathSync, writeFileSync } from "node:fs"
import { createServer } from "node:net"
import { join } from "node:path"
import { assert, it, onTestFinished } from "vitest"
import { BYZANTINE } from "../../support/groupFiles.ts"
import { CLIENT, KV, ProcessGroup, SERVER } from "../../support/processes/processGroup.ts"
import { makeTempDir, runSource } from "../../support/processes/program.ts"

/** Runs a program that must fail with a one-line error, and returns that line. */
const getRejection = async (
  program: string,
  args: ReadonlyArray<string>,
  cwd: string
): Promise<string> => {
  const { code, stdout, stderr } = await runSource(program, args, { cwd }).ended
  assert.strictEqual(code, 1, stderr)
  assert.strictEqual(stdout, "")
  const lines = stderr.split("\n")
  assert.deepEqual(lines.slice(1), [""], stderr)
  return lines[0]!
}
const paxosArgs = (data: string, ...more: ReadonlyArray<string>) => [
  "serve",
  "--group",
  "group.json",
  "--id",
  "1",
  "--data-dir",
  data,
  ...more
]

it("a server reports a missing group file", async () => {
  const folder = makeTempDir()
  const line = await getRejection(SERVER, ["1"], folder)
  assert.include(
    line,
    `${join(realpathSync(folder), "group.json")}: failed to read the file: no such file`
  )
  assert.match(line, / \(ENOENT\); /)
})

it("a client reports a group file that is not valid JSON", async () => {
  const folder = makeTempDir()
  writeFileSync(join(folder, "group.json"), '{\n  "group": "demo",\n}')
  assert.match(
    await getRejection(CLIENT, [], folder),
    /^group\.json: invalid JSON: .*; fix the syntax error$/
  )
})

it("a server reports a duplicate node ID", async () => {
  const { folder } = await ProcessGroup.make({
    ...BYZANTINE,
    nodes: [1, 2, 2, 3].map((id, i) => ({ id, address: `127.0.0.1:${7001 + i}` }))
  })
  const line = await getRejection(SERVER, ["1"], folder)
  assert.strictEqual(
    line,
    "group.json: nodes[2]: duplicate node ID 2; use a unique value for each node"
  )
})

it("a server reports a node ID that is not in the group file", async () => {
  const { folder } = await ProcessGroup.make(BYZANTINE)
  const line = await getRejection(SERVER, ["9"], folder)
  assert.strictEqual(line, 'group.json: unknown node 9 in group "demo"; expected one of 1, 2, 3, 4')
})

it.each([[[]], [["abc"]], [["1.5"]]])("a server reports the invalid node ID %j", async (args) => {
  const { folder } = await ProcessGroup.make(BYZANTINE)
  const line = await getRejection(SERVER, args, folder)
  assert.match(line, /^group\.json: missing or invalid node ID \((NaN|1\.5)\); /)
  assert.match(line, /; expected one of 1, 2, 3, 4$/)
})

it("a server reports a port that is already in use", async () => {
  const group = await ProcessGroup.make(BYZANTINE)
  const { folder } = group
  const other = createServer()
  await new Promise<void>((resolve) => other.listen(group.port(1), "127.0.0.1", resolve))
  onTestFinished(() => void other.close())
  const line = await getRejection(SERVER, ["1"], folder)
  assert.match(
    line,
    /^node 1, address 127\.0\.0\.1:[0-9]+: address already in use; stop the process/
  )
})

it("a server reports a durable group without a data directory", async () => {
  const { folder } = await ProcessGroup.make({ ...BYZANTINE, durable: true })
  const line = await getRejection(SERVER, ["1"], folder)
  assert.match(line, /^group\.json: missing data directory for node 1 of durable group "demo"; /)
})

it("quorate-kv reports a group that is not durable", async () => {
  const { folder } = await ProcessGroup.make()
  const line = await getRejection(KV, paxosArgs("data"), folder)
  assert.match(
    line,
    /^node 1 of group "demo": paxos\.v1\.\w+ requires a durable group; set "durable": true/
  )
})

it("quorate-kv reports a data directory path that is a file", async () => {
  const { folder } = await ProcessGroup.make({ durable: true })
  writeFileSync(join(folder, "data"), "")
  const line = await getRejection(KV, paxosArgs("data"), folder)
  assert.match(line, /data: the data directory path is not a directory; /)
})

it("quorate-kv leaves a directory of unrelated files untouched", async () => {
  const { folder } = await ProcessGroup.make({ durable: true })
  const files = readdirSync(folder)
  const line = await getRejection(KV, paxosArgs("."), folder)
  assert.include(line, folder)
  assert.match(line, /is empty or missing.*quorate keygen/)
  assert.deepEqual(readdirSync(folder), files)
})

it("quorate-kv reports a data directory with a corrupt log", async () => {
  const { folder } = await ProcessGroup.make({ durable: true })
  const data = join(folder, "data-1")
  const first = runSource(KV, paxosArgs("data-1"), { cwd: folder })
  const name = /store (\S+)/.exec(await first.started)![1]!
  assert.strictEqual(name, data)
  first.child.kill("SIGTERM")
  assert.strictEqual((await first.ended).code, 0)
  for (const file of readdirSync(data).filter((name) => name.startsWith("wal-"))) {
    const bytes = readFileSync(join(data, file))
    bytes.fill(0x5a, 0, 16)
    writeFileSync(join(data, file), bytes)
  }
  const line = await getRejection(KV, paxosArgs("data-1"), folder)
  assert.include(line, data)
})

it("a client with a mismatched group file reports both digests", async () => {
  const group = await ProcessGroup.make(BYZANTINE)
  const { folder } = group
  await group.startAll()
  const servers = group.ids.map((id) => group.program(id))
  const other = await ProcessGroup.make({ ...BYZANTINE, f: 0 })
  const config = JSON.parse(readFileSync(join(folder, "group.json"), "utf8"))
  writeFileSync(join(other.folder, "group.json"), JSON.stringify({ ...config, f: 0 }))
  const line = await getRejection(CLIENT, [], other.folder)
  assert.match(
    line,
    /wrong_group: group file mismatch: "demo" .* at (node 1|a client) but \w+ at (node|a client)/
  )
  servers[0]!.child.kill("SIGTERM")
  const { stdout, stderr, code } = await servers[0]!.ended
  assert.strictEqual(code, 0)
  assert.match(stdout + stderr, /link closed (locally|by peer): .*: wrong_group: /)
})

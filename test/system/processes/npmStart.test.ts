/** `npm start` runs three nodes and a client, and leaves no files or processes behind. */
import { existsSync, readdirSync } from "node:fs"
import { assert, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { KV } from "../../support/processes/processGroup.ts"
import {
  getProgramArgs,
  getSystemPath,
  isAlive,
  makeTempDir,
  Program,
  runSource
} from "../../support/processes/program.ts"

/** The maximum shutdown time, on a machine that is also running other tests. */
const STOP_MS_MAX = 2_000

/**
 * Runs `npm start` with the system's Node.js, which may be older than the repository's. Temporary
 * files go to a new directory.
 */
const npmStart = (input: string): { program: Program; folder: string } => {
  const folder = makeTempDir()
  const env = { TMPDIR: folder, PATH: getSystemPath() }
  return { program: new Program("npm", ["start", "--silent"], { input, env }), folder }
}

/** Lists the files that the program left behind, ignoring npm's cache in the same directory. */
const listLeftovers = (folder: string): ReadonlyArray<string> =>
  readdirSync(folder).filter((name) => name.startsWith("quorate-"))

/** Runs the program without npm, so that its process can be killed. */
const start = (): { program: Program; folder: string } => {
  const folder = makeTempDir()
  const args = [...getProgramArgs(KV), "demo"]
  const program = new Program(process.execPath, args, { input: "open", env: { TMPDIR: folder } })
  return { program, folder }
}

/** Waits until the nodes are ready, and returns their process ids. */
const listReplicas = async (program: Program): Promise<ReadonlyArray<number>> => {
  const [line] = await program.prints(/^Started 3 nodes in .*$/m)
  return Array.from(line.matchAll(/\(pid (\d+)\)/g), ([, pid]) => Number(pid))
}

it("the demo executes each line of standard input and prints one result per line", async () => {
  const { program, folder } = npmStart("put a 1\nget a\ncas a 1 2\nget a\nget zz\n")
  const { code, stdout, stderr } = await program.ended
  assert.strictEqual(stdout, "ok\n1\nok\n2\n(nil)\n", stderr)
  assert.strictEqual(code, 0)
  const [ready, groupFile, head, ...rows] = stderr.trimEnd().split("\n")
  assert.match(ready!, /^Started 3 nodes in \d+ ms: node 1 \(pid \d+\), /)
  assert.match(groupFile!, /^Group file: .*group\.json$/)
  assert.match(head!, /^command +count +min +median +p99 +max +\(ms\)$/)
  assert.deepEqual(
    rows.map((row) => row.split(/ +/).slice(0, 2)),
    [
      ["put", "1"],
      ["get", "3"],
      ["cas", "1"]
    ]
  )
  assert.deepEqual(listLeftovers(folder), [])
})

it("trace prints the protocol messages of a write, and no phases for a read", async () => {
  const { program } = start()
  await listReplicas(program)
  let count = 0
  /** Runs a command with a new key, and returns the lines of its trace. */
  const trace = async (command: (key: string) => string): Promise<ReadonlyArray<string>> => {
    const line = command(`key${count++}`)
    program.child.stdin!.write(`${line}\ntrace\n`)
    const [, lines] = await program.prints(new RegExp(`^Messages for "${line}":\n((  .*\n)+)`, "m"))
    return lines!.trim().replaceAll(/ +/g, " ").split("\n ")
  }
  // The first write can include an election, and goes to all nodes to find the leader.
  await eventually(async () => {
    const [request, accept, ...rest] = await trace((key) => `put ${key} 1`)
    const [, leader, followers, slot] =
      /^node (\d) -> nodes (\d, \d) Accept (\(slot \d+, ballot \d+\))$/.exec(accept!)!
    assert.strictEqual(request, `client -> node ${leader} Submit request`)
    assert.sameMembers(rest, [
      `node ${leader} -> nodes ${followers} Learn ${slot}`,
      ...followers!.split(", ").map((node) => `node ${node} -> node ${leader} Learn ${slot}`),
      `node ${leader} -> client reply`
    ])
  })
  const [request, ...replies] = await trace((key) => `get ${key}`)
  assert.strictEqual(request, "client -> nodes 1, 2, 3 Read request")
  assert.isAtLeast(replies.length, 2)
  for (const reply of replies) assert.match(reply, /^node \d -> client reply/)
})

/** One value exceeds the store's size limit, and the other exceeds the message size limit. */
const LONG = ["€".repeat(262_144), "x".repeat(3_000_000)].map((value) => `put a ${value}`)

it("the demo reports lines that fail, continues, and exits with code 1", async () => {
  const odd = ["put", "", "  ", "put ключ 'zäh €\u2028🎉'", "get ключ", "frob", "del a b"]
  const lines = [...odd, ...LONG, `put a ${"€".repeat(174_762)}`, "del a", "get a"]
  const { program } = npmStart(lines.join("\r\n"))
  const { code, stdout, stderr } = await program.ended
  assert.deepEqual(
    stdout.split("\n").map((line) => line.replace(/ paxos\.v1.*/, "")),
    [
      "error: Missing required argument: key; try --help (line 1)",
      "ok",
      // A line separator would end the line for some readers.
      "$'zäh €\\xe2\\x80\\xa8🎉'",
      'error: unknown command "frob": expected one of ' +
        "get, put, del, cas, txn, range, status, trace (line 6)",
      'error: Unexpected positional argument: "b"; try --help (line 7)',
      "error: [invalid_argument] command is too large: " +
        "786433 bytes of keys and values (limit: 524288) (line 8)",
      "error: [resource_exhausted]",
      "ok",
      "ok",
      "(nil)",
      ""
    ],
    stderr
  )
  assert.strictEqual(code, 1)
})

it.each([
  [["--help"], 0, /^DESCRIPTION\n {2}Start three local nodes and open a shell\.\n/, /^$/],
  [
    ["--nodes", "3"],
    2,
    /^$/,
    /^Unrecognized flag: --nodes in command quorate-kv demo; try --help\n$/
  ],
  [["3"], 2, /^$/, /^Unexpected positional argument: "3"; try --help\n$/]
])(
  "the demo with arguments %j exits with code %d and prints help or an error",
  async (args, code, out, error) => {
    const ended = await runSource(KV, ["demo", ...args]).ended
    assert.match(ended.stdout, out)
    assert.match(ended.stderr, error)
    assert.strictEqual(ended.code, code)
  }
)

it("the demo stops its nodes within 2 s of SIGTERM and removes its directory", async () => {
  const { program, folder } = start()
  const nodes = await listReplicas(program)
  program.child.stdin!.write("put a 1\n")
  await program.prints(/^ok$/m)
  const startMs = performance.now()
  const ended = await program.stop("SIGTERM")
  assert.isBelow(performance.now() - startMs, STOP_MS_MAX)
  assert.strictEqual(ended.code, 0, ended.stderr)
  assert.deepEqual(nodes.filter(isAlive), [])
  assert.deepEqual(listLeftovers(folder), [])
})

/** Runs a program in a pseudoterminal. It is part of util-linux. */
const SCRIPT = "/usr/bin/script"

it.runIf(existsSync(SCRIPT))("the demo prompts on a terminal and stops on Ctrl-C", async () => {
  const folder = makeTempDir()
  const command = `'${process.execPath}' ${getProgramArgs(KV).join(" ")} demo`
  const env = { TMPDIR: folder, TERM: "dumb" }
  const program = new Program(SCRIPT, ["-qec", command, "/dev/null"], { input: "open", env })
  const type = (text: string): void => void program.child.stdin!.write(text)
  const nodes = await listReplicas(program)
  await program.prints(/^> /m)
  assert.match(program.stdout, /^Try these commands:\r\n +put greeting hello .*\r\n +trace /m)
  assert.include(program.stdout, `run "kill -9 ${nodes[0]}" in another terminal`)
  type("put a 1\r")
  await program.prints(/^ok\r$/m)
  type("help\r")
  await program.prints(/^ +get +Print the value/m)
  type("\u0003")
  const { code, stdout } = await program.ended
  assert.strictEqual(code, 130)
  assert.match(stdout, /> \r?\n/)
  assert.deepEqual(nodes.filter(isAlive), [])
  assert.deepEqual(listLeftovers(folder), [])
})

it("the demo cleans up if it is interrupted while its nodes are starting", async () => {
  const { program, folder } = start()
  await eventually(() => assert.lengthOf(listLeftovers(folder), 1))
  await program.stop("SIGINT")
  assert.strictEqual(program.stdout, "")
  assert.deepEqual(listLeftovers(folder), [])
})

it("the demo's nodes exit when the demo is killed", async () => {
  const { program } = start()
  const nodes = await listReplicas(program)
  assert.lengthOf(nodes.filter(isAlive), 3)
  await program.stop("SIGKILL")
  await eventually(() => assert.deepEqual(nodes.filter(isAlive), []))
})

it("the demo tolerates one killed node, and reports quorum loss after a second", async () => {
  const { program } = start()
  const nodes = await listReplicas(program)
  process.kill(nodes[2]!, "SIGKILL")
  await program.prints(/^node 3 \(pid \d+\) exited: SIGKILL$/m)
  program.child.stdin!.write("put a 1\nget a\n")
  await program.prints(/^ok\n1$/m)
  process.kill(nodes[1]!, "SIGKILL")
  const [, groupFile] = await program.prints(/^Group file: (.*)$/m)
  const oneShot = runSource(KV, ["get", "a", "--group", groupFile!]).ended
  const status = runSource(KV, ["status", "--group", groupFile!]).ended
  program.child.stdin!.write("put a 2\n")
  const noQuorum =
    "no quorum: 1 of 3 nodes reachable, 2 required; unreachable: node 2 (…), node 3 (…)"
  const hint = "restart or reconnect these nodes"
  const hideCauses = (text: string) => text.replaceAll(/(node \d) \(.*?\)(?=[,;\n])/g, "$1 (…)")
  assert.strictEqual(hideCauses((await oneShot).stderr), `${noQuorum}; ${hint}\n`)
  assert.strictEqual((await oneShot).code, 1)
  assert.include(hideCauses((await status).stderr), `\n${noQuorum}\n`)
  program.child.stdin!.end()
  const { code, stdout, stderr } = await program.ended
  const [, , error, ...more] = stdout.trimEnd().split("\n")
  assert.strictEqual(
    hideCauses(error!),
    `error: ${noQuorum}; the write may still take effect; ${hint} (line 3)`
  )
  assert.deepEqual(more, [])
  assert.notMatch(stderr, /^ +at /m)
  assert.strictEqual(code, 1)
})

it("the demo exits without an error when its standard output is closed", async () => {
  const { program, folder } = start()
  await listReplicas(program)
  program.child.stdout!.destroy()
  for (let i = 0; i < 100; i++) program.child.stdin!.write("get a\n")
  const { stderr } = await program.ended
  assert.notMatch(stderr, /error|EPIPE/i)
  assert.deepEqual(listLeftovers(folder), [])
})

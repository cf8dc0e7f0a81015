/** Runs the `state`, `backup` and `restore` commands against a live service. */
import { mkdirSync, readdirSync, readFileSync, statSync } from "node:fs"
import { join } from "node:path"
import { createClient } from "@connectrpc/connect"
import { Table } from "quorate"
import { replicated } from "quorate-replicated"
import { assert, describe, it, onTestFinished, vi } from "vitest"
import { seats } from "../../../../examples/booking/seats.ts"
import { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
import { runRecover } from "../../../../test/support/cli.ts"
import { eventually } from "../../../../test/support/eventually.ts"
import {
  findFreePorts,
  makeTempDir,
  runSource
} from "../../../../test/support/processes/program.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { Inspection } from "../../src/gen/replicated/v1/inspection_pb.ts"
import { SUBSCRIBERS_MAX } from "../../src/inspection.ts"
import { EXPORTS_MAX } from "../../src/inspectionLimits.ts"
import { CLI, runCommand } from "../support/cli.ts"
import { awaitStatus } from "../support/fakeConsensus.ts"

/** Starts a replica of examples/booking as a child process. */
const startProgram = async () => {
  const [port, own] = await findFreePorts(2)
  const address = `127.0.0.1:${own}`
  const env = { PORT: `${port}`, QUORATE_NODES: address, QUORATE_DATA_DIR: `${makeTempDir()}/data` }
  const program = runSource("examples/booking/server.ts", [], { env })
  await program.started
  const book = async (seat: string, user: string): Promise<void> => {
    const order = new URLSearchParams({ seat, user })
    const { ok } = await fetch(`http://127.0.0.1:${port}/book?${order}`, { method: "POST" })
    assert.isTrue(ok)
  }
  return { address, program, book }
}

/** Starts a replica in this process and makes the given bookings. */
const startHere = async (bookings: Readonly<Record<string, string>>) => {
  const address = `127.0.0.1:${(await findFreePorts(1))[0]}`
  const node = await seats.start({ nodes: address, dataDir: makeTempDir() })
  onTestFinished(() => node.stop())
  for (const [seat, user] of Object.entries(bookings)) await node.commands.book({ seat, user })
  return { address, node }
}

it("quorate-replicated state prints and follows the state of a running service", async () => {
  const { address, program, book } = await startProgram()
  await book("A1", "ann")
  await book("A2", "\u001b[2Jbob")
  const seen = async (...args: ReadonlyArray<string>) =>
    (await runCommand(["state", address, ...args])).stdout
  assert.strictEqual(
    await seen(),
    `field     entries  value
owners          2
bookings               2

replica          status  index  version
${address}  leader      3        1
`
  )
  assert.strictEqual(await seen("owners"), "key  value\nA1   ann\nA2   $'\\x1b[2Jbob'\n")
  assert.strictEqual(await seen("owners", "A2"), '"\\u001b[2Jbob"\n')
  const all = { owners: { A1: "ann", A2: "\u001b[2Jbob" }, bookings: 2 }
  assert.deepEqual(JSON.parse((await seen("--json"))!), all)

  const args = ["state", address, "--follow"]
  const following = runSource(CLI, args)
  let isSeen = false
  const printed = following.prints(/^\d+ book \{"seat":"B\d+","number":\d+\}\n/).then(() => {
    isSeen = true
  })
  // `--follow` prints only new commands and does not signal when it is ready, so keep booking.
  for (let i = 0; !isSeen; i++) await book(`B${i}`, "eve")
  await printed
  await following.stop("SIGINT")
  const { stderr } = await program.stop("SIGTERM")
  assert.strictEqual(stderr, "", "the service says nothing of a visitor who leaves")
})

it("a program can start from a backup of the state that it has produced", async () => {
  const shop = replicated({
    name: "shop",
    state: () => ({ stock: { apples: 1 } as Record<string, number> }),
    commands: { sellOut: ({ stock }) => delete stock["apples"] }
  })
  const nodes = (await findFreePorts(1)).map((port) => `127.0.0.1:${port}`)
  const [file, out] = [join(makeTempDir(), "shop.backup"), makeTempDir()]
  const first = await shop.start({ nodes, dataDir: makeTempDir() })
  await first.commands.sellOut()
  await runCommand(["backup", nodes[0]!, file])
  await first.stop()
  await runCommand(["restore", file, "--out", out])
  const restored = await shop.start({ nodes, dataDir: out })
  onTestFinished(restored.stop)
  assert.isEmpty(Object.keys(restored.state.stock))
})

it("quorate-replicated restore starts a new cluster from a backup", async () => {
  const { address } = await startHere({ A1: "ann" })
  const folder = makeTempDir()
  const [file, out] = [join(folder, "seats.backup"), join(folder, "data-1")]
  assert.match(
    (await runCommand(["backup", address, file])).stdout,
    /the state of seats after command 2 at 20/
  )
  assert.strictEqual(statSync(file).mode & 0o077, 0, "no other user can read it")
  const nodes = (await findFreePorts(3)).map((port) => `127.0.0.1:${port}`)
  const recovered = ["--backup", file, "--out", out, "--group", "package.json", "--id", "1"]
  assert.match(
    runRecover(recovered).stderr,
    /is a backup of a replicated service; see quorate-replicated restore --help/
  )
  const nested = join(folder, "missing", "parents")
  assert.include(await runCommand(["restore", file, "--out", `${nested}/`]), { code: 0 })
  assert.match(
    (await runCommand(["restore", file, "--out", nested])).stderr,
    /parents is not empty/
  )
  // The directory is a freshly mounted volume.
  mkdirSync(join(out, "lost+found"), { recursive: true })
  const limit = ["--state-bytes-max", `${2 ** 20}`]
  const made = await runCommand(["restore", file, "--out", out, "--address", nodes[0]!, ...limit])
  assert.match(
    made.stdout,
    /Start the replica at .* with this directory, and the other replicas with empty/
  )
  const folders = [out, join(folder, "data-2"), join(folder, "data-3")]
  const lines: Array<string> = []
  const options = {
    nodes,
    stateBytesMax: 2 ** 30,
    logger: logTo(lines)
  }
  const started = await Promise.all(
    folders.map((dataDir, i) => seats.start({ ...options, id: i + 1, dataDir }))
  )
  onTestFinished(() => Promise.all(started.map((node) => node.stop())).then(() => {}))
  for (const node of started) assert.deepEqual({ ...node.state.owners }, { A1: "ann" })
  assert.deepEqual(await started[2]!.commands.book({ seat: "A2", user: "bob" }), {
    seat: "A2",
    number: 2
  })
  assert.match(lines.join(), /ignoring stateBytesMax 1073741824: the group's limit is 1048576/)
  const user = "x".repeat(600_000)
  await started[1]!.commands.book({ seat: "B1", user })
  assert.strictEqual(await awaitStatus(started[1]!.commands.book({ seat: "B2", user })), 507)
})

it("dates survive quorate-replicated state, backup, restore and a restart", async () => {
  const diary = replicated({
    name: "diary",
    state: () => ({ last: new Date(0), days: new Table<Date>() }),
    commands: { add: (state, day: Date) => void state.days.set("a", (state.last = day)) }
  })
  const [folder, iso] = [makeTempDir(), "2030-01-01T00:00:00.000Z"]
  const [file, out] = [join(folder, "diary.backup"), join(folder, "restored")]
  const nodes = `127.0.0.1:${(await findFreePorts(1))[0]}`
  let node = await diary.start({ nodes, dataDir: join(folder, "data") })
  onTestFinished(() => node.stop())
  await node.commands.add(new Date(iso))
  assert.strictEqual((await runCommand(["state", nodes, "last"])).stdout, `"${iso}"\n`)
  assert.strictEqual(
    (await runCommand(["state", nodes, "days"])).stdout,
    `key  value\na    ${iso}\n`
  )
  await runCommand(["backup", nodes, file])
  await runCommand(["restore", file, "--out", out])
  for (const dataDir of [join(folder, "data"), out]) {
    await node.stop()
    node = await diary.start({ nodes, dataDir })
    assert.deepEqual([node.state.last, node.state.days.get("a")], [new Date(iso), new Date(iso)])
    assert.throws(() => node.state.last.setTime(0), "cannot modify a frozen Date")
  }
})

it("the state command warns about a partitioned replica, and backup fails", async () => {
  const nodes = (await findFreePorts(3)).map((port) => `127.0.0.1:${port}`)
  const [first, ...others] = await Promise.all(
    nodes.map((_, i) => seats.start({ nodes, id: i + 1, dataDir: makeTempDir() }))
  )
  onTestFinished(() => first!.stop())
  await first!.commands.book({ seat: "A1", user: "ann" })
  const folder = makeTempDir()
  const file = join(folder, "seats.backup")
  // On a busy machine, the quorum may respond too late for the first attempt.
  await eventually(async () => (await runCommand(["backup", nodes[1]!, file])).code === 0)
  const saved = readFileSync(file)
  await Promise.all(others.map((node) => node.stop()))
  const stderrWrite = vi.spyOn(process.stderr, "write").mockReturnValue(true)
  onTestFinished(() => stderrWrite.mockRestore())
  const [{ stdout }, overview, failed] = await Promise.all([
    runCommand(["state", nodes[0]!, "owners", "--csv"]),
    runCommand(["state", nodes[0]!]),
    runCommand(["backup", nodes[0]!, file])
  ])
  assert.strictEqual(failed.code, 1)
  assert.match(failed.stderr, /cannot reach a quorum, so its state may be stale/)
  assert.deepEqual([readFileSync(file), readdirSync(folder)], [saved, ["seats.backup"]])
  assert.match(overview.stdout, /unreachable +unknown\n/)
  assert.strictEqual(stdout, "key,value\r\nA1,ann\r\n")
  assert.match(
    String(stderrWrite.mock.calls),
    /cannot reach a quorum, so its state may be stale .*; use another replica/
  )
})

it("quorate-replicated state prints a hint for an unknown field or key", async () => {
  const { address } = await startHere({ A1: "ann" })
  const errorFor = async (...args: ReadonlyArray<string>) =>
    (await runCommand(["state", address, ...args])).stderr
  assert.match(
    await errorFor("owner"),
    /unknown state field "owner": expected one of owners, bookings/
  )
  assert.match(await errorFor("owners", "A2"), /key not found in owners: A2; .* run: quorate/)
})

describe("inspection of a large state", () => {
  const ROWS = 4_000
  const start = async (text: string) => {
    const rows = new Table<string>()
    for (let i = 0; i < ROWS; i++) rows.set(`${ROWS + i}`, text)
    const archive = replicated({
      name: "archive",
      state: () => ({ rows, list: ["a", "b"], owners: { A1: "ann" }, count: 0 }),
      commands: { deleteLast: (state) => state.rows.delete(`${2 * ROWS - 1}`) }
    })
    const address = `127.0.0.1:${(await findFreePorts(1))[0]}`
    const node = await archive.start({ nodes: address, dataDir: makeTempDir() })
    onTestFinished(() => node.stop())
    return { address, node }
  }

  it("streams any collection as JSON Lines from one snapshot", async () => {
    const text = "x".repeat(500)
    const { address, node } = await start(text)
    /** Returns the lines, and calls `written` before each write to standard output completes. */
    const linesOf = async (part: string, written = async (): Promise<unknown> => undefined) => {
      let output = ""
      const write = vi.spyOn(process.stdout, "write").mockImplementation((lines, done: any) => {
        output += lines
        written().then(done)
        return true
      })
      const { code } = await runCommand(["state", address, part, "--jsonl"])
      write.mockRestore()
      assert.strictEqual(code, 0)
      return output.trimEnd().split("\n")
    }
    const rows = await linesOf("rows", () =>
      node.commands.deleteLast(undefined).then(() => undefined)
    )
    const expected = Array.from({ length: ROWS }, (_, i) => ({ key: `${ROWS + i}`, value: text }))
    assert.deepEqual(
      rows,
      expected.map((row) => JSON.stringify(row))
    )
    assert.deepEqual(await linesOf("list"), ['{"key":0,"value":"a"}', '{"key":1,"value":"b"}'])
    assert.deepEqual(await linesOf("owners"), ['{"key":"A1","value":"ann"}'])
    assert.match(
      (await runCommand(["state", address, "count", "--jsonl"])).stderr,
      /count is not a collection/
    )

    const closed = async () => Object.assign(new Error("broken pipe"), { code: "EPIPE" })
    assert.isBelow(
      (await linesOf("rows", closed)).length,
      ROWS / 2,
      "it stops when the pipe closes"
    )
  })

  it("limits exports and followers that do not read, and keeps serving commands", async () => {
    const { address, node } = await start("x".repeat(2_500))
    const client = createClient(Inspection, makeRpcTransport(address, undefined))
    const end = new AbortController()
    onTestFinished(() => end.abort())
    const firstOf = (stream: AsyncIterable<unknown>) =>
      stream[Symbol.asyncIterator]()
        .next()
        .then(() => "accepted", String)
    const exports = await Promise.all(
      Array.from({ length: EXPORTS_MAX + 1 }, () =>
        firstOf(client.getState({ path: ["rows"], entriesMax: 4e9 }, { signal: end.signal }))
      )
    )
    assert.match(exports.filter((it) => it !== "accepted").join(), /too many exports/)
    const followers = Array.from({ length: SUBSCRIBERS_MAX + 1 }, () =>
      firstOf(client.watch({}, { signal: end.signal }))
    )
    assert.match(await Promise.race(followers), /too many clients are following/)
    assert.isTrue(await node.commands.deleteLast(undefined))
    assert.match((await runCommand(["state", address])).stdout, /^rows +3999$/m)
  })
})

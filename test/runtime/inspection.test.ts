/** `quorate state` and its like ask a service that runs as a process. */
import { mkdirSync, statSync } from "node:fs"
import { join } from "node:path"
import { assert, it, onTestFinished, vi } from "vitest"
import { backup, restore } from "../../apps/replicated/cli/backup.ts"
import { state } from "../../apps/replicated/cli/state.ts"
import { seats } from "../../examples/booking/seats.ts"
import { recover } from "../../src/runtime/platform-node/recover.ts"
import { freePorts, runSource, temporaryFolder } from "../support/processes.ts"

/** Starts an instance of examples/booking as a process. */
const startProgram = async () => {
  const [port, own] = await freePorts(2)
  const address = `127.0.0.1:${own}`
  const env = { PORT: `${port}`, NODES: address, DATA: `${temporaryFolder()}/data` }
  const program = runSource("examples/booking/server.ts", [], { env })
  await program.started
  const book = async (seat: string, user: string): Promise<void> => {
    const order = new URLSearchParams({ seat, user })
    const { ok } = await fetch(`http://127.0.0.1:${port}/book?${order}`, { method: "POST" })
    assert.isTrue(ok)
  }
  return { address, program, book }
}

/** Starts one in this process, with these bookings. */
const startHere = async (bookings: Readonly<Record<string, string>>) => {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const node = await seats.start({ nodes: address, data: temporaryFolder() })
  onTestFinished(() => node.stop())
  for (const [seat, user] of Object.entries(bookings)) await node.book({ seat, user })
  return { address, node }
}

it("shows the state of a service that runs", async () => {
  const { address, program, book } = await startProgram()
  await book("A1", "ann")
  await book("A2", "\u001b[2Jbob")
  const seen = async (...args: ReadonlyArray<string>) => (await state([address, ...args])).stdout
  assert.strictEqual(
    await seen(),
    `part      entries  value
owners          2
bookings               2

instance         is     command
${address}  leads        3
`
  )
  assert.strictEqual(await seen("owners"), "key  value\nA1   ann\nA2   $'\\x1b[2Jbob'\n")
  assert.strictEqual(await seen("owners", "A2"), '"\\u001b[2Jbob"\n')
  const all = { owners: { A1: "ann", A2: "\u001b[2Jbob" }, bookings: 2 }
  assert.deepEqual(JSON.parse((await seen("--json"))!), all)

  const args = ["state", address, "--follow"]
  const following = runSource("apps/quorate.ts", args)
  let isSeen = false
  const printed = following.prints(/^\d+ book \{"seat":"B\d+","number":\d+\}\n/).then(() => {
    isSeen = true
  })
  // It shows what runs from now on, and nobody tells when that is.
  for (let i = 0; !isSeen; i++) await book(`B${i}`, "eve")
  await printed
  await following.stop("SIGINT")
  const { stderr } = await program.stop("SIGTERM")
  assert.strictEqual(stderr, "", "the service says nothing of a visitor who leaves")
})

it("lets a service begin anew with a backup", async () => {
  const { address } = await startHere({ A1: "ann" })
  const folder = temporaryFolder()
  const [file, out] = [join(folder, "seats.backup"), join(folder, "data-1")]
  assert.match((await backup([address, file])).stdout!, /the state of seats after command 2, 20/)
  assert.strictEqual(statSync(file).mode & 0o077, 0, "no other user can read it")
  const nodes = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  const recovered = ["--backup", file, "--out", out, "--group", "package.json", "--id", "1"]
  assert.match(recover(recovered).stderr!, /is of quorate\/replicated: see quorate restore --help/)
  const nested = join(folder, "missing", "parents")
  assert.include(await restore([file, "--out", `${nested}/`]), { code: 0 })
  assert.match((await restore([file, "--out", nested])).stderr!, /parents is not empty/)
  // The directory is a freshly mounted volume.
  mkdirSync(join(out, "lost+found"), { recursive: true })
  const made = await restore([file, "--out", out, "--address", nodes[0]!])
  assert.match(made.stdout!, /Start the instance at .* with it, and the others with empty folders/)
  const folders = [out, join(folder, "data-2"), join(folder, "data-3")]
  const started = await Promise.all(
    folders.map((data, i) => seats.start({ nodes, self: i + 1, data }))
  )
  onTestFinished(() => Promise.all(started.map((node) => node.stop())).then(() => {}))
  for (const node of started) assert.deepEqual({ ...node.state.owners }, { A1: "ann" })
  assert.deepEqual(await started[2]!.book({ seat: "A2", user: "bob" }), { seat: "A2", number: 2 })
})

it("says that an instance is cut off, also where a program asks", async () => {
  const nodes = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  const [first, ...others] = await Promise.all(
    nodes.map((_, i) => seats.start({ nodes, self: i + 1, data: temporaryFolder() }))
  )
  onTestFinished(() => first!.stop())
  await first!.book({ seat: "A1", user: "ann" })
  await Promise.all(others.map((node) => node.stop()))
  const said = vi.spyOn(process.stderr, "write").mockReturnValue(true)
  onTestFinished(() => said.mockRestore())
  const { stdout } = await state([nodes[0]!, "owners", "--csv"])
  assert.strictEqual(stdout, "key,value\r\nA1,ann\r\n")
  assert.match(String(said.mock.calls), /is cut off from the others: .* Ask another instance/)
})

it("tells what there is if somebody has mistyped it", async () => {
  const { address } = await startHere({ A1: "ann" })
  const told = async (...args: ReadonlyArray<string>) => (await state([address, ...args])).stderr!
  assert.match(await told("owner"), /there is no part owner; there are: owners, bookings/)
  assert.match(await told("owners", "A2"), /owners has no A2 now; to see what there is: quorate/)
})

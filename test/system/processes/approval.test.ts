/**
 * Follows docs/tutorials/approval.md in a new directory, and then, under load, injects faults and
 * changes the members. It also runs every command of docs/operations/multi-party.md.
 */
import {
  cpSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from "node:fs"
import { dirname, join, relative } from "node:path"
import { DatabaseSync } from "node:sqlite"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { expect, it, onTestFinished } from "vitest"
import { ApprovalService } from "../../../examples/approval/gen/approval/v1/approval_pb.ts"
import { CompanyService } from "../../../examples/approval/gen/company/v1/company_pb.ts"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { runKeygen, runQuorate } from "../../support/cli.ts"
import { eventually } from "../../support/eventually.ts"
import { findFreePorts, makeTempDir, Program } from "../../support/processes/program.ts"

const IDS = [1, 2, 3, 4]
const PORT = /\b(700|808|809)[0-4]\b/g
const TUTORIAL = readSource("docs/tutorials/approval.md").text
const GUIDE = readSource("docs/operations/multi-party.md").text

/** Writes the tutorial's files with free ports. Symbolic links replace `npm install`. */
const makeProject = async () => {
  const documented = [...new Set(IDS.flatMap((id) => forNode(TUTORIAL, id).match(PORT)))]
  const ports = await findFreePorts(documented.length)
  const withPorts = (text: string) => text.replace(PORT, (it) => `${ports[documented.indexOf(it)]}`)
  const cwd = makeTempDir()
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(cwd, path)), { recursive: true })
    writeFileSync(join(cwd, path), withPorts(text))
  }
  write("package.json", '{ "type": "module" }')
  const existing = "proto/company"
  cpSync(join(ROOT, "examples/approval", existing), join(cwd, existing), { recursive: true })
  const [, buf, bufGen] = parseCodeBlocks(readSource("docs/guides/code-generation.md").text)
  write("buf.yaml", buf!.code)
  write("buf.gen.yaml", bufGen!.code)
  for (const { file, code } of [TUTORIAL, GUIDE].flatMap(parseCodeBlocks))
    if (file !== undefined) write(relative("examples/approval", file), code)
  mkdirSync(join(cwd, "node_modules"))
  symlinkSync(ROOT, join(cwd, "node_modules/quorate"))
  for (const name of [".bin", "effect", "@bufbuild", "@connectrpc"])
    symlinkSync(join(ROOT, "node_modules", name), join(cwd, "node_modules", name))
  const env = {
    NODE_OPTIONS: "--conditions=quorate-source",
    NO_COLOR: "1",
    PATH: `${cwd}/node_modules/.bin:${process.env["PATH"]}:/usr/sbin`
  }
  const runLine = (line: string) => {
    const command = line
      .replace("npx quorate", "node node_modules/quorate/cli/main.ts")
      .replace(/^\$ |npx | &$/g, "")
      .replace(/^(node|nginx) /, "exec $&")
    return new Program("sh", ["-c", withPorts(command)], { cwd, env })
  }
  /** Runs the tutorial's command that starts with `start`. */
  const run = (start: string, id = 0) =>
    runLine(forNode(TUTORIAL.slice(TUTORIAL.indexOf(`\n${start}`)).split("\n")[1]!, id))
  return { cwd, env, run, runLine, withPorts, baseUrl: withPorts("http://127.0.0.1:8080") }
}

const forNode = (text: string, id: number) => text.replace(/(?<=[ \d])N\b/g, `${id}`)

it("the approval tutorial's ledgers agree on 2,000 payments under injected faults", async () => {
  const project = await makeProject()
  const { cwd, run, baseUrl } = project
  expect(await run("npx buf lint").ended).toMatchObject({ code: 0, stdout: "", stderr: "" })
  expect(await run("npx quorate keygen").ended).toMatchObject({ code: 0 })
  const programs = new Map<string, Program>()
  const start = (name: string, id: number) => {
    const program = run(`node ${name}.ts`, id)
    programs.set(name + id, program)
    return program.prints(/serving (company|the screening)/)
  }
  const kill = (name: string, id: number) => programs.get(name + id)!.stop("SIGKILL")
  const restart = (id: number) => kill("server", id).then(() => start("server", id))
  run("nginx -p")
  await Promise.all(IDS.flatMap((id) => [start("screening", id), start("server", id)]))
  const transport = createConnectTransport({ baseUrl, httpVersion: "1.1" })
  await eventually(() => createClient(CompanyService, transport).getName({}), 100)

  const ledgers = IDS.map((id) => new DatabaseSync(join(cwd, `cluster/ledger-${id}.db`)))
  for (const db of ledgers) onTestFinished(() => db.close())
  const client = createClient(ApprovalService, transport)
  /** A rejection shows that the nodes are connected, and leaves the ledgers unchanged. */
  const waitForQuorum = () =>
    eventually(async () => {
      for (const _ of IDS) await client.submit({ payee: "mallory" }, { timeoutMs: 30_000 })
    }, 100)
  await waitForQuorum()
  const shown = [...TUTORIAL.matchAll(/^(\$ .*)\n(.*\n)/gm)]
  expect(shown).toHaveLength(3)
  for (const [, command, stdout] of shown) {
    expect(await run(command!).ended).toMatchObject({ stdout })
    await eventually(() => ledgers[3]!.prepare("SELECT 1 FROM payments").all().length === 1)
  }

  // The amount identifies a payment. The outcome is undefined if the call failed or timed out.
  const outcomes: Array<boolean | undefined> = []
  const getPayee = (cents: number) => (cents % 10 === 9 ? "mallory" : "bob")
  /** Submits 32 payments at a time, and injects `fault` while the last ones are in flight. */
  const pay = async (count: number, fault?: () => Promise<unknown>) => {
    const [first, end] = [outcomes.length, outcomes.length + count]
    const submitAll = async () => {
      while (outcomes.length < end) {
        const cents = outcomes.push(undefined) - 1
        const call = client.submit({ payee: getPayee(cents), cents }, { timeoutMs: 30_000 })
        const injected = cents === end - 1 && fault?.()
        outcomes[cents] = (await call.catch(() => undefined))?.approved
        await injected
      }
    }
    await Promise.all(Array.from({ length: 32 }, submitAll))
    expect(outcomes.slice(first).filter(Boolean).length, `from ${first}`).toBeGreaterThan(count / 2)
    await waitForQuorum()
  }
  // The write lock makes the database unavailable, so node 1 crashes with pending bookings.
  await eventually(() => ledgers[0]!.exec("BEGIN IMMEDIATE"))
  await pay(300, () => restart(1))
  await pay(200, () => kill("screening", 2))
  ledgers[0]!.exec("ROLLBACK")
  await pay(300, () => start("screening", 2))
  await pay(300, () => kill("server", 3))
  await pay(300, () => start("server", 3))
  await pay(300, () => Promise.all(IDS.map(restart)))
  await pay(300)

  expect(outcomes).toHaveLength(2000)
  const query = "SELECT key, cents FROM payments WHERE payee != 'ann' ORDER BY cents"
  await eventually(() => {
    const [rows, ...others] = ledgers.map((db) => db.prepare(query).all())
    for (const other of others) expect(other).toEqual(rows)
    const booked = rows!.map(({ cents }) => cents)
    const expected = [...outcomes.keys()].filter((it) => outcomes[it] ?? booked.includes(it))
    expect(booked).toEqual(expected)
    expect(expected.map(getPayee)).not.toContain("mallory")
  }, 500)
  await changeMembers(project, (id) => programs.get(`server${id}`)!)
})

/** Masks what varies in the output of `quorate calls list`, but not a key's length. */
const maskCalls = (text: string) =>
  text
    .replace(/^[\da-f]+(?=\/)/gm, (key) => "x".repeat(key.length))
    .replace(/voted .*; missing .*/g, "voted")
    .replace(/\b\d+\b/g, "N")
    .replace(/ attempt$/gm, " attempts")

/**
 * Adds a company, rotates a key and replaces a disk, while node 1 cannot book one payment. Its
 * operator then discards that call, and reconciles the ledger.
 */
const changeMembers = async (
  { cwd, env, runLine, withPorts, baseUrl }: Awaited<ReturnType<typeof makeProject>>,
  getFounder: (id: number) => Program
) => {
  const commands = new Set(
    [...GUIDE.matchAll(/```sh\n([^`]*)```/g)].flatMap(([, block]) => block!.trim().split(/\n */))
  )
  /** Runs the guide's command that starts with `start`, and returns its output. */
  const follow = async (start: string, key = "") => {
    const command = [...commands].find((it) => it.startsWith(start))!
    commands.delete(command)
    const result = await runLine(command.replace("KEY", key)).ended
    expect(result, command).toMatchObject({ code: 0, stderr: "" })
    return result.stdout
  }
  const inCluster = (name: string) => join(cwd, "cluster", name)
  const open = (company: number) => {
    const db = new DatabaseSync(inCluster(`ledger-${company}.db`), { timeout: 60_000 })
    onTestFinished(() => db.close())
    return db
  }
  open(1).exec(`CREATE TRIGGER stuck BEFORE INSERT ON payments WHEN NEW.payee = 'stuck'
    BEGIN SELECT RAISE(ABORT, 'the row violates a constraint'); END`)
  const client = createClient(
    ApprovalService,
    createConnectTransport({ baseUrl, httpVersion: "1.1" })
  )
  await client.submit({ payee: "stuck" })
  await getFounder(1).prints(/effect_failed: .*the row violates a constraint/)
  const list = await follow("npx quorate calls list")
  // The injected faults may have left other calls open, so the total is not compared.
  const sample = parseCodeBlocks(GUIDE).find(({ language }) => language === "text")!.code
  expect(maskCalls(list)).toContain(maskCalls(sample.replace(/\n.*$/, "\n")))
  const stuckKey = list
    .split(/^(?=\S)/m)
    .find((it) => it.includes("last error"))!
    .split(" ")[0]
  expect(await follow("npx quorate calls retry")).toBe("retrying 1 Effect\n")

  const acknowledged: Array<number> = []
  let [cents, isOver] = [0, false]
  const submitAll = async () => {
    while (!isOver) {
      const payment = { payee: "carol", cents: ++cents }
      const reply = await client.submit(payment, { timeoutMs: 10_000 }).catch(() => undefined)
      if (reply?.approved) acknowledged.push(payment.cents)
    }
  }
  const load = Promise.all(Array.from({ length: 4 }, submitAll))
  onTestFinished(() => void (isOver = true))
  const servers = new Map(IDS.map((id) => [id, getFounder(id)]))
  const operatorKey = join(cwd, "operator.pem")
  const { publicKey } = JSON.parse(runKeygen(["--key", operatorKey, "--json"]).stdout)
  const listBooked = (ledger: DatabaseSync) =>
    ledger
      .prepare("SELECT cents FROM payments WHERE payee = 'carol'")
      .all()
      .map((row) => row["cents"])
  /**
   * Starts node `id` for a company, in place of node `replaced`. Returns the number of payments
   * that were acknowledged before every client had moved to the new epoch.
   */
  const change = async (id: number, key: string, company: number, replaced?: number) => {
    const [port, httpPort] = await findFreePorts(2)
    const group = JSON.parse(readFileSync(inCluster("group.json"), "utf8"))
    const epoch = (group.epoch ?? 1) + 1
    const staying = group.nodes.filter((node: { id: number }) => node.id !== replaced)
    const nodes = [...staying, { id, address: `127.0.0.1:${port}`, key: key.trim() }]
    writeFileSync(
      inCluster("next.json"),
      JSON.stringify({ ...group, epoch, nodes, operators: [publicKey] })
    )
    renameSync(inCluster("next.json"), inCluster("group.json"))
    const args = ["server.ts", `${id}`, `${httpPort}`, withPorts("http://127.0.0.1:8091")]
    servers.set(id, new Program(process.execPath, args, { cwd, env }))
    for (const node of nodes)
      await servers.get(node.id)!.prints(new RegExp(`epoch ${epoch} is active`))
    const ledger = open(company)
    let count = 0
    await eventually(async () => {
      count = acknowledged.length
      await eventually(() => acknowledged.length > count + 40)
      const older = acknowledged.slice(count, count + 20)
      expect(listBooked(ledger)).toEqual(expect.arrayContaining(older))
    })
    return count
  }
  const makeKey = (id: number) => runKeygen(["--data-dir", inCluster(`data-${id}`)]).stdout
  const beforeFive = await change(5, await follow("npx quorate keygen"), 5)
  await follow("ln -s")
  await change(6, makeKey(6), 2, 2)
  await servers.get(2)!.prints(/this node is no longer a member and can be stopped/)
  await servers.get(3)!.stop("SIGKILL")
  rmSync(inCluster("data-3"), { recursive: true })
  symlinkSync("ledger-3.db", inCluster("ledger-7.db"))
  const beforeSeven = await change(7, makeKey(7), 3, 3)
  isOver = true
  await load

  const status = await runQuorate([
    "status",
    "--group",
    inCluster("group.json"),
    "--key",
    operatorKey
  ])
  expect(status.stdout).toMatch(/\(node 1\)\n +epoch 1 is waiting for .*1 pending Effect\n/)
  // Companies 3 and 5 lack the payments from before their nodes joined, which a gap explains.
  for (const id of [5, 7]) await servers.get(id)!.prints(/may have missed decisions/)
  for (const [i, missed] of [0, 0, beforeSeven, 0, beforeFive].entries()) {
    const ledger = open(i + 1)
    await eventually(() => {
      const booked = listBooked(ledger)
      expect(new Set(booked).size).toBe(booked.length)
      expect(booked).toEqual(expect.arrayContaining(acknowledged.slice(missed)))
    }, 500)
  }

  expect(await follow("npx quorate calls discard", stuckKey)).toBe("discarded 1 call\n")
  await getFounder(1).prints(/call discarded/)
  await getFounder(1).prints(/this node may have missed decisions/)
  expect((await follow("npx quorate status")).match(/ {2}ready \(node/g)).toHaveLength(5)
  open(1).exec("DROP TRIGGER stuck")
  const row = JSON.stringify({ key: stuckKey, payee: "stuck", cents: 0 })
  expect(await follow("node reconcile.ts")).toContain(`booked ${row}\n`)
  expect(commands).toEqual(new Set())
}

/** A payment service on real processes goes through a rolling upgrade and a poisonous request. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import { Effect, Layer, Schedule } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest"
import { bundle } from "../../../tools/lib/bundle.ts"
import { ROOT } from "../../repository/sources.ts"
import { runQuorate } from "../../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../../support/eventually.ts"
import {
  compileProtos,
  makeRequest,
  runEsPlugin,
  runQuoratePlugin
} from "../../support/generateCode.ts"
import { BYZANTINE, type GroupFiles, type GroupOptions } from "../../support/groupFiles.ts"
import { ProcessGroup } from "../../support/processes/processGroup.ts"
import { execute, findFreePorts, Program } from "../../support/processes/program.ts"
import {
  getProto,
  makePayments,
  type Payment,
  type PaymentService,
  type Release,
  VERSIONS,
  type Version
} from "../../support/protocols/payments.ts"
import { SocketGroup } from "../../support/sockets/socketGroup.ts"

const project = mkdtempSync(join(tmpdir(), "quorate-payments-"))
const services = {} as Record<Version, PaymentService>

const generate = async (version: Version) => {
  const set = compileProtos({ "payments.proto": getProto(version) })
  const request = (options: string) =>
    makeRequest(set, ["payments.proto"], `target=ts,import_extension=ts${options}`)
  const files = {
    ...runEsPlugin(request(",map_imports=quorate/v1/:quorate/gen")),
    ...runQuoratePlugin(request(""))
  }
  mkdirSync(join(project, version))
  for (const [name, text] of Object.entries(files))
    writeFileSync(join(project, version, name), text)
  services[version] = (await import(join(project, version, "payments_quorate.ts"))).Payments
}

beforeAll(async () => {
  writeFileSync(join(project, "package.json"), '{ "type": "module" }')
  mkdirSync(join(project, "node_modules"))
  symlinkSync(ROOT, join(project, "node_modules/quorate"))
  symlinkSync(join(ROOT, "node_modules/@bufbuild"), join(project, "node_modules/@bufbuild"))
  for (const version of VERSIONS) await generate(version)
  const main = [
    ...VERSIONS.map((it) => `import { Payments as ${it} } from "./${it}/payments_quorate.ts"`),
    `import { runPaymentNode } from "${ROOT}/test/support/programs/paymentNode.ts"`,
    `runPaymentNode({ ${VERSIONS} })`
  ]
  writeFileSync(join(project, "main.ts"), main.join("\n"))
  await bundle(join(project, "main.ts"), join(project, "main.mjs"))
})
afterAll(() => rmSync(project, { recursive: true }))

/** Returns a function that submits a payment, and rejects unless a quorum has booked it. */
const connect = (group: GroupFiles, version: Version) => {
  const service = services[version]
  const runtime = group.makeRuntime(
    Layer.provide(service.layer as Layer.Layer<never>, NodeGroup.layerFile(group.groupFile))
  )
  return (payment: Payment, signal?: AbortSignal) =>
    runtime.runPromise(
      service.use((it: PaymentService) => it.submit(payment, LONG_TIMEOUT)),
      { signal }
    )
}

const makeCompanies = async (options: GroupOptions) => {
  const access = { keys: true, security: "encrypted", clients: "any" } as const
  const group = await ProcessGroup.make({ ...options, ...access, durable: true })
  const ports = await findFreePorts(group.ids.length)
  const programs = new Map<number, Program>()
  const get = (id: number, path: string) => fetch(`http://127.0.0.1:${ports[id - 1]}${path}`)
  const run = (id: number, version: Version, release: Release, ...rest: Array<string>) => {
    const args = [join(project, "main.mjs"), `${id}`, `${ports[id - 1]}`, version, release, ...rest]
    programs.set(id, new Program(process.execPath, args, { cwd: group.folder }))
    return programs.get(id)!
  }
  const getLedger = (id: number) => join(group.folder, `ledger-${id}.db`)
  /** The amount identifies a payment, so one that is booked under two keys appears twice. */
  const listBooked = (id: number, payee = "%") => {
    using db = new DatabaseSync(getLedger(id), { timeout: 60_000 })
    const rows = db.prepare("SELECT cents FROM payments WHERE payee LIKE ? ORDER BY 1").all(payee)
    return rows.map((row) => Number(row["cents"]))
  }
  /** Sums the series of a metric, which must exist. */
  const readMetric = async (id: number, name: string) => {
    const lines = (await (await get(id, "/metrics")).text()).split("\n")
    const series = lines.filter((line) => line.startsWith(`quorate_node_${name}{`))
    return series.map((line) => Number(line.split(" ").at(-1))).reduce((a, b) => a + b)
  }
  const waitUntilReady = (id: number) => eventually(async () => (await get(id, "/readyz")).ok, 50)
  return { group, programs, run, getLedger, listBooked, readMetric, waitUntilReady }
}

const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)

describe("a rolling upgrade that adds a phase and a field", () => {
  it.each([
    { name: "crash", options: {}, version: "unsigned", incompatible: "signed" },
    { name: "Byzantine", options: BYZANTINE, version: "signed", incompatible: "unsigned" }
  ] as const)(
    "books each payment once and penalizes no member of a $name group, despite a rollback",
    async ({ options, version, incompatible }) => {
      const companies = await makeCompanies(options)
      const { group, programs, run, getLedger, listBooked, readMetric, waitUntilReady } = companies
      const [rolledBack, ...others] = group.ids as [number, ...Array<number>]
      for (const id of group.ids) run(id, "old", "lacks")
      await Promise.all(group.ids.map(waitUntilReady))

      const submit = connect(group, version)
      let [count, memo, isOver] = [0, "", false]
      // The rate is limited, so that the load leaves CPU time for the node that is starting.
      const submitAll = Effect.promise(() => submit({ payee: "ann", cents: count++, memo })).pipe(
        Effect.repeat({ schedule: Schedule.spaced("50 millis"), until: () => isOver })
      )
      // No call may fail, so every payment is acknowledged in the end.
      const load = Promise.all(Array.from({ length: 4 }, () => Effect.runPromise(submitAll)))
      onTestFinished(() => void (isOver = true))
      const waitForPayments = () => {
        const target = count + 20
        return Promise.race([load, eventually(() => count > target)])
      }
      /** Counts even the faults that are too few to be logged, before a restart resets them. */
      const stop = async (id: number) => {
        expect(await readMetric(id, "penalties_total"), `node ${id}`).toBe(0)
        const { stdout, stderr } = await programs.get(id)!.stop("SIGTERM")
        expect(stdout + stderr).not.toMatch(/peer (misbehaving|disconnected|throttled)|mismatch/)
      }
      const deploy = async (id: number, release: Release) => {
        await stop(id)
        run(id, release === "lacks" ? "old" : version, release)
        await waitUntilReady(id)
        await waitForPayments()
      }
      await waitForPayments()
      for (const id of group.ids) await deploy(id, "defines")
      const firstMemo = count
      memo = " with a memo"
      for (const id of group.ids) await deploy(id, "uses")

      const listMissing = (id: number, end: number) => [
        ...new Set(range(0, end)).difference(new Set(listBooked(id)))
      ]
      const waitUntilBooked = async (ids: ReadonlyArray<number>, end: number) => {
        for (const id of ids) await eventually(() => expect(listMissing(id, end)).toEqual([]), 50)
      }
      const reconcile = () =>
        execute(process.execPath, ["examples/approval/reconcile.ts", ...group.ids.map(getLedger)])
      await waitUntilBooked(group.ids, count)
      for (const id of group.ids) expect(await readMetric(id, "gaps_total"), `node ${id}`).toBe(0)

      await deploy(rolledBack, "lacks")
      await programs.get(rolledBack)!.prints(/may have missed decisions: .*Payments\/Confirm/)
      const whileRolledBack = count
      await waitUntilBooked(others, whileRolledBack)
      expect(listMissing(rolledBack, whileRolledBack)).not.toEqual([])
      await reconcile()
      expect(listMissing(rolledBack, whileRolledBack)).toEqual([])

      // The node may now decide calls that it has already reconciled.
      await deploy(rolledBack, "uses")
      const afterRollback = count
      await waitForPayments()
      isOver = true
      await load
      await waitUntilBooked(others, count)
      await eventually(() => listMissing(rolledBack, count).every((it) => it < afterRollback), 50)
      expect(await readMetric(rolledBack, "gaps_total")).toBeGreaterThan(0)
      await reconcile()
      for (const id of group.ids) expect(listBooked(id)).toEqual(range(0, count))
      for (const id of others) expect(listBooked(id, `ann${memo}`)).toEqual(range(firstMemo, count))

      for (const id of others) expect(await readMetric(id, "penalties_total")).toBe(0)
      await stop(rolledBack)
      const [line] = await run(rolledBack, incompatible, "uses").prints(/protocol mismatch.*/)
      expect(line).toMatch(/payments.v1.Payments\/Confirm has .*signed.* on .*, but .*signed/)
    }
  )

  it("works over the unary transport", async () => {
    const group = await SocketGroup.make({ transport: "unary", durable: true })
    const booked = group.ids.map(() => new Set<number>())
    const deploy = (id: number, release: Release) => {
      const book = (_: string, { cents }: Payment) => Effect.sync(() => booked[id - 1]!.add(cents))
      const service = services[release === "lacks" ? "old" : "unsigned"]
      return group.deploy(id, makePayments(service, release, book))
    }
    await Promise.all([deploy(1, "lacks"), deploy(2, "lacks"), deploy(3, "defines")])
    const submit = connect(group, "old")
    await submit({ payee: "ann", cents: 1 })
    await eventually(() => booked.every((ledger) => ledger.has(1)))
    await deploy(2, "uses")
    await deploy(3, "uses")
    await submit({ payee: "ann", cents: 2 })
    await deploy(1, "defines")
    await submit({ payee: "ann", cents: 3 })
    await eventually(() => booked.every((ledger) => ledger.has(3)))
  })
})

it("nodes book the other 999 of 1,000 pending Effects, although one crashes them", async () => {
  const { group, programs, run, listBooked, readMetric, waitUntilReady } = await makeCompanies({})
  const restarts = group.ids.map(() => 0)
  let isOver = false
  onTestFinished(() => void (isOver = true))
  const supervise = async (id: number) => {
    let program = run(id, "old", "lacks", "blocked")
    for (;;) {
      const { code, stderr } = await program.ended
      if (isOver || code === null) return
      expect(stderr).toContain("invalid recipient")
      restarts[id - 1]!++
      program = run(id, "old", "lacks")
    }
  }
  const supervisors = Promise.all(group.ids.map(supervise))
  await Promise.all(group.ids.map(waitUntilReady))

  const POISON = 500
  const client = new AbortController()
  const submit = connect(group, "old")
  const calls = range(0, 1_000).map((cents) =>
    submit({ payee: cents === POISON ? "poison" : "ann", cents }, client.signal).catch(() => {})
  )
  for (const id of group.ids)
    await eventually(async () => (await readMetric(id, "effects")) === 1_000, 200)
  // The client gives up, so only the nodes' logs can bring the requests back.
  client.abort()
  await Promise.all(calls)
  for (const program of programs.values()) program.child.kill("SIGUSR2")

  const innocent = range(0, 1_000).filter((cents) => cents !== POISON)
  // Parked Effects run one at a time, which can outlast a single wait on a busy machine.
  for (const count of [333, 666, 999])
    await eventually(() => group.ids.every((id) => listBooked(id).length >= count), 100)
  await submit({ payee: "ann", cents: 1_000 })

  for (const id of group.ids) {
    const calls = (...args: Array<string>) =>
      runQuorate(["calls", ...args, "--data-dir", group.dataDir(id)])
    // The node crashes again whenever the Effect's delay ends.
    await eventually(async () => {
      const { stdout } = await calls("list")
      expect(stdout).toMatch(/Commit: parked; .*\n1 open call\n$/)
      expect(await calls("discard", stdout.split(" ")[0]!)).toMatchObject({ code: 0 })
    }, 100)
    expect(await calls("list")).toMatchObject({ stdout: "0 open calls\n" })
    expect(listBooked(id)).toEqual([...innocent, 1_000])
  }
  // Three restarts isolate the Effect. A slow machine may reach its next two attempts.
  expect(Math.max(...restarts)).toBeLessThanOrEqual(5)
  await Promise.all([...programs.values()].map((program) => program.stop("SIGKILL")))
  await supervisors
})

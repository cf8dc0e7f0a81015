/**
 * `npm run year`: what an operator does in a year, with real processes, while a client writes.
 * docs/do/change-a-group.md tells about each job.
 */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import { parseArgs } from "node:util"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Stream from "effect/Stream"
import { NodeGroup } from "quorate/platform-node"
import { readPages, submit } from "../../../apps/paxos/kv/client.ts"
import { put } from "../../../apps/paxos/kv/commands.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { bundle } from "../../lib/bundle.ts"
import { findFreeAddresses } from "../../lib/freePorts.ts"
import { makeIntegerParser, makeUsage, parseOrExit } from "../../lib/options.ts"

const HELP = `Starts the key-value store as processes, with TLS, and does what an operator does in a
year: more members and fewer again, a lost disk, new certificates, an upgrade, a moved address,
a backup. A client writes all the time. No write may fail, and none may be lost.

  npm run year -- [options]

  --writes N    a second; default 200
  --pause S     seconds between two jobs; default 5
  --jobs N      only the first N jobs
  --verbose     prints each command
  --help        this text

Exit code: 0; 1 when a write failed or is lost, or a command failed; 2 for wrong options.
`
const usage = makeUsage("year")
const parseInteger = makeIntegerParser(usage)
const values = parseOrExit(usage, () =>
  parseArgs({
    options: {
      writes: { type: "string", default: "200" },
      pause: { type: "string", default: "5" },
      jobs: { type: "string", default: "100" },
      verbose: { type: "boolean", default: false },
      help: { type: "boolean", default: false }
    }
  })
)
if (values.help) {
  process.stdout.write(HELP)
  process.exit(0)
}
const writesPerSecond = parseInteger("writes", values.writes, 1, 10_000)
const pauseMs = 1_000 * parseInteger("pause", values.pause, 0, 3_600)

const jobs = parseInteger("jobs", values.jobs, 1, 100)

const folder = mkdtempSync(join(tmpdir(), "quorate-year-"))
const PROGRAM = join(folder, "quorate-kv.mjs")
await bundle(fileURLToPath(new URL("../../../apps/paxos/kv/cli/main.ts", import.meta.url)), PROGRAM)
const [first, second, third, fourth, fifth, sixth, seventh] = await findFreeAddresses(7)
let commands = 0

/** Runs a command in the folder of the year, as an operator types it. */
const spawnCommand = (line: string): ChildProcess => {
  commands++
  if (values.verbose) console.log(`$ ${line}`)
  const [program, ...args] = line.split(" ")
  const [file, before] = program === "quorate-kv" ? [process.execPath, [PROGRAM]] : [program!, []]
  const env = {
    ...process.env,
    QUORATE_CA: "ca.pem",
    QUORATE_CERT: "client.pem",
    QUORATE_CERT_KEY: "client.key"
  }
  return spawn(file, [...before, ...args], { cwd: folder, env, stdio: ["ignore", "pipe", "pipe"] })
}

/** Resolves once the output matches. Rejects if the command ends before. */
const waitForOutput = (child: ChildProcess, pattern: RegExp): Promise<RegExpExecArray> =>
  new Promise((resolve, reject) => {
    let output = ""
    const read = (text: Buffer): void => {
      output += text
      const match = pattern.exec(output)
      if (match !== null) resolve(match)
    }
    child.stdout!.on("data", read)
    child.stderr!.on("data", read)
    child.once("close", (code) => reject(new Error(`it ended (${code}): ${output}`)))
  })

const run = async (line: string): Promise<void> => {
  const child = spawnCommand(line)
  let output = ""
  for (const stream of [child.stdout!, child.stderr!]) stream.on("data", (text) => (output += text))
  const [code] = await once(child, "close")
  if (code !== 0) throw new Error(`${line} ended (${code}): ${output}`)
}

/** A node that starts answers once it has met the others. Until then no other one may stop. */
const waitForAllNodes = async (): Promise<void> => {
  const [code] = await once(spawnCommand("quorate-kv status --group group.json"), "exit")
  if (code !== 0) await waitForAllNodes()
}

// ---------------------------------------------------------------- members

const members = new Map<number, ChildProcess>()

const issueCertificate = async (name: string): Promise<void> => {
  const issue = "openssl req -x509 -newkey ed25519 -nodes -days 365 -CA ca.pem -CAkey ca.key"
  const about = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
  await run(`${issue} -subj /CN=${name} ${about} -keyout ${name}.key -out ${name}.pem`)
}

const serve = async (id: number, more = "", group = "group.json"): Promise<void> => {
  const tls = `--client-ca ca.pem --cert node-${id}.pem --cert-key node-${id}.key`
  const line = `quorate-kv serve --group ${group} --id ${id} --data-dir data-${id} ${tls}${more}`
  const child = spawnCommand(line)
  members.set(id, child)
  await waitForOutput(child, /node \d+: group /)
}

const stop = async (id: number, signal: NodeJS.Signals = "SIGTERM"): Promise<void> => {
  const child = members.get(id)!
  members.delete(id)
  const ended = once(child, "close")
  child.kill(signal)
  await ended
}

const CHANGED = /the members are|node \d+ is at/
const PROMPT = new RegExp(
  `${CHANGED.source}|waiting for node .* --group (\\S+)|try again after (\\d+) seconds`
)

/** Changes the members. The command tells when it is time to start a process, or to wait. */
const changeMembers = async (
  line: string,
  start?: (group: string) => Promise<void>
): Promise<void> => {
  const child = spawnCommand(`quorate-kv members ${line} --group group.json`)
  const [, group, seconds] = await waitForOutput(child, PROMPT)
  if (group !== undefined) {
    await Promise.all([waitForOutput(child, CHANGED), start!(group)])
  } else if (seconds !== undefined) {
    await sleep(1_000 * Number(seconds))
    await changeMembers(line, start)
  }
}

const add = async (id: number, address: string): Promise<void> => {
  await issueCertificate(`node-${id}`)
  await changeMembers(`add ${id}=${address}`, (group) => serve(id, " --init", group))
}

const remove = async (id: number): Promise<void> => {
  await changeMembers(`remove ${id}`)
  await stop(id)
}

// ---------------------------------------------------------------- the client

/** So many keys take turns. A write has ended long before the next one of its key. */
const KEYS = 10_000

class Writer {
  writes = 0
  slowestMs = 0
  readonly failures: Array<string> = []
  private readonly last = new Map<string, string>()
  private readonly runtime = ManagedRuntime.make(
    Paxos.layer.pipe(
      Layer.provide(
        NodeGroup.layerFile(join(folder, "group.json"), {
          tls: {
            ca: join(folder, "ca.pem"),
            cert: join(folder, "client.pem"),
            key: join(folder, "client.key")
          }
        })
      )
    )
  )
  private readonly open = new Set<Promise<void>>()
  private timer: NodeJS.Timeout | undefined

  start(): void {
    const beganMs = performance.now()
    let begun = 0
    this.timer = setInterval(() => {
      const due = ((performance.now() - beganMs) * writesPerSecond) / 1_000
      for (; begun < due; begun++) {
        const call = this.write(`key-${begun % KEYS}`, `${begun}`)
        this.open.add(call)
        void call.finally(() => this.open.delete(call))
      }
    }, 5)
  }

  private async write(key: string, value: string): Promise<void> {
    const beganMs = performance.now()
    try {
      await this.runtime.runPromise(submit(put(key, value)))
      this.last.set(key, value)
    } catch (error) {
      this.failures.push(`put ${key} ${value}: ${(error as Error).message}`)
    }
    this.writes++
    this.slowestMs = Math.max(this.slowestMs, performance.now() - beganMs)
  }

  /** Stops writing. Returns the keys whose last write is lost. */
  async end(): Promise<ReadonlyArray<string>> {
    clearInterval(this.timer)
    await Promise.all(this.open)
    const found = new Map<string, string>()
    const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString()
    await this.runtime.runPromise(
      Stream.runForEach(readPages({ limit: 0 }), ({ responses }) => {
        for (const { key, value } of responses[0]!.items) found.set(text(key), text(value))
        return Effect.void
      })
    )
    await this.runtime.dispose()
    return [...this.last].filter(([key, value]) => found.get(key) !== value).map(([key]) => key)
  }
}

// ---------------------------------------------------------------- the year

const listMemberIds = (): ReadonlyArray<number> => [...members.keys()].sort((a, b) => a - b)

const bootstrap = async (): Promise<void> => {
  const authority = "openssl req -x509 -newkey ed25519 -nodes -days 3650 -subj /CN=year"
  await run(`${authority} -keyout ca.key -out ca.pem`)
  const nodes = [first, second, third].map((address, i) => ({ id: i + 1, address, tls: true }))
  const group = { group: "year", faults: "crash", durable: true, nodes }
  writeFileSync(join(folder, "group.json"), JSON.stringify(group, undefined, 2))
  for (const name of ["client", "node-1", "node-2", "node-3"]) await issueCertificate(name)
  await Promise.all(nodes.map(({ id }) => serve(id, " --init")))
}

const JOBS: { readonly [name: string]: () => Promise<void> } = {
  "two members more": async () => {
    await add(4, fourth!)
    await add(5, fifth!)
  },
  "a lost disk": async () => {
    await stop(2, "SIGKILL")
    rmSync(join(folder, "data-2"), { recursive: true })
    await issueCertificate("node-6")
    await changeMembers(`replace 2 6=${sixth}`, (group) => serve(6, " --init", group))
  },
  "new certificates": async () => {
    for (const id of listMemberIds()) {
      await issueCertificate(`node-${id}`)
      const renewed = waitForOutput(
        members.get(id)!,
        /new connections use the renewed certificate files/
      )
      members.get(id)!.kill("SIGHUP")
      await renewed
    }
  },
  "an upgrade": async () => {
    for (const id of listMemberIds()) {
      await stop(id)
      await serve(id)
      await waitForAllNodes()
    }
  },
  "a moved address": () =>
    changeMembers(`update 3=${seventh}`, async (group) => {
      await stop(3)
      await serve(3, "", group)
    }),
  "a backup": () => run("quorate-kv backup store.backup --group group.json"),
  "two members less": async () => {
    await remove(4)
    await remove(5)
  }
}

interface Row {
  readonly job: string
  readonly commands: number
  readonly seconds: string
  readonly writes: number
  readonly slowest: string
}

const timeJob = async (job: string, work: () => Promise<void>, writer: Writer): Promise<Row> => {
  const beganMs = performance.now()
  commands = writer.writes = writer.slowestMs = 0
  await work()
  const seconds = ((performance.now() - beganMs) / 1_000).toFixed(1)
  // What the job did to the writes may show a little later.
  await sleep(pauseMs)
  const { writes, slowestMs } = writer
  return { job, commands, seconds, writes, slowest: `${Math.ceil(slowestMs)} ms` }
}

const main = async (): Promise<boolean> => {
  const writer = new Writer()
  const rows = [await timeJob("the first start", bootstrap, writer)]
  writer.start()
  for (const [job, work] of Object.entries(JOBS).slice(0, jobs))
    rows.push(await timeJob(job, work, writer))
  const lost = await writer.end()
  console.log("| job | commands | seconds | writes meanwhile | slowest |\n|---|---|---|---|---|")
  for (const row of rows) console.log(`| ${Object.values(row).join(" | ")} |`)
  console.log(`${writer.failures.length} writes failed, ${lost.length} are lost`)
  for (const failure of writer.failures.slice(0, 3)) console.error(failure)
  return writer.failures.length + lost.length === 0
}

try {
  process.exitCode = (await main()) ? 0 : 1
} catch (error) {
  console.error(`year: ${(error as Error).message}`)
  process.exitCode = 1
} finally {
  for (const child of members.values()) child.kill("SIGKILL")
  rmSync(folder, { recursive: true, force: true })
}
// After a failed job the writer is still running, and would keep the process alive.
if (process.exitCode === 1) process.exit()

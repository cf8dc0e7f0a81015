/** `npm run nemesis`: clients use the key-value store while its nodes, disks and network fail. */
import { spawn } from "node:child_process"
import { mkdtemp, rm, writeFile } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import { parseArgs } from "node:util"
import * as Effect from "effect/Effect"
import { History, linearizable, Models } from "quorate/testing"
import { layerClient } from "../../apps/paxos/kv/cli/connect.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { Prng } from "../../src/base/prng.ts"
import { findFreeAddresses } from "../lib/freePorts.ts"
import { makeIntegerParser, makeUsage, parseOrExit } from "../lib/options.ts"
import { BYZANTINE_FAULTS } from "./byzantine/faults.ts"
import { TARGETS } from "./byzantine/protocols.ts"
import { runByzantine } from "./byzantine/scenario.ts"
import { FAULTS } from "./core/faults.ts"
import { Network } from "./core/network.ts"
import { MUTANTS } from "./kv/mutants.ts"
import { checkWithPorcupine, toJsonLines } from "./kv/porcupine.ts"
import {
  type Changes,
  findWatchAnomaly,
  readKey,
  watcher,
  writer,
  writeSentinel
} from "./kv/workload.ts"
import { Replica } from "./replica.ts"
import { SERVICE_FAULTS } from "./service/faults.ts"
import { runServiceNemesis } from "./service/scenario.ts"

const HELP = `Starts the key-value store of apps/paxos as processes, and clients that use it.
Meanwhile one node after the other is killed, stopped, cut off, told to lead, replaced, or finds
its disk full. In the end every key is read once more. The history of all clients must be
linearizable, and each watch must have every change once, in order.

With --service it starts a replicated service instead, each instance on a machine of its own where
network namespaces are allowed. Each operation must take effect once, whatever fails.

With --protocol it runs PBFT or Heterogeneous Paxos instead, under crashes, restarts of all nodes,
link delays and attacks. It checks the history, and reports the longest pause for each fault.

  npm run nemesis -- [options]

  --seconds S       default 120
  --nodes N         default 3; 4 for pbft; the shipped group file for hetpaxos
  --clients N       default 10
  --seed S          decides about faults and operations; default 1
  --service         a replicated service in place of the store, with three instances
  --protocol NAME   ${Object.keys(TARGETS).join(" or ")}, instead of the store
  --megabytes N     the size of the service's state; default 0
  --fault NAME      only this one of ${Object.keys(FAULTS).join(", ")};
                    of a service: ${Object.keys(SERVICE_FAULTS).join(", ")};
                    with --protocol: ${Object.keys(BYZANTINE_FAULTS).join(", ")}
  --bug NAME        plants one of the bugs ${Object.keys(MUTANTS).join(", ")}: it must be found
  --history FILE    writes the history, a JSON object a line
  --porcupine       lets Porcupine check the history, too; needs Go
  --help            this text

Exit code: 0; 1 when a client saw something wrong, or a node did not come back; 2 for wrong options.
`
const usage = makeUsage("nemesis")
const parseInteger = makeIntegerParser(usage)
const values = parseOrExit(usage, () =>
  parseArgs({
    options: {
      seconds: { type: "string", default: "120" },
      nodes: { type: "string" },
      clients: { type: "string", default: "10" },
      seed: { type: "string", default: "1" },
      service: { type: "boolean", default: false },
      protocol: { type: "string" },
      megabytes: { type: "string", default: "0" },
      fault: { type: "string" },
      bug: { type: "string" },
      history: { type: "string" },
      porcupine: { type: "boolean", default: false },
      help: { type: "boolean", default: false }
    }
  })
)
if (values.help) {
  process.stdout.write(HELP)
  process.exit(0)
}
const options = {
  seconds: parseInteger("seconds", values.seconds, 1, 86_400),
  clients: parseInteger("clients", values.clients, 1, 100),
  megabytes: parseInteger("megabytes", values.megabytes, 0, 900),
  seed: parseInteger("seed", values.seed, 1, 1_000_000)
}

const { bug, fault, protocol } = values
if (bug !== undefined && !Object.hasOwn(MUTANTS, bug)) usage(`--bug ${bug} is unknown`)
const faults = protocol !== undefined ? BYZANTINE_FAULTS : values.service ? SERVICE_FAULTS : FAULTS
if (fault !== undefined && !Object.hasOwn(faults, fault)) usage(`--fault ${fault} is unknown`)
if (protocol !== undefined) {
  if (!Object.hasOwn(TARGETS, protocol)) usage(`--protocol ${protocol} is unknown`)
  const nodes = values.nodes === undefined ? undefined : parseInteger("nodes", values.nodes, 4, 16)
  process.exit((await runByzantine(TARGETS[protocol]!, { ...options, nodes, fault })) ? 0 : 1)
}
if (values.service) process.exit((await runServiceNemesis({ ...options, fault })) ? 0 : 1)

const nodeCount = parseInteger("nodes", values.nodes ?? "3", 3, 9)
/** Members that may join in the place of others. */
const NEW_MEMBERS_MAX = 4
const WATCHES = 2
/** A watch has so long to get the last change. */
const WATCH_MS_MAX = 30_000
const PAUSE_MS_MAX = 2_000
const random = new Prng(options.seed)
const history = new History(() => performance.now())
const folder = await mkdtemp(join(tmpdir(), "quorate-nemesis-"))
const network = await Network.open(
  await findFreeAddresses(nodeCount + NEW_MEMBERS_MAX),
  options.seed
)
const writeGroupFile = async (name: string, addressOf: (id: number) => string): Promise<string> => {
  const ids = Array.from({ length: nodeCount }, (_, i) => i + 1)
  const nodes = ids.map((id) => ({ id, address: addressOf(id) }))
  const path = join(folder, `${name}.json`)
  const group = { group: "nemesis", faults: "crash", durable: true, nodes }
  await writeFile(path, JSON.stringify(group))
  return path
}
const groupFile = await writeGroupFile("group", (id) => network.addresses[id - 1]!)
const clientFile = await writeGroupFile("client", (id) => network.addressOf(id))
const KV = fileURLToPath(new URL("../../apps/paxos/kv/cli/main.ts", import.meta.url))
const makeReplica = (id: number, file: string): Replica => {
  const preloaded = { routes: network.routesOf(id), bug }
  return new Replica(id, [KV, "serve", "--group", file], join(folder, `data-${id}`), preloaded)
}
/** The members, also those that have joined. */
let replicas = Array.from({ length: nodeCount }, (_, i) => makeReplica(i + 1, groupFile))

/** Runs a program as a client of its own, and records its operations. */
const runAsClient = <A>(client: number, program: Effect.Effect<A, unknown, Paxos>): Promise<A> => {
  // The program `quorate-kv members` keeps the first file up to date, and no proxy stands there.
  const file = client === 0 ? groupFile : clientFile
  return Effect.runPromise(history.record(client, program).pipe(Effect.provide(layerClient(file))))
}

/** The leader that most nodes follow, or 0. */
const findLeader = Paxos.use((paxos) => paxos.status({}, undefined, { timeoutMs: 5_000 })).pipe(
  Effect.map((answers) => {
    const followers = Map.groupBy(answers, ({ message }) => message.leader)
    return [...followers].sort(([, a], [, b]) => b.length - a.length)[0]![0]
  }),
  Effect.orElseSucceed(() => 0)
)

const transferLeadership = (id: number): Promise<void> =>
  runAsClient(
    0,
    Effect.ignore(Paxos.use((paxos) => paxos.transferLeadership(id, {}, { timeoutMs: 2_000 })))
  )

let lastId = nodeCount
/** Does what an operator would: runs `quorate-kv members replace`, and starts the new member. */
const replaceMember = async (old: Replica): Promise<void> => {
  const id = ++lastId
  const node = `${id}=${network.addresses[id - 1]}`
  const args = ["members", "replace", `${old.id}`, node, "--group", groupFile]
  const child = spawn(process.execPath, ["--conditions=quorate-source", KV, ...args])
  let [output, started] = ["", false]
  const ended = new Promise((resolve) => child.once("close", resolve))
  const joined = new Promise<void>((resolve, reject) => {
    const read = (text: Buffer): void => {
      output += text
      const file = /waiting for node \d+; start it: .* --group (\S+)/.exec(output)?.[1]
      if (file === undefined || started) return
      started = true
      const replica = makeReplica(id, file)
      replicas = [...replicas.filter((one) => one !== old), replica]
      replica.start().then(resolve, reject)
    }
    child.stdout.on("data", read)
    child.stderr.on("data", read)
  })
  const code = await ended
  if (code !== 0) throw new Error(`members replace ended (${code}): ${output}`)
  await joined
  await old.kill()
}

/** Hits one node after the other. Returns how often each fault did. */
const injectFaults = async (untilMs: number) => {
  const count: Record<string, number> = {}
  /** From the end of each leader until an operation that began later was answered. */
  const withoutLeaderMs: Array<number> = []
  while (performance.now() < untilMs) {
    const name = fault ?? random.pick(Object.keys(FAULTS))
    if (name === "replaced" && lastId === network.addresses.length) {
      await sleep(PAUSE_MS_MAX)
      continue
    }
    const leads = name === "killed as leader" ? await runAsClient(0, findLeader) : 0
    const replica = replicas.find(({ id }) => id === leads) ?? random.pick(replicas)
    const beganMs = performance.now()
    const leading = () => runAsClient(0, findLeader)
    await FAULTS[name]!({
      network,
      replica,
      random,
      leader: leading,
      lead: transferLeadership,
      replace: replaceMember
    })
    count[name] = (count[name] ?? 0) + 1
    await sleep(random.below(PAUSE_MS_MAX))
    const answered = history.operations.find(
      (one) => one.beganMs > beganMs && one.outcome.kind === "ok"
    )
    if (leads > 0 && answered) withoutLeaderMs.push(answered.endedMs - beganMs)
  }
  return { count, withoutLeaderMs }
}

const run = async (): Promise<boolean> => {
  await Promise.all(replicas.map((replica) => replica.start()))
  const untilMs = performance.now() + options.seconds * 1_000
  const keys = new Set<string>()
  const changes: Changes = new Map()
  const writers = Array.from({ length: options.clients }, (_, i) => {
    const random = new Prng(options.seed + i + 1)
    return runAsClient(i + 1, writer({ client: i + 1, random, untilMs, keys, changes }))
  })
  const late = Promise.withResolvers<void>()
  const watches = Array.from({ length: WATCHES }, async (_, i) => {
    const seen: Parameters<typeof watcher>[0] = []
    const failure = await runAsClient(options.clients + i + 1, watcher(seen, late.promise))
    return { seen, failure }
  })
  const { count, withoutLeaderMs } = await injectFaults(untilMs)
  await Promise.all(writers)
  const readAgain = (key: string) => Effect.retry(readKey(key, "quorum"), { times: 10 })
  await runAsClient(0, Effect.forEach(keys, readAgain))
  await runAsClient(0, Effect.retry(writeSentinel(changes), { times: 10 }))
  const timer = setTimeout(late.resolve, WATCH_MS_MAX)
  const watched = await Promise.all(watches)
  clearTimeout(timer)
  const wrong = watched
    .map(({ seen, failure }) => failure ?? findWatchAnomaly(seen, changes))
    .find((it) => it !== undefined)

  const { operations } = history
  if (values.history !== undefined)
    await writeFile(values.history, toJsonLines(operations).join("\n"))
  const unknown = operations.filter(({ outcome }) => outcome.kind === "unknown").length
  const verdict = linearizable(operations, Models.map())
  const worstMs = Math.round(Math.max(0, ...withoutLeaderMs))
  const faults = Object.entries(count).map(([name, times]) => `${name} ${times}`)
  process.stdout.write(`${operations.length} operations, ${unknown} with an unknown outcome
faults: ${faults.join(", ")}
without a leader: at most ${worstMs} ms, ${withoutLeaderMs.length} times
${WATCHES} watches of ${watched[0]!.seen.length} changes: ${wrong ?? "each came once"}
the history is ${verdict.holds ? "linearizable" : verdict.reason}
`)
  const agrees = !values.porcupine || checkWithPorcupine(operations)
  if (values.porcupine) process.stdout.write(`Porcupine finds it ${agrees ? "" : "not "}so\n`)
  return verdict.holds && agrees && wrong === undefined
}

try {
  process.exitCode = (await run()) ? 0 : 1
} catch (error) {
  process.stderr.write(`nemesis: ${(error as Error).message}\n`)
  process.exitCode = 1
} finally {
  await Promise.all(replicas.map((replica) => replica.kill()))
  await network.close()
  await rm(folder, { recursive: true, force: true })
}

/**
 * Clients read, write and watch the key-value store while its nodes, disks and network fail. The
 * next fault does not wait for the group to recover from the previous fault.
 */
import { join } from "node:path"
import * as Effect from "effect/Effect"
import { NodeGroup } from "quorate/platform-node"
import { layer as layerClient } from "../../../apps/paxos/kv/layer.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import type { Session } from "../core/clients.ts"
import * as faults from "../core/faults.ts"
import { Network } from "../core/network.ts"
import { integer, type ValuesOf } from "../core/options.ts"
import { makeSourceCommand, Process } from "../core/process.ts"
import type { Run, Scenario } from "../core/run.ts"
import { type Faults, injectRandomFaults, makeRandomFaultOptions, Target } from "../core/target.ts"
import { checkHistory, HISTORY_OPTIONS } from "./history.ts"
import { changeMembers } from "./members.ts"
import {
  type Change,
  findWatchAnomaly,
  readKeys,
  startWorkload,
  watcher,
  writeSentinel
} from "./workload.ts"

const KV = "apps/paxos/kv/cli/main.ts"
const PRELOAD = new URL("./preload.ts", import.meta.url).href
const REPLACEMENTS_MAX = 4
const WATCHES = 2
/** A watch must receive the last change within this time. */
const WATCH_MS_MAX = 30_000

class Store extends Target {
  readonly network: Network
  /** The group file with the real addresses, which the nodes watch. */
  private readonly groupFile: string
  /** The group file with the addresses of the clients' proxies. */
  private readonly clientFile: string
  private lastId: number

  constructor(run: Run, network: Network, count: number) {
    super(run)
    this.network = network
    this.lastId = count
    const ids = Array.from({ length: count }, (_, i) => i + 1)
    const keys = ids.map((id) => this.createDataDir(id))
    const writeGroup = (name: string, addressOf: (id: number) => string): string => {
      const nodes = ids.map((id) => ({ id, address: addressOf(id), key: keys[id - 1] }))
      const group = { group: "nemesis", faults: "crash", durable: true, security: "plaintext" }
      return run.writeJson(name, { ...group, nodes })
    }
    this.groupFile = writeGroup("group.json", (id) => network.addresses[id - 1]!)
    this.clientFile = writeGroup("client.json", (id) => network.clientAddressOf(id))
    this.nodes = ids.map((id) => this.makeNode(id))
  }

  connect(client: number): Session<Paxos> {
    return this.run.clients.connect(client, layerClient(this.clientFile))
  }

  /** Runs a program over new connections to the current members, bypassing the proxies. */
  readonly asOperator: Session<Paxos> = (program) => {
    const recorded = this.run.clients.history.record(0, program)
    return Effect.runPromise(Effect.provide(recorded, layerClient(this.groupFile)))
  }

  async replace(old: Process): Promise<void> {
    const id = ++this.lastId
    const added = { id, address: this.network.addresses[id - 1]!, key: this.createDataDir(id) }
    await changeMembers(
      this.groupFile,
      (nodes) => [...nodes.filter((it) => it.id !== old.id), added],
      async () => {
        const node = this.makeNode(id)
        this.nodes = [...this.nodes.filter((it) => it !== old), node]
        await node.start()
        return node
      }
    )
    await old.kill()
  }

  override canInject(fault: string): boolean {
    return fault !== "replace-member" || this.lastId < this.network.addresses.length
  }

  protected override reportedLeaders(): Promise<ReadonlyArray<number>> {
    return Paxos.use((paxos) => paxos.status({}, { timeout: 5_000 })).pipe(
      Effect.map((replies) => replies.map(({ message }) => message.leader)),
      Effect.orElseSucceed(() => []),
      this.asOperator
    )
  }

  private createDataDir(id: number): string {
    return NodeGroup.createDataDir(join(this.run.dir, `data-${id}`))
  }

  private makeNode(id: number): Process {
    const { run, network, groupFile } = this
    const dataDir = join(run.dir, `data-${id}`)
    const env = network.envOf(id)
    const NODE_OPTIONS = `${env.NODE_OPTIONS} --import=${PRELOAD}`
    return new Process(run, {
      id,
      command: () =>
        makeSourceCommand(
          KV,
          "serve",
          "--group",
          groupFile,
          "--id",
          `${id}`,
          "--data-dir",
          dataDir
        ),
      env: { ...env, NODE_OPTIONS },
      ipc: true
    })
  }
}

const FAULTS: Faults<Store> = {
  kill: faults.kill,
  "kill-leader": faults.killLeader,
  pause: faults.pause,
  "disk-full": faults.diskFull,
  disconnect: faults.disconnect,
  "half-open": faults.halfOpen,
  "partition-one-way": faults.partitionOneWay,
  // Requests a leadership transfer twice in quick succession, so that the second request may arrive
  // before the old leader has learned of the first. Half of the time, the old leader is also
  // partitioned from the other members while clients still reach it, which invites stale reads.
  "move-leader": async (store) => {
    const { run, network } = store
    const { id } = run.random.pick(store.nodes)
    const leader = await store.leader()
    const isPartitioned = run.random.chance(500) && leader !== undefined
    if (isPartitioned)
      for (const { from, proxy } of network.routesOf(leader.id)) if (from > 0) proxy.swallow()
    const moveLeader = () =>
      store.asOperator(
        Effect.ignore(Paxos.use((it) => it.transferLeadership(id, {}, { timeout: 2_000 })))
      )
    await Promise.all([moveLeader(), run.sleep(run.random.below(100)).then(moveLeader)])
    if (isPartitioned) await store.hold()
  },
  "replace-member": (store) => store.replace(store.run.random.pick(store.nodes))
}

const OPTIONS = {
  ...makeRandomFaultOptions(FAULTS),
  nodes: integer("Number of nodes", 3, [3, 9]),
  ...HISTORY_OPTIONS
}

export const kv: Scenario<ValuesOf<typeof OPTIONS>> = {
  summary: "Check linearizability and watches of the key-value store under crash faults",
  options: OPTIONS,
  run: async (run, options) => {
    const { clients, report } = run
    const network = await Network.open(run, options.nodes + REPLACEMENTS_MAX)
    const store = new Store(run, network, options.nodes)
    await Promise.all(store.nodes.map((node) => node.start()))

    const { keys, changes } = startWorkload(clients, options.clients, (it) => store.connect(it))
    const watchDeadline = Promise.withResolvers<void>()
    const watches = Array.from({ length: WATCHES }, async (_, i) => {
      const seen: Array<Change> = []
      const session = store.connect(options.clients + i + 1)
      return { seen, failure: await session(watcher(seen, watchDeadline.promise)).catch(String) }
    })
    await injectRandomFaults(store, FAULTS, options)
    await clients.stop()

    await store.asOperator(readKeys(keys))
    await store.asOperator(writeSentinel(changes))
    setTimeout(watchDeadline.resolve, WATCH_MS_MAX)
    const watched = await Promise.all(watches)
    const counts = watched.map(({ seen }) => seen.length)
    report.addDetails({ watched: counts }, `changes per watch: ${counts.join(", ")}`)
    report.check(
      "each watch received every change once, in order",
      watched.map(({ seen, failure }) => failure ?? findWatchAnomaly(seen, changes))
    )
    checkHistory(run, options)
  }
}

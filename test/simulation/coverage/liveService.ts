/**
 * A replicated service on real sockets, under the load that the simulator cannot produce. Each node
 * also runs a second protocol, which serves streams and makes nested calls for a standard client.
 * Meanwhile, a third client keeps its account full.
 */
import { appendFileSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { Code, createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Layer, Logger, ManagedRuntime, Schedule, Stream } from "effect"
import { type GroupConfig, type Protocol, StateMachine } from "quorate"
import { Bls } from "quorate/bls"
import type { Pbft } from "quorate/pbft"
import { NodeGroup } from "quorate/platform-node"
import { Member, type Reconfigurator, Replica } from "quorate/runtime"
import { expect, onTestFinished } from "vitest"
import { mark, observeMarks } from "../../../src/base/coverageMark.ts"
import { AtomicFileWriter, encodeHeader } from "../../../src/platform-node/Backup.ts"
import type { GroupNode } from "../../../src/runtime/host/groupNode.ts"
import { runQuorate, runRecover } from "../../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../../support/eventually.ts"
import { Feed as FeedDescriptor } from "../../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../../support/golden/ts/feed/v1/feed_quorate.ts"
import { newSeats, oldSeats, Seats } from "../../support/protocols/upgradedSeats.ts"
import { change } from "../../support/sockets/changingGroup.ts"
import { SocketGroup } from "../../support/sockets/socketGroup.ts"

export interface ServiceOptions {
  readonly replicate: (stateMachine: StateMachine.StateMachine) => Protocol<any, never>
  readonly consensus: StateMachine.Consensus<any>
  readonly size: number
  /** Returns the fields of the group file that depend on the members. */
  readonly describe: (ids: ReadonlyArray<number>) => Partial<GroupConfig>
  readonly hasThresholdKeys?: boolean
}

/** An account has room for about ten streams. */
const LIMITS = { clientsBytesMax: 4_194_304 }
const HOARD_INTERVAL_MS = 20
const RETRY = Schedule.spaced(100)

const makeFeed = (seats: StateMachine.Client<typeof Seats, any>) =>
  Feed.protocol({
    follow: ({ message }) =>
      message.name === "silent"
        ? Stream.never
        : Stream.map(Stream.fromSchedule(Schedule.spaced(20)), (number) => ({ number })),
    watch: () => Stream.empty,
    total: ({ message: { name }, reply, fail }) =>
      seats.hold({ seat: name, user: name }).pipe(
        Effect.catchIf(
          (error) => error.code === Code.AlreadyExists,
          () => Effect.void
        ),
        // These calls share a bundle.
        Effect.replicateEffect(2, { concurrency: "unbounded" }),
        Effect.match({
          onSuccess: () => reply({}),
          onFailure: ({ message }) => fail("unavailable", message)
        })
      )
  })

export class LiveService {
  private readonly options: ServiceOptions
  private readonly group: SocketGroup
  private readonly seats: StateMachine.Client<typeof Seats, any>
  private file!: GroupConfig
  private lastId = 0
  private readonly nodes = new Map<number, GroupNode>()
  private upgraded: number | undefined
  private readonly recoveredDirs = new Map<number, string>()
  /** The seats whose writes have been acknowledged. */
  private held: Array<string> = []
  private readonly counts = { calls: 0, items: 0 }
  private readonly violations: Array<string> = []
  /** Opens one more stream that never ends. */
  private hoard = (): unknown => undefined
  private stopLoad = async (): Promise<void> => {}

  private constructor(options: ServiceOptions, group: SocketGroup) {
    this.options = options
    this.group = group
    this.seats = StateMachine.client(Seats, options.consensus)
    onTestFinished(() => this.stopLoad())
  }

  static async start(options: ServiceOptions): Promise<LiveService> {
    const access = { security: "encrypted", clients: "any", allowAnonymous: true } as const
    const size = 2 * options.size + 2
    const group = await SocketGroup.make({ size, durable: true, keys: true, ...access })
    const [operator, hoarder] = [group.makeKey("operator"), group.makeKey("hoarder")]
    group.update({ operators: [operator], clients: options.hasThresholdKeys ? [hoarder] : "any" })
    const service = new LiveService(options, group)
    service.file = await service.makeFile(1, service.takeIds(options.size))
    await service.startAll()
    return service
  }

  private get ids(): ReadonlyArray<number> {
    return this.file.nodes.map(({ id }) => id)
  }

  /** Upgrades the member that serves the streams and the standard client, and no other. */
  async mixVersions(): Promise<void> {
    const [id, other] = this.ids as [number, number]
    this.upgraded = id
    await this.startNode(id)
    const hasNewTable = (node: number) => "bookings" in (this.getMachine(node).state as object)
    if (hasNewTable(id) !== hasNewTable(other)) mark("event: mixed versions")
    await this.waitForProgress()
  }

  /** Restarts the member that serves the streams and the standard client. */
  async restartAfterCompaction(): Promise<void> {
    const id = this.ids[0]!
    const log = this.getRuntime(id).log!
    log.checkpointWanted = true
    await eventually(() => !log.checkpointWanted)
    await this.startNode(id)
    await this.waitForProgress()
  }

  /** Replaces the last member, or adds as many members as the group has lost. */
  async changeMembers(): Promise<void> {
    const { ids, options } = this
    const staying = ids.slice(0, options.size - 1)
    const added = this.takeIds(options.size - staying.length)
    const next = await this.makeFile(this.file.epoch! + 1, [...staying, ...added])
    // A node reads its key shares when it starts.
    for (const id of options.hasThresholdKeys ? staying : []) await this.startNode(id)
    this.file = next
    for (const id of added) await this.startNode(id)
    await change(
      ids.map((id) => this.nodes.get(id)!),
      next
    )
    for (const id of ids.slice(staying.length)) await this.group.stop(id)
    await this.waitForProgress()
  }

  /** Loses all members, and continues from a survivor if the fault model can trust one. */
  async recover(): Promise<void> {
    const { group, ids } = this
    const kept = [...this.held]
    const applied = Math.max(...ids.map((id) => this.getMachine(id).lane.applied))
    await eventually(() => this.getMachine(ids[0]!).lane.applied >= applied)
    const backup = this.file.faults === "crash" ? undefined : await this.backUp()
    await Promise.all(ids.map((id) => group.stop(id)))
    await this.stopLoad()
    this.held = kept
    if (backup !== undefined) this.file = await this.makeFile(2, this.takeIds(ids.length))
    const flags = ["--group", group.copyGroupFile(this.file)]
    if (backup === undefined) {
      this.recoveredDirs.set(ids[0]!, join(group.folder, "recovered"))
      flags.push("--data-dir", group.dataDir(ids[0]!))
    } else flags.push("--backup", backup, "--time", new Date().toJSON())
    for (const id of backup === undefined ? ids.slice(0, 1) : this.ids) {
      const out = this.getDataDir(id)
      expect(runRecover([...flags, `--id=${id}`, "--out", out])).toMatchObject({ code: 0 })
    }
    this.file = JSON.parse(readFileSync(`${this.getDataDir(this.ids[0]!)}.json`, "utf8"))
    await this.startAll()
  }

  /** Checks that no acknowledged write is lost, and that no stream has skipped an item. */
  async verify(): Promise<void> {
    await this.stopLoad()
    const client = this.connect("operator")
    const reads = this.held.map((seat) => this.seats.get({ seat }, LONG_TIMEOUT))
    const seats = await client.runPromise(Effect.all(reads, { concurrency: 4 }))
    await client.dispose()
    expect([seats.map(({ user }) => user), this.violations]).toEqual([this.held, []])
  }

  private takeIds(length: number): ReadonlyArray<number> {
    return Array.from({ length }, () => ++this.lastId)
  }

  private getDataDir(id: number): string {
    return this.recoveredDirs.get(id) ?? this.group.dataDir(id)
  }

  private getRuntime(id: number) {
    return [...this.nodes.get(id)!.runtimes.values()].at(-1)!
  }

  private getMachine(id: number) {
    return [...this.getRuntime(id).node.engine.state.machines.values()][0]!
  }

  private async makeFile(epoch: number, ids: ReadonlyArray<number>): Promise<GroupConfig> {
    const { group, options } = this
    const nodes = ids.map((id) => group.config.nodes[id - 1]!)
    const name = epoch > 1 ? this.file.group : group.config.group
    const file = { ...group.config, group: name, epoch, nodes, ...options.describe(ids) }
    if (options.hasThresholdKeys !== true) return file
    const out = join(group.folder, `keys-${this.lastId}`)
    const from = group.copyGroupFile(file)
    await runQuorate(["keygen", "--from", from, "--threshold-keys", "--out", out])
    for (const id of ids) {
      const share = readFileSync(join(out, `node-${id}.share`))
      appendFileSync(join(group.folder, `${id}.share`), share, { mode: 0o600 })
    }
    return JSON.parse(readFileSync(join(out, "group.json"), "utf8"))
  }

  private async startAll(): Promise<void> {
    await Promise.all(this.ids.map((id) => this.startNode(id)))
    this.startLoad()
    await this.waitForProgress()
  }

  /** Starts or restarts a node. */
  private async startNode(id: number): Promise<void> {
    const { group, options } = this
    const { promise, resolve: onStart } = Promise.withResolvers<Reconfigurator>()
    const keyShare = options.hasThresholdKeys ? join(group.folder, `${id}.share`) : undefined
    const dataDir = this.getDataDir(id)
    const service = options.replicate(id === this.upgraded ? newSeats : oldSeats)
    const member = Effect.map(Member, (it) => ({ ...it, limits: LIMITS }))
    const node = Replica.layer(service, makeFeed(this.seats)).pipe(
      Layer.provide(Layer.effect(Member, member)),
      Layer.provide(NodeGroup.layerMember(this.file, id, { dataDir, keyShare, onStart })),
      Layer.provide([Bls.layer, Logger.layer([])])
    )
    await group.run(id, node as Layer.Layer<never, unknown>)
    this.nodes.set(id, (await promise) as GroupNode)
  }

  private connect(keyName: string) {
    const clients = Layer.merge(Feed.layer, (this.options.consensus as typeof Pbft).layer)
    const key = this.group.keyFile(keyName)
    return ManagedRuntime.make(Layer.provide(clients, NodeGroup.layer(this.file, { key })))
  }

  private startLoad(): void {
    const { group, counts } = this
    const node = this.ids[0]!
    const follow = (name: string) =>
      Stream.unwrap(Feed.useSync((feed) => feed.follow(node, { name })))
    const read = Stream.runForEach(Stream.zipWithIndex(follow("")), ([{ number }, position]) =>
      Effect.sync(() => {
        counts.items++
        if (number !== position) this.violations.push(`item ${position} of a stream is ${number}`)
      })
    )
    const hoard = Stream.runDrain(follow("silent"))
    const baseUrl = `http://${group.address(node)}`
    const transport = createConnectTransport({ baseUrl, httpVersion: "2" })
    const standard = createClient(FeedDescriptor, transport)
    // A group that lists its clients admits no standard ones.
    const hold = (name: string): Effect.Effect<unknown, unknown, Feed> =>
      this.file.allowAnonymous
        ? Effect.tryPromise((signal) => standard.total({ name }, { signal }))
        : Feed.use((feed) => feed.total({ name }))
    const write = Effect.suspend(() => {
      const name = `seat ${++counts.calls}`
      return Effect.map(hold(name), () => this.held.push(name))
    })
    const [client, hoarder] = [this.connect("operator"), this.connect("hoarder")]
    client.runFork(Effect.retry(read, RETRY))
    client.runFork(Effect.repeat(Effect.ignore(write), Schedule.spaced(10)))
    this.hoard = () => hoarder.runFork(Effect.retry(hoard, RETRY))
    this.stopLoad = async () => void (await Promise.all([client.dispose(), hoarder.dispose()]))
  }

  /** Waits until writes and streams have progressed, and a full account has refused a stream. */
  private async waitForProgress(): Promise<void> {
    const [{ items }, { length }] = [{ ...this.counts }, this.held]
    await eventually(() => expect(this.held.length, "writes").toBeGreaterThan(length + 2))
    await eventually(() => expect(this.counts.items, "items").toBeGreaterThan(items))
    // A burst of streams can fill an account without any refusal, so keep opening more.
    let isRefused = false
    const stop = observeMarks((name) => (isRefused ||= name === "event: full account"))
    await eventually(() => {
      if (!isRefused) this.hoard()
      return isRefused
    }, HOARD_INTERVAL_MS).finally(stop)
  }

  private async backUp(): Promise<string> {
    const { group, options } = this
    const file = join(group.folder, "backup")
    const { descriptor } = options.consensus
    if ("read" in descriptor.method) {
      const flags = ["--group", group.copyGroupFile(this.file), "--key", group.keyFile("operator")]
      expect(await runQuorate(["backup", file, ...flags])).toMatchObject({ code: 0 })
      return file
    }
    // The command needs a `Read` method, which the examples lack.
    const machine = this.getMachine(this.ids[0]!)
    const { key: lane, applied: index } = machine.lane
    const origin = { name: this.file.group, faults: this.file.faults, stateBytesMax: 2 ** 28 }
    const header = { id: "a", timeMs: Date.now(), service: descriptor.typeName, lane, index }
    const writer = new AtomicFileWriter(file)
    writer.write(encodeHeader({ ...header, group: origin }))
    writer.write(machine.snapshot().bytes)
    writer.appendChecksum()
    writer.commit()
    return file
  }
}

/** The calls of an instance to its group, over the links of its node. */
import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { Instances } from "../../../gen/replicated/v1/replicated_quorate.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { CallFailed } from "../../../src/client/effect/CallError.ts"
import type { GroupConfig } from "../../../src/runtime/group/Group.ts"
import type { EpochHere, Operator } from "../../../src/runtime/server/Reconfigurator.ts"
import { encodePlain } from "../../../src/state/stateCodec.ts"
import { clientOf } from "../../paxos/client.ts"
import { Paxos } from "../../paxos/protocol.ts"
import { after, pause } from "../clock.ts"
import { limited } from "../cpuLimit.ts"
import { Refused } from "../errors.ts"
import type { GroupPort, Order, Outcome } from "../replica.ts"
import { ENTRY_BYTES_MAX, type Entry } from "../stateMachine.ts"
import { batched } from "./batched.ts"
import { outcomeOf } from "./outcomes.ts"
import { logOf } from "./protocol.ts"

const log = clientOf(logOf(() => {}))

/**
 * Messages with entries that are under way at once. With two a busy group writes more, and smaller
 * ones, to its disks, and answers no sooner.
 */
const ENTRIES_UNDER_WAY_MAX = 1
/** More than an order has beside its texts and its input. */
const ORDER_BYTES = 64
interface Asked {
  readonly node: number
  readonly order: Order
}
/** A call to another instance takes no longer. Then the caller looks again who leads. */
const ASK_MS = 3_000
/** An instance that runs obeys within this time, or tells its version. */
const OBEY_MS = 500
/** The instance that leads compares the clocks so often: somebody may set them right. */
const CLOCK_MS = 2_000

export class GroupCalls implements GroupPort {
  readonly self: number
  readonly stateBytesMax: number
  /** Set once the node listens. */
  operator: Operator | undefined
  private leads = 0
  private readonly stopping: AbortSignal
  /** Ends the calls of an epoch: its other members may never answer them. */
  private epoch = new AbortController()
  /** Ends what this instance has asked the leader, which may be dead, once another one leads. */
  private asking = new AbortController()

  constructor(self: number, group: GroupConfig, stopping: AbortSignal) {
    this.self = self
    this.stateBytesMax = group.stateBytesMax ?? LIMITS.stateBytesMax
    this.stopping = stopping
  }

  /** The node has begun with the next epoch. */
  begins(): void {
    this.epoch.abort()
    this.epoch = new AbortController()
  }

  readonly leader = (): number => this.leads

  /** @param leader the node that leads, as far as this one knows; 0: none */
  follow(leader: number): void {
    if (leader === this.leads) return
    this.leads = leader
    this.asking.abort()
    this.asking = new AbortController()
    if (leader === this.self) void this.keepClock(this.asking.signal)
  }

  readonly submit = (entry: Entry): Promise<number> => {
    const bytes = encodePlain(entry)
    if (bytes.length <= ENTRY_BYTES_MAX) return this.propose(bytes, bytes.length)
    const what = `it changes ${bytes.length} bytes, and may change ${ENTRY_BYTES_MAX}`
    throw new Refused(`${what}: make several commands of it`, 413)
  }
  private readonly propose = batched(async (entries: ReadonlyArray<Uint8Array>) => {
    for (; this.leads === 0; await this.pause()) this.stopping.throwIfAborted()
    // Once another one leads, the term submits them again. So the others need not know the call.
    const submit = log.submit({ entries: [...entries] }, { to: [this.leads] })
    const signal = AbortSignal.any([this.epoch.signal, this.asking.signal])
    const { index } = await this.call(submit, signal)
    return entries.map(() => Number(index))
  }, ENTRIES_UNDER_WAY_MAX)

  readonly newest = async (): Promise<number> => {
    for (;;) {
      const { signal } = this.epoch
      try {
        const places = await this.call(log.readEach({}))
        return Math.max(...places.map(({ index }) => Number(index)))
      } catch (error) {
        // The group may have gone on to its next epoch, while this node was away too.
        const isOver = error instanceof CallFailed && error.code === "epoch_ended"
        if ((!signal.aborted && !isOver) || this.stopping.aborted) throw error
        await this.pause()
      }
    }
  }

  readonly ask = (node: number, order: Order): Promise<Outcome> =>
    this.order({ node, order }, ORDER_BYTES + 2 * order.call.length + order.input.length)
  private readonly order = batched(
    async (all: ReadonlyArray<Asked>): Promise<ReadonlyArray<Outcome>> => {
      const [first, ...others] = all.map(({ order: { fence, since, ...more } }) => {
        return { ...more, fence: BigInt(fence), since: BigInt(since) }
      })
      // If another one leads by now, this one says so.
      const { node } = all[0]!
      const run = Instances.use((it) => it.run(node, { ...first, others }, { timeoutMs: ASK_MS }))
      const told = await this.call(run, this.asking.signal)
      return [told, ...told.others].map(({ outcome }) => outcomeOf(outcome))
    }
  )

  readonly versions = async (): Promise<ReadonlyMap<number, number>> => {
    const answers = await Promise.allSettled(
      this.others.map(async (node) => [node, (await this.hear(node)).version] as const)
    )
    return new Map(answers.flatMap((it) => (it.status === "fulfilled" ? [it.value] : [])))
  }
  private hear(node: number) {
    return this.call(Instances.use((it) => it.version(node, {}, { timeoutMs: OBEY_MS })))
  }

  /** How far the time of the group is ahead of `performance.now()`, which never jumps. */
  private aheadMs = Date.now() - performance.now()
  readonly now = (): number => Math.floor(performance.now() + this.aheadMs)

  /**
   * Takes the time in the middle of its own and those of the others. Of two the earlier one counts:
   * time that stands still for a while does less harm than time that is over too soon.
   */
  readonly setClock = async (): Promise<void> => {
    const told = [Date.now() - performance.now()]
    const clocks = this.others.map(async (node) => {
      const askedMs = performance.now()
      const { timeMs } = await this.hear(node)
      told.push(timeMs - (askedMs + performance.now()) / 2)
    })
    await Promise.allSettled(clocks)
    this.aheadMs = told.sort((one, other) => one - other)[(told.length - 1) >> 1]!
  }

  private async keepClock(over: AbortSignal): Promise<void> {
    const signal = AbortSignal.any([over, this.stopping])
    while (!signal.aborted) {
      await sleep(CLOCK_MS, undefined, { signal, ref: false }).then(this.setClock, () => {})
    }
  }

  readonly makeLeader = async (node: number): Promise<void> => {
    await this.call(Paxos.use((it) => it.lead(node, {}, { timeoutMs: OBEY_MS })))
  }

  /** So the others need not find out that nobody leads, which takes them half a second. */
  async handOver(): Promise<void> {
    const untilMs = performance.now() + OBEY_MS
    const starting = this.here?.starting ?? []
    for (const other of this.others) {
      // A new instance cannot lead before it has the state.
      if (starting.includes(other)) continue
      if (this.leads !== this.self) return
      const isTold = await this.makeLeader(other).then(
        () => true,
        () => false
      )
      while (isTold && this.leads === this.self && performance.now() < untilMs) await sleep(1)
    }
  }

  readonly limited = <A>(name: string, run: () => A, mayBeEndless: boolean): A =>
    limited(name, run, mayBeEndless, () => this.isAlone)
  private get isAlone(): boolean {
    return this.group?.nodes.length === 1
  }
  readonly makeName = (): string => randomUUID()
  readonly nameOf = (id: string): string => id
  readonly pause = pause
  readonly after = after

  /** The other instances that run. */
  private get others(): ReadonlyArray<number> {
    return this.here?.linked.filter((id) => id !== this.self) ?? []
  }
  /** The group as it is now. */
  get group(): GroupConfig | undefined {
    return this.here?.group
  }
  /** The epoch that takes calls. */
  private get here(): EpochHere | undefined {
    return this.operator?.epochs().findLast(({ state }) => state === "active")
  }

  private async call<A>(
    call: Effect.Effect<A, Error, Paxos | Instances>,
    signal?: AbortSignal
  ): Promise<A> {
    let clients = this.operator?.clients()
    for (; clients === undefined; clients = this.operator?.clients()) {
      this.stopping.throwIfAborted()
      await this.pause()
    }
    const served = Effect.provide(call, clients as Context.Context<Paxos | Instances>)
    return Effect.runPromise(served, { signal: signal ?? this.epoch.signal })
  }
}

/**
 * Checks that everything a service's users can observe fits one history that is never undone.
 *
 * The observer uses only the public API, and knows nothing about the service's commands. Every
 * state, change event, fencing token and read carries an index into that history.
 *
 * Invariants that it checks:
 * - An index never has two different changes, states or fencing tokens, even across restarts.
 * - Every replica ends up with every change that any process has observed.
 * - Every acknowledged command has its own change, between its invocation and its acknowledgment.
 * - No command executes more often than it was called.
 * - A read reflects every index that was observed before the read began.
 */

import { once } from "node:events"
import { crc32 } from "node:zlib"
import { formatCount } from "../internal/simulator.ts"
import type { AnyService, ReplicaProcess } from "./replica.ts"
import type { Scheduler } from "./scheduler.ts"
import type { VersionObserver } from "./versionObserver.ts"

/** Longer strings are abbreviated, because the observer retains the text of every state. */
const STRING_LENGTH_MAX = 4_096

export const formatValue = (value: unknown): string =>
  JSON.stringify(value, replaceForJson) ?? "undefined"
const replaceForJson = (_: string, part: unknown): unknown => {
  if (typeof part === "string" && part.length > STRING_LENGTH_MAX)
    return `${part.slice(0, 32)}… (${part.length} characters, CRC-32 ${crc32(part)})`
  return typeof part === "bigint" ? `${part}n` : part
}

interface Observation {
  readonly text: string
  readonly by: string
}
interface Acknowledgment {
  readonly text: string
  /** The command's index is above `after` and at most `upTo`. */
  readonly after: number
  readonly upTo: number
  readonly feed: Feed | undefined
}
/** What the change feed of one process has emitted. */
interface Feed {
  /** The index of the last event. */
  index: number
  readonly seen: Set<number>
  /** The ranges of indexes that resets have skipped: above `after`, and at most `upTo`. */
  readonly gaps: Array<{ readonly after: number; readonly upTo: number }>
}

export class Observer {
  /** The highest index that any process has observed. */
  newest = 0
  private readonly scheduler: Scheduler
  private readonly current: AnyService
  private readonly versions: VersionObserver
  private readonly invariant: ((state: any) => unknown) | undefined
  private readonly runsJobs: boolean
  /** The change or the fencing token at each index. */
  private readonly events = new Map<number, Observation>()
  private readonly commands = new Map<number, string>()
  private readonly states = new Map<number, Observation>()
  private readonly feeds = new Map<ReplicaProcess, Feed>()
  private readonly acknowledged: Array<Acknowledgment> = []
  private checkedIndex = -1
  /** The index of the state that violates the invariant, if that is the run's failure. */
  private violatedIndex = -1

  constructor(
    scheduler: Scheduler,
    current: AnyService,
    versions: VersionObserver,
    invariant?: (state: any) => unknown
  ) {
    this.scheduler = scheduler
    this.current = current
    this.versions = versions
    this.invariant = invariant
    // A `whileLeader` job makes a new leader write its first log entry immediately, rather than at
    // its first command. Half of the runs have a job, so that both cases are covered.
    this.runsJobs = scheduler.random.chance(500)
  }

  /**
   * The run's failure, if any. Read it once the run has ended, because a replica can publish a
   * state before its feed has emitted the commands that led to it.
   */
  get failure(): string | undefined {
    const { scheduler, violatedIndex: index } = this
    if (!this.commands.has(index)) return scheduler.failure
    const { text } = this.events.get(index)!
    return `${scheduler.failure}\nLast command applied: ${text} (index ${index})`
  }

  /** Follows a replica until its process ends. */
  watch(running: ReplicaProcess): void {
    this.followChanges(running).catch(running.halt)
    this.followStates(running).catch(running.halt)
    if (this.runsJobs) this.followFencingTokens(running).catch(running.halt)
  }

  /**
   * Records a command's result. `after` is {@link newest} from before the first attempt.
   * @param running is absent for a remote client, which does not learn the command's index
   */
  acknowledge(command: string, result: unknown, after: number, running?: ReplicaProcess): void {
    const upTo = running?.node.index ?? Number.MAX_SAFE_INTEGER
    const feed = running && this.feeds.get(running)!
    this.acknowledged.push({ text: formatChange(command, result), after, upTo, feed })
    if (running !== undefined) this.newest = Math.max(this.newest, upTo)
  }

  /** Checks a read that returned the state at `index`. */
  read(index: number, after: number, { process }: ReplicaProcess): void {
    if (index < after)
      this.scheduler.fail(
        `stale read: ${process.name} returned index ${index} after index ${after} was observed`
      )
    this.newest = Math.max(this.newest, index)
  }

  /**
   * Checks the final history, once all replicas have caught up.
   * @param callsOf returns how often a command may have executed
   */
  finish(replicas: ReadonlyArray<ReplicaProcess>, callsOf: (command: string) => number): void {
    const { scheduler, commands, events } = this
    for (const running of replicas) {
      this.observeState(running)
      const feed = this.feeds.get(running)!
      const lost = [...commands.keys()].find((it) => !feed.seen.has(it) && !isSkipped(feed, it))
      if (lost === undefined) continue
      const { text, by } = events.get(lost)!
      scheduler.fail(
        `lost command: ${running.process.name} is missing index ${lost}, ${text} (${by})`
      )
    }
    // Give each acknowledgment its own index, by searching for augmenting paths (Kuhn, 1955).
    const owners = new Map<number, ReadonlyArray<number>>()
    const assign = (candidates: ReadonlyArray<number>, tried: Set<number>): boolean => {
      const index =
        candidates.find((it) => !owners.has(it)) ??
        candidates.find((it) => !tried.has(it) && assign(owners.get(it)!, tried.add(it)))
      if (index !== undefined) owners.set(index, candidates)
      return index !== undefined
    }
    for (const acknowledgment of this.acknowledged) {
      if (assign(this.listCandidates(acknowledgment), new Set())) continue
      const { text, after, upTo } = acknowledgment
      const range = `${after + 1} to ${Math.min(upTo, this.newest)}`
      scheduler.fail(`lost command: ${text} was not found at indexes ${range}`)
    }
    for (const [command, { length }] of Map.groupBy(commands.values(), (name) => name))
      if (length > callsOf(command))
        scheduler.fail(
          `duplicate execution: ${command} executed ${formatCount(length, "time")} ` +
            `for ${formatCount(callsOf(command), "call")}`
        )
  }

  /**
   * Returns the indexes that may hold a command, including those that no feed has emitted. The
   * reset that reports a migration also covers the commands that were applied together with it.
   */
  private listCandidates({ text, after, upTo, feed }: Acknowledgment): ReadonlyArray<number> {
    const length = Math.min(upTo, this.newest) - after
    return Array.from({ length }, (_, i) => after + 1 + i).filter((index) =>
      this.commands.has(index)
        ? this.events.get(index)!.text === text
        : (feed === undefined || isSkipped(feed, index)) && !this.hasPassed(index)
    )
  }

  /** Returns whether any feed has reached an index without skipping it. */
  private hasPassed(index: number): boolean {
    return [...this.feeds.values()].some((feed) => feed.index >= index && !isSkipped(feed, index))
  }

  private async followChanges(running: ReplicaProcess): Promise<void> {
    const feed: Feed = { index: 0, seen: new Set(), gaps: [] }
    this.feeds.set(running, feed)
    for await (const change of running.node.changes({ after: 0 })) {
      if (!running.process.isAlive) return
      const { index } = change
      if ("command" in change) {
        feed.seen.add(index)
        this.commands.set(index, change.command)
        this.observe(this.events, index, formatChange(change.command, change.result), running)
      } else feed.gaps.push({ after: feed.index, upTo: index })
      feed.index = index
    }
  }

  private async followStates(running: ReplicaProcess): Promise<void> {
    for await (const _ of running.node.states()) {
      if (!running.process.isAlive) return
      this.observeState(running)
    }
  }

  private followFencingTokens(running: ReplicaProcess): Promise<void> {
    const { node, process } = running
    const text = `the fencing token of ${process.name}, started at ${process.timeOrigin}`
    return node.whileLeader(async (signal, fencingToken) => {
      if (process.isAlive) this.observe(this.events, fencingToken, text, running)
      if (!signal.aborted) await once(signal, "abort")
    })
  }

  private observeState(running: ReplicaProcess): void {
    const { state, index, version } = running.node
    const isCurrent = running.service === this.current && version === this.current.program.version
    this.versions.observe(index, version, running.process.name)
    this.observe(this.states, index, formatValue(state), running)
    // An invariant may be stateful, so it receives the states in order and only once.
    if (!isCurrent || index <= this.checkedIndex) return
    this.checkedIndex = index
    const fail = (what: string): void => {
      if (this.scheduler.failure === undefined) this.violatedIndex = index
      this.scheduler.fail(`${what} in state ${formatValue(state)}`)
    }
    try {
      if (this.invariant?.(state) === false) fail("invariant violated")
    } catch (error) {
      fail(`invariant threw ${String(error)}`)
    }
  }

  private observe(
    known: Map<number, Observation>,
    index: number,
    text: string,
    { process }: ReplicaProcess
  ): void {
    const by = this.scheduler.stamp(process.name)
    const first = known.get(index) ?? { text, by }
    known.set(index, first)
    this.newest = Math.max(this.newest, index)
    if (first.text !== text)
      this.scheduler.fail(
        `conflict at index ${index}: ${first.text} (${first.by}) and ${text} (${by})`
      )
  }
}

const isSkipped = ({ gaps }: Feed, index: number): boolean =>
  gaps.some(({ after, upTo }) => index > after && index <= upTo)

const formatChange = (command: string, result: unknown): string =>
  `${command} → ${formatValue(result)}`

/**
 * The bounded-recovery property: after a stable period, a group survives one more leader failure
 * within a stated multiple of its base timeout, whatever happened before.
 *
 * The other liveness checks only require that every call is answered eventually, so they miss a
 * timeout that has grown and never shrinks. This check begins when they have passed, in five steps:
 * 1. It builds the history that such bugs need and that a few seconds of random faults rarely
 *    produce: repeated leader failures, a long period of slow links, and a restart of all nodes.
 * 2. It waits for one call to complete, all nodes to reconnect and all state transfers to finish.
 *    It then leaves the group fault-free for a while, either idle or under load.
 * 3. It crashes the leader, or silences it without closing its connections.
 * 4. It measures how long a client waits, and then restarts the crashed node.
 * 5. With `stableLeader`, a client may then try to get a correct leader replaced.
 *
 * Invariants:
 * - The check does not change the events that precede it, and has its own random numbers.
 * - During the measurement, the crashed node and the faulty nodes stay within the fault budget.
 */

import { formatCount } from "../../../base/formatCount.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import { STABLE_TIMEOUTS } from "../adversary/strategies.ts"
import type { ByzantineClient } from "../client/byzantineClient.ts"
import { Epilogue, type EpilogueOptions, STALLED_MS, type Steps } from "./epilogue.ts"

/**
 * The time within which a protocol must replace a failed leader, for bounded recovery checks.
 * @inline
 */
export interface RecoveryBound {
  /** The protocol's base timeout, in milliseconds. */
  readonly timeoutMs: number
  /**
   * The maximum latency of a call after the failure, as a multiple of `timeoutMs`. During the
   * check, each message and fsync takes up to 5 ms, unless the simulation sets `sites`.
   */
  readonly multiple: number | ((group: GroupAtFailure) => number)
  /**
   * The minimum fault-free period before the leader fails, in milliseconds. The protocol must reset
   * its backoff within this time, even if no client calls it.
   * @defaultValue 10 times `timeoutMs`
   */
  readonly stableMs?: number
  /**
   * Declares that a correct leader keeps its role on a timely network. In a Byzantine group, some
   * runs then check that a client cannot get it replaced, by withholding calls from it.
   * @defaultValue false
   */
  readonly stableLeader?: boolean
}

/** The state of a group when its leader fails. */
export interface GroupAtFailure {
  /** The number of members. */
  readonly nodes: number
  /** The number of faulty members, including the crashed node. */
  readonly faulty: number
  /** The number of members that were Byzantine or had lost their disk before the crash. */
  readonly alreadyFaulty: number
}

/** The failover that a run measured. */
export interface Recovery {
  /** The node that crashed. */
  readonly node: NodeId
  /** False if crashing the leader would have exceeded the fault budget, so a follower crashed. */
  readonly wasLeader: boolean
  /** The longest time that a call took after the crash. */
  readonly latencyMs: number
  readonly boundMs: number
}

export interface RecoveryCheckOptions extends EpilogueOptions {
  readonly bound: RecoveryBound
  readonly makeHostileClient: (random: Prng) => ByzantineClient
}

/** The numbers of consecutive leader failures from which a history is drawn. */
const LEADER_FAILURES = [0, 0, 1, 3, 6]
/** A period of slow links lasts for this many message delays. */
const SLOW_DELAYS = 8
/** The number of calls in a stable period that has traffic. */
export const STABLE_CALLS = 4
/** Some stable periods end with up to this much idle time, in which timers may slow down. */
const LONG_IDLE_MS = 20_000

/** The share of runs in which a client attacks the leader, and the number of its calls. */
const HOSTILE_PER_MILLE = 200
const HOSTILE_CALLS = 3

export class RecoveryCheck extends Epilogue<RecoveryCheckOptions> {
  /** `undefined` if the run failed first, or if the group cannot tolerate any crash. */
  measured: Recovery | undefined
  /** The steps that the check has performed so far, for the failure report. */
  private readonly history: Array<string> = []

  protected *check(): Steps {
    const { random, allows, hosts, epoch, bound } = this.options
    if (allows.crash) yield* this.failLeaders(random.pick(LEADER_FAILURES))
    if (allows.delay && random.chance(250)) yield* this.slowLinks()
    if (allows.crash && random.chance(500)) yield* this.restartAll()
    if (!(yield* this.settle())) return
    yield* this.stayStable()
    yield* this.measure()
    for (const host of hosts) host.boot()
    const isExposed = bound.stableLeader === true && epoch.plan.system.model === "byzantine"
    if (isExposed && random.chance(HOSTILE_PER_MILLE)) yield* this.discreditLeader()
  }

  /** Waits for a call, all links and all state transfers. Returns false if the check has failed. */
  private *settle(): Steps<boolean> {
    if (!(yield* this.request(STALLED_MS)))
      return this.fail(`no call completed within ${STALLED_MS} ms of the last fault`)
    // Reconnecting has its own backoff, which must not count toward the protocol's failover time.
    if (!(yield* this.waitUntil(() => this.isConnected())))
      return this.fail("the correct nodes did not reconnect")
    // A state transfer whose source has crashed waits for `fetchTimeoutMs` before it retries. That
    // wait must not count toward the failover time either.
    if (yield* this.waitUntil(() => !this.awaitsTransfer())) return true
    return this.fail("a state transfer did not finish")
  }

  /** Checks that a correct leader keeps its role while a client attacks it. */
  private *discreditLeader(): Steps {
    const { random, bound, faulty, hosts, outages, makeHostileClient } = this.options
    const { timeoutMs, stableMs = STABLE_TIMEOUTS * timeoutMs } = bound
    const client = makeHostileClient(random.fork())
    // A Byzantine node could otherwise replace the leader together with one that is catching up.
    if (!outages.allows(...faulty)) return
    for (const node of faulty) this.crash(node, 2 * STALLED_MS)
    // The first period may still replace a crashed leader, and the second resets the timeouts.
    for (let periods = 0; periods < 2; periods++) {
      if (!(yield* this.settle())) return
      yield* this.sleep(stableMs)
    }
    const leader = this.findLeader()
    if (leader !== undefined && !faulty.includes(leader)) {
      for (let calls = 0; calls < HOSTILE_CALLS; calls++) client.discredit(leader)
      yield* this.sleep(2 * stableMs)
      if (this.findLeader() !== leader)
        this.fail(
          `a client that withheld its calls from node ${leader} deposed that correct leader`
        )
    }
    for (const host of hosts) host.boot()
  }

  /** Crashes one leader after another. These crashes may exceed the fault budget. */
  private *failLeaders(count: number): Steps {
    const { random, bound, epoch } = this.options
    for (let i = 0; i < count; i++) {
      const node = this.findLeader() ?? random.pick(epoch.plan.system.members)
      const downMs = this.computeBoundMs(1) + random.below(4 * bound.timeoutMs)
      this.crash(node, downMs)
      this.call()
      yield* this.sleep(downMs + bound.timeoutMs)
    }
    if (count > 0) this.history.push(formatCount(count, "leader failure"))
  }

  /** Delays all messages between nodes for longer than a timeout, so that leaders are replaced. */
  private *slowLinks(): Steps {
    const { random, bound } = this.options
    const delayMs = bound.timeoutMs + random.below(this.computeBoundMs(1))
    this.delayLinks(delayMs, SLOW_DELAYS * delayMs)
    this.call()
    yield* this.sleep(SLOW_DELAYS * delayMs)
    this.history.push(`link delays of ${delayMs} ms`)
  }

  private *restartAll(): Steps {
    const { random, bound, epoch, outages } = this.options
    const isRolling = random.chance(500) || !outages.allows(...epoch.plan.system.members)
    for (const node of random.shuffled(epoch.plan.system.members)) {
      this.crash(node, random.below(bound.timeoutMs))
      if (isRolling) yield* this.sleep(2 * bound.timeoutMs)
    }
    yield* this.sleep(bound.timeoutMs)
    this.history.push(isRolling ? "a rolling restart" : "a restart of all nodes")
  }

  private *stayStable(): Steps {
    const { random, bound } = this.options
    const { timeoutMs, stableMs = STABLE_TIMEOUTS * timeoutMs } = bound
    const calls = random.chance(500) ? STABLE_CALLS : 0
    for (let i = 0; i < calls; i++) {
      this.call()
      yield* this.sleep(Math.ceil(stableMs / calls))
    }
    // A random extension moves the crash relative to the protocol's timers.
    const extraMs = random.below(random.chance(100) ? LONG_IDLE_MS : timeoutMs)
    yield* this.sleep((calls === 0 ? stableMs : 0) + extraMs)
    const traffic = calls === 0 ? "no" : calls
    this.history.push(`a stable period of ${stableMs + extraMs} ms with ${traffic} calls`)
  }

  private *measure(): Steps {
    const { random, epoch, outages, faulty, tolerates } = this.options
    const { members } = epoch.plan.system
    const leader = this.findLeader()
    const candidates = members.filter(
      (node) => (tolerates([node]) || faulty.includes(node)) && outages.allows(node)
    )
    if (candidates.length === 0) return
    const node = candidates.find((it) => it === leader) ?? random.pick(candidates)
    const boundMs = this.computeBoundMs(new Set([...faulty, node]).size, faulty.length)
    // A protocol that reports no leader may rotate the role. With one call per member, the crashed
    // node is then due to lead at least one of the calls.
    const calls = leader === undefined ? members.length : 1
    // When a connection closes, a protocol can replace the leader without waiting for a timeout,
    // which would hide a timeout that has grown. Half of the failures are therefore silent.
    const isSilent = !faulty.includes(node) && random.chance(500)
    if (isSilent) this.silence(node, calls * boundMs + 1)
    else this.crash(node, calls * (boundMs + STALLED_MS))
    let latencyMs = 0
    for (let i = 0; i < calls; i++) {
      const startMs = epoch.world.time.nowMs
      const isAnswered = yield* this.request(boundMs + STALLED_MS)
      latencyMs = Math.max(latencyMs, epoch.world.time.nowMs - startMs)
      this.measured = {
        node,
        wasLeader: leader === undefined || node === leader,
        latencyMs,
        boundMs
      }
      if (latencyMs <= boundMs) continue
      const { timeoutMs } = this.options.bound
      this.fail(
        `a call ${isAnswered ? "took" : "was still pending after"} ${latencyMs} ms when ` +
          `${node === leader ? `the leader, node ${node},` : `node ${node}`} ` +
          `${isSilent ? "became unresponsive" : "crashed"}; ` +
          `the bound is ${boundMs} ms (${boundMs / timeoutMs} × ${timeoutMs} ms)`
      )
      return
    }
  }

  private computeBoundMs(faulty: number, alreadyFaulty = 0): number {
    const { timeoutMs, multiple } = this.options.bound
    const nodes = this.options.epoch.plan.system.size
    const group = { nodes, faulty, alreadyFaulty }
    const timeouts = typeof multiple === "number" ? multiple : multiple(group)
    return Math.round(timeouts * timeoutMs)
  }

  /** Returns true if the client and all correct nodes have links to each other. */
  private isConnected(): boolean {
    const { epoch, faulty, client } = this.options
    const ends = [client, ...epoch.plan.system.members.filter((node) => !faulty.includes(node))]
    return ends.every((a) => ends.every((b) => a === b || epoch.world.network.isUp(a, b)))
  }

  /** Returns true if a correct node is fetching a snapshot that it needs. */
  private awaitsTransfer(): boolean {
    const { hosts, epoch, faulty } = this.options
    return hosts
      .filter(({ node }) => !faulty.includes(node))
      .some(({ nodes }) => nodes.get(epoch.plan.number)?.running?.engine.status.awaitsTransfer)
  }

  /** Holds back everything that a node sends, as if its machine had frozen. */
  private silence(node: NodeId, durationMs: number): void {
    const { epoch, client } = this.options
    const { network, time } = epoch.world
    epoch.world.record("recovery check silences", node, durationMs)
    const delay = { delayMs: durationMs, untilMs: time.nowMs + durationMs }
    for (const to of [client, ...epoch.plan.system.members])
      if (to !== node) network.delay(node, to, delay)
  }

  private fail(what: string): false {
    const history = ["the run's faults", ...this.history].join(", then ")
    const detail = `${what}. History: ${history}`
    this.options.epoch.checkers.fail({ property: "bounded recovery", detail })
    return false
  }
}

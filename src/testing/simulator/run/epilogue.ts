/**
 * An epilogue continues a run that has passed, with one more client and with faults that follow a
 * script. It tests liveness in situations that a few seconds of random faults do not produce.
 *
 * Invariant: an epilogue does not change the events that precede it.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { FaultLog } from "../adversary/faultLog.ts"
import type { Outages } from "../adversary/outages.ts"
import type { Strategy } from "../adversary/strategies.ts"
import type { Endpoint } from "../network/endpoints.ts"
import type { SimEpoch } from "../replica/simEpoch.ts"
import type { SimHost } from "../replica/simHost.ts"

export interface EpilogueOptions {
  readonly random: Prng
  /** The run's final membership. */
  readonly epoch: SimEpoch
  /**
   * The hosts of its members.
   * @internal
   */
  readonly hosts: ReadonlyArray<SimHost>
  readonly outages: Outages
  /** Members that are Byzantine or have lost their disk. */
  readonly faulty: ReadonlyArray<NodeId>
  /** Returns true if calls must complete although these nodes have failed too. */
  readonly tolerates: (nodes: ReadonlyArray<NodeId>) => boolean
  /** The kinds of faults that the script may inject. */
  readonly allows: { readonly crash: boolean; readonly delay: boolean }
  /** The endpoint of the client that makes the calls. */
  readonly client: Endpoint
  readonly log: FaultLog
  /** Makes one call, and retries it until it is answered. */
  readonly call: (answered: () => void) => void
}

/** In an epilogue, a message or a disk sync takes at most this long, unless a fault delays it. */
export const TIMELY_MS = 5
/** A call that takes this much longer than expected counts as never answered. */
export const STALLED_MS = 120_000
const POLL_MS = 100

/** A coroutine in virtual time. To wait, it yields a function that arranges a call of `resume`. */
export type Steps<Result = void> = Generator<(resume: () => void) => void, Result>

export abstract class Epilogue<Options extends EpilogueOptions = EpilogueOptions> {
  hasEnded = false
  protected readonly options: Options
  /** The number of calls that have not been answered. */
  protected pending = 0
  /** Resumes the script when the last pending call is answered. */
  private onAnswered: (() => void) | undefined

  constructor(options: Options) {
    this.options = options
  }

  /** The script, which reports a violation to the checkers of the epoch. */
  protected abstract check(): Steps

  start(): void {
    const steps = this.check()
    const resume = (): void => {
      const step = steps.next()
      if (step.done) this.hasEnded = true
      else step.value(resume)
    }
    resume()
  }

  /** Lists a fault in the report. The shrinker cannot remove it, so it has no position. */
  protected note(strategy: Strategy, text: string): void {
    this.options.log.add(0, strategy, text)
  }

  /** Delays every message between nodes. */
  protected delayLinks(delayMs: number, durationMs: number): void {
    const { plan, world } = this.options.epoch
    const delay = { delayMs, untilMs: world.time.nowMs + durationMs }
    for (const from of plan.system.members)
      for (const to of plan.system.members) if (from !== to) world.network.delay(from, to, delay)
  }

  /** Returns the leader that the `leader` hooks of most correct nodes report. */
  protected findLeader(): NodeId | undefined {
    const { hosts, epoch, faulty } = this.options
    const reported = hosts
      .filter(({ node }) => !faulty.includes(node))
      .flatMap(({ nodes }) => nodes.get(epoch.plan.number)?.running?.engine.status.leader ?? [])
      .filter((it) => it !== 0)
    const votes = (node: NodeId): number => reported.filter((it) => it === node).length
    return reported.toSorted((a, b) => votes(b) - votes(a))[0]
  }

  protected crash(node: NodeId, downMs: number): void {
    const { hosts, epoch } = this.options
    epoch.world.record("epilogue crashes", node, downMs)
    for (const host of hosts) if (host.node === node) host.restart(downMs)
  }

  protected call(): void {
    this.pending++
    this.options.call(() => {
      if (--this.pending === 0) this.onAnswered?.()
    })
  }

  /** Makes a call. Returns true if it and all earlier calls are answered within the time. */
  protected *request(withinMs: number): Steps<boolean> {
    const { time } = this.options.epoch.world
    this.call()
    yield (resume) => {
      const end = (): void => {
        if (this.onAnswered !== end) return
        this.onAnswered = undefined
        time.after(0, resume)
      }
      this.onAnswered = end
      time.after(withinMs, end)
    }
    return this.pending === 0
  }

  /** Polls a condition. Returns false if it still does not hold after {@link STALLED_MS}. */
  protected *waitUntil(holds: () => boolean): Steps<boolean> {
    for (let waitedMs = 0; !holds(); waitedMs += POLL_MS) {
      if (waitedMs > STALLED_MS) return false
      yield* this.sleep(POLL_MS)
    }
    return true
  }

  protected *sleep(durationMs: number): Steps {
    yield (resume) => this.options.epoch.world.time.after(durationMs, resume)
  }
}

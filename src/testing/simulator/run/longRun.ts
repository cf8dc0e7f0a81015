/**
 * Drives every lane through several windows, which the few calls of an ordinary run never do. This
 * finds a watermark that does not move, and garbage collection that waits for a failed node. A
 * protocol without such lanes receives a fixed number of calls instead.
 *
 * As many nodes as the group tolerates are down throughout, and must then catch up.
 * Meanwhile the others restart now and then, from logs that they have compacted.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import { formatNodes } from "../network/endpoints.ts"
import { WINDOWS_MIN } from "./coverage.ts"
import { Epilogue, type EpilogueOptions, STALLED_MS, type Steps } from "./epilogue.ts"

/** The budget, in simulated events. */
const STEPS_MAX = 500_000
/** Without lanes, a run has no window to pass, and each call may be a whole consensus. */
const STEPS_WITHOUT_LANES_MAX = 40_000
/** A lane that this many calls leave unused does not grow with the workload. */
const IDLE_CALLS_MAX = 32
/** Without lanes, the calls during the outage and after it. Each series meets a few restarts. */
const CALLS_WITHOUT_LANES = 100
const RESTARTS_PER_WINDOW = 2

export interface LongRunOptions extends EpilogueOptions {
  /** False if a call may rightly wait for another client, as a request for a lock does. */
  readonly mustComplete: boolean
}

export class LongRun extends Epilogue<LongRunOptions> {
  /** By lane, the number of windows that the low watermark has passed while nodes were down. */
  windows: { readonly [lane: string]: number } = {}
  private origins = new Map<string, number>()
  private stepsMax = 0

  protected *check(): Steps {
    const { random, epoch, hosts, outages, faulty, tolerates } = this.options
    const tolerated = [...faulty]
    for (const node of random.shuffled(epoch.plan.system.members))
      if (!tolerated.includes(node) && tolerates([...tolerated, node])) tolerated.push(node)
    const down = outages.admit(tolerated)
    const budget = this.listLanes().length > 0 ? STEPS_MAX : STEPS_WITHOUT_LANES_MAX
    this.stepsMax = epoch.world.time.steps + budget
    this.origins = new Map(this.listSequences().map((lane) => [lane.key, lane.lowWatermark]))
    if (down.length > 0) this.note("longRun", `${formatNodes(down)} crashed for a long time`)
    for (const host of hosts) if (down.includes(host.node)) host.crash()
    const isLive = yield* this.load(WINDOWS_MIN, down)
    if (epoch.checkers.violation !== undefined) return
    const lanes = this.listLanes()
    this.windows = Object.fromEntries(
      lanes.map((it) => [it.name, Math.floor(this.countWindows(it))])
    )
    if (down.length > 0) this.note("longRun", `${formatNodes(down)} restarted`)
    for (const host of hosts) host.boot()
    if (isLive) yield* this.load(WINDOWS_MIN + 1 / 4, [])
  }

  /** Makes calls until the lanes have passed this many windows. Returns false if one stalls. */
  private *load(windows: number, down: ReadonlyArray<NodeId>): Steps<boolean> {
    const { random, epoch, outages } = this.options
    const running = epoch.plan.system.members.filter((node) => !down.includes(node))
    const idleCallsMax = this.listLanes().length > 0 ? IDLE_CALLS_MAX : CALLS_WITHOUT_LANES
    for (let [used, idleCalls] = [0, 0]; idleCalls < idleCallsMax; idleCalls++) {
      const lanes = this.listLanes().filter((it) => this.countWindows(it) < windows)
      const isOver = lanes.length === 0 && this.listLanes().length > 0
      if (isOver || epoch.world.time.steps > this.stepsMax) break
      const lastUsed = lanes.reduce((sum, lane) => sum + lane.lastUsed, 0)
      if (lastUsed !== used) [used, idleCalls] = [lastUsed, 0]
      const window = Math.max(IDLE_CALLS_MAX, ...lanes.map((it) => it.window))
      const node = random.pick(running)
      if (random.below(window) < RESTARTS_PER_WINDOW && outages.allows(node)) {
        this.note("longRun", `node ${node} crashed and restarted`)
        this.crash(node, 1)
      }
      if (!(yield* this.request(STALLED_MS))) return this.failStalled(down)
    }
    return true
  }

  private failStalled(down: ReadonlyArray<NodeId>): false {
    const { epoch, client, mustComplete } = this.options
    const { checkers } = epoch
    const { number } = checkers.calls.findLast((it) => it.client === client)!
    const outage = down.length === 0 ? "" : ` without ${formatNodes(down)}`
    const detail = `call ${number} never completed${outage}${checkers.formatStuck()}`
    if (mustComplete || checkers.stuck.size > 0)
      checkers.fail({ property: "liveness", call: number, detail })
    return false
  }

  /** Returns each lane at its furthest. The sequence of a quiet member rightly stays in place. */
  private listLanes() {
    const lanes = this.listSequences().sort((a, b) => this.countWindows(a) - this.countWindows(b))
    return [...new Map(lanes.map((lane) => [lane.name, lane])).values()]
  }

  /** Returns the running correct nodes' sequences whose instances finish, the furthest last. */
  private listSequences() {
    const { hosts, epoch, faulty } = this.options
    return hosts
      .filter(({ node }) => !faulty.includes(node))
      .flatMap(({ nodes }) => [
        ...(nodes.get(epoch.plan.number)?.running?.engine.state.lanes.values() ?? [])
      ])
      .filter(({ isStanding }) => !isStanding)
      .sort((a, b) => a.lowWatermark - b.lowWatermark)
  }

  private countWindows(lane: { key: string; lowWatermark: number; window: number }): number {
    return (lane.lowWatermark - (this.origins.get(lane.key) ?? 1)) / lane.window
  }
}

/**
 * Observes what a protocol does on the correct nodes. Triggered faults wait for the events that it
 * reports, and a passing check summarizes its counts. Both use only what every protocol declares:
 * handlers, directives, lanes, rounds and the `leader` function.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { type HandlerInfo, wrapHandlers } from "../../../server/engine/handlers/wrapHandlers.ts"
import type { CallId, Directive, Position } from "../../../server/engine/types/directive.ts"
import {
  describeRound,
  formatPhase,
  type MethodSpec,
  type ProtocolSpec
} from "../../../server/engine/types/protocol.ts"
import {
  decodeLane,
  isSession,
  type LaneKey,
  parseLaneKey
} from "../../../wire/messages/laneKey.ts"
import { getMethodId, type MethodId, type PhaseMessage } from "../../../wire/messages/message.ts"
import type { Coverage } from "../run/coverage.ts"

/** A step of one node that a fault can wait for. */
export interface ProtocolEvent {
  /** The kind of step, such as "sent commit" or {@link DECIDED}. */
  readonly name: string
  readonly node: NodeId
  /** The nodes that have taken this step in the same instance and round, ending with `node`. */
  readonly nodes: ReadonlyArray<NodeId>
  /** The recipients, if the step is a message to only some nodes. */
  readonly to: ReadonlyArray<NodeId> | undefined
  /** True if the node's previous step was the same, except for its round. */
  readonly isRetry: boolean
  /** Returns the words that complete "after node 2". */
  readonly describe: () => string
}

export const DECIDED = "decided"

interface HandlerContext {
  readonly index?: number
  readonly call?: Omit<CallId, "method"> | undefined
}

const RECENT_MAX = 12
const ORDINALS = ["first", "second", "third"]

/** Names a call or an index of a lane, as in "call 3" or "slots/7". */
export type InstanceFormatter = (lane: LaneKey, index: number) => string

/** Identifies a message among those of its sender, as in "commit of round 3 in slots/7". */
export const formatMessage = (
  phase: MethodSpec,
  message: Position,
  system: QuorumSystem,
  formatInstance: InstanceFormatter
): string => {
  const { round } = describeRound(phase.nested, message, system)
  const name = `${formatPhase(phase, message, system)}${round > 0 ? ` of round ${round}` : ""}`
  return `${name} in ${formatInstance(message.lane, message.index)}`
}

/** Names a handler by its path in the protocol's source, as in `commit.agreed.quorum`. */
export const formatHandler = (info: HandlerInfo): string => {
  if (info.kind !== "method") return info.kind === "timer" ? `timers.${info.name}` : info.name
  const { name, handler } = info.method
  if (typeof handler === "function") return name
  return `${name}.${info.rule.replace(/ (\d+)$/, "[$1]").replace(" ", ".")}`
}

export class ProtocolObserver {
  /** The latest delay of each timer, by node and name. */
  private readonly timers = new Map<string, number>()
  /** The names of the events other than {@link DECIDED} that the protocol can have. */
  private readonly names: ReadonlyArray<string>
  onEvent: ((event: ProtocolEvent) => void) | undefined
  /** Called when a handler returns a message, and again when that message leaves its node. */
  onStep: ((node: NodeId, name: string, isSent: boolean) => void) | undefined
  /** The shortest delay of each timer, by name. */
  private readonly baseTimers = new Map<string, number>()
  private readonly phases: ReadonlyMap<MethodId, MethodSpec>
  /** The nodes that have taken each step, by the step's name and position. */
  private readonly steps = new Map<string, Array<NodeId>>()
  /** The most recent steps, such as "sent commit", each counted once for the whole group. */
  private recent: ReadonlyArray<string> = []
  /** The steps that several nodes have taken at one position. */
  private readonly votes = new Set<string>()
  private hasDecided = false
  private readonly lastSteps = new Map<NodeId, string>()
  private readonly handlers = new Map<string, { runs: number }>()
  private readonly directives: { [name: string]: number } = {}
  private readonly highestRounds: { [lane: string]: number } = {}
  /** The latest result of the `leader` function, by epoch and node. */
  private readonly leaders = new Map<string, NodeId | undefined>()
  /** The successive leaders by epoch and node. Node 0 has those that claimed to lead. */
  private readonly successions = new Map<number, Map<NodeId, Array<NodeId>>>()
  private readonly hasLeader: boolean
  private readonly formatInstance: InstanceFormatter

  constructor(spec: ProtocolSpec, formatInstance: InstanceFormatter) {
    this.formatInstance = formatInstance
    this.phases = new Map(spec.methods.map((it) => [getMethodId(it.fullName), it]))
    this.names = spec.methods.flatMap(({ call, name, nested }) =>
      call === "phase" && !nested?.isLocal ? `sent ${name}` : []
    )
    this.hasLeader = spec.stateful?.leader !== undefined
  }

  /** The longest of the protocol's current timeouts, or 0 if it has set no timer. */
  get timeoutMs(): number {
    return Math.max(0, ...this.timers.values())
  }

  /** The longest of the protocol's timeouts before any backoff, or 0 if it has set no timer. */
  get baseTimeoutMs(): number {
    return Math.max(0, ...this.baseTimers.values())
  }

  /**
   * Selects a kind of step. Once a decision has shown which steps it needs, favors those.
   * @param favorsProposals whether to prefer the steps that only one node takes at a position
   */
  pickStep(choice: number, favorsProposals = false): string {
    const all = this.hasDecided && choice % 4 > 0 ? [...new Set(this.recent)] : this.names
    const proposals = favorsProposals ? all.filter((it) => !this.votes.has(it)) : []
    const names = proposals.length > 0 ? proposals : all
    return names[(choice >> 2) % names.length] ?? DECIDED
  }

  get hasPhases(): boolean {
    return this.names.length > 0
  }

  get coverage(): Omit<Coverage, "windows" | "compactedRestarts"> {
    return {
      handlers: Object.fromEntries([...this.handlers].map(([name, { runs }]) => [name, runs])),
      directives: this.directives,
      highestRounds: this.highestRounds,
      leaderChanges: this.hasLeader ? this.countLeaderChanges() : undefined
    }
  }

  /** @param role the name of the node's own protocol, whose handlers are counted separately */
  wrap(spec: ProtocolSpec, node: NodeId, role?: string): ProtocolSpec {
    return wrapHandlers(spec, (run, info) => {
      const name = role === undefined ? formatHandler(info) : `${role}/${formatHandler(info)}`
      const counter = this.handlers.get(name) ?? { runs: 0 }
      this.handlers.set(name, counter)
      return (context) => {
        counter.runs++
        const result = run(context)
        this.onResult(node, result, context)
        return result
      }
    })
  }

  /** Observes the result of a handler or its Effect. The engine rejects an invalid one later. */
  onResult(node: NodeId, result: unknown, context: HandlerContext = {}): void {
    if (Array.isArray(result)) for (const it of result) this.onResult(node, it, context)
    else if (typeof (result as Directive | undefined)?.kind === "string")
      this.onDirective(node, result as Directive, context)
  }

  private onDirective(node: NodeId, directive: Directive, context: HandlerContext): void {
    const name = directive.kind === "forward" ? `forward.${directive.method}` : directive.kind
    this.directives[name] = (this.directives[name] ?? 0) + 1
    if (directive.kind === "forward") this.onStep?.(node, `sent ${directive.method}`, false)
    if (directive.kind === "setTimer") {
      const { timer, ms } = directive
      this.timers.set(`${node} ${timer}`, ms)
      if (ms > 0) this.baseTimers.set(timer, Math.min(ms, this.baseTimers.get(timer) ?? ms))
    }
    if (directive.kind === "apply" && !directive.tentative) {
      const index = directive.index ?? context.index
      this.emit(DECIDED, `${index}`, node, (nth) => `was the ${nth} to decide index ${index}`)
    }
    if (directive.kind === "reply") {
      const call = directive.call ?? context.call
      const position = `${call?.session} ${call?.index}`
      const name = () =>
        call ? this.formatInstance(decodeLane(call.session), call.index) : "a call"
      this.emit(DECIDED, position, node, (nth) => `sent the ${nth} reply to ${name()}`)
    }
  }

  /** Observes a phase message, which may be a retransmission or a copy for another recipient. */
  onSent(node: NodeId, message: PhaseMessage, system: QuorumSystem): void {
    const { method, lane, index, round } = message
    const phase = this.phases.get(method)!
    const describe = (nth: string) =>
      `sent the ${nth} ${formatMessage(phase, message, system, this.formatInstance)}`
    const name = isSession(lane) ? "calls" : parseLaneKey(lane).name
    this.highestRounds[name] = Math.max(
      this.highestRounds[name] ?? 0,
      Math.floor(round / (phase.nested?.keys ?? 1))
    )
    this.emit(`sent ${phase.name}`, `${lane}/${index} ${round}`, node, describe, message.to)
  }

  /** Observes the result of the protocol's `leader` function, which is 0 during an election. */
  onLeader(node: NodeId, epoch: number, leader: NodeId | undefined): void {
    const key = `${epoch} ${node}`
    if (this.leaders.get(key) === leader) return
    this.leaders.set(key, leader)
    if (!leader) return
    const byNode = this.successions.get(epoch) ?? new Map<NodeId, Array<NodeId>>()
    this.successions.set(epoch, byNode)
    for (const witness of leader === node ? [node, 0] : [node]) {
      const earlier = byNode.get(witness) ?? []
      if (earlier.at(-1) !== leader) byNode.set(witness, [...earlier, leader])
    }
  }

  /**
   * Uses each epoch's longest succession, because each is incomplete: an isolated node misses
   * leaders, the followers of some protocols name none, and Byzantine nodes are not observed.
   */
  private countLeaderChanges(): number {
    let total = 0
    for (const byNode of this.successions.values())
      total += Math.max(...[...byNode.values()].map(({ length }) => length - 1))
    return total
  }

  private emit(
    name: string,
    position: string,
    node: NodeId,
    describe: (nth: string) => string,
    to?: ReadonlyArray<NodeId>
  ) {
    const key = `${name} ${position}`
    const nodes = this.steps.get(key) ?? []
    if (nodes.includes(node)) return
    this.steps.set(key, nodes)
    const count = nodes.push(node)
    if (count > 1) this.votes.add(name)
    const step = `${name} ${position.split(" ")[0]}`
    const isRetry = name !== DECIDED && this.lastSteps.get(node) === step
    this.lastSteps.set(node, step)
    if (name === DECIDED) this.hasDecided = true
    else if (count === 1 && !isRetry) this.recent = [...this.recent.slice(1 - RECENT_MAX), name]
    const nth = ORDINALS[count - 1] ?? `${count}th`
    this.onStep?.(node, name, true)
    this.onEvent?.({ name, node, nodes: [...nodes], to, isRetry, describe: () => describe(nth) })
  }
}

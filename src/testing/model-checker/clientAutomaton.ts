/**
 * Models a client as an automaton. A running program cannot be copied, so each new transition
 * reruns the program from the start and replays the replies that led to the source state.
 */

import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { NodeId } from "../../base/NodeId.ts"
import { Prng } from "../../base/prng.ts"
import { RankSet } from "../../base/rankSet.ts"
import { selectFailure } from "../../client/callOutcome.ts"
import type { CallPort, CallResult, CallSpec, TargetOutcome } from "../../client/callTypes.ts"
import type { Collector } from "../../quorum/Policy.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { Reply } from "../../wire/messages/message.ts"
import { Recorder } from "../History.ts"
import { formatCanonical } from "../linearizability/formatValue.ts"
import type { Outcome } from "../linearizability/operation.ts"
import type { Program } from "../simulator/client/clientProgram.ts"
import { makeProgramServices } from "../simulator/time/effectServices.ts"
import { Automaton, type EventTable, type HistoryEvent, type ProcessId } from "./automaton.ts"
import type { Identities } from "./identities.ts"

export interface ClientAutomatonOptions {
  readonly self: ProcessId
  readonly system: QuorumSystem
  readonly program: Program
  readonly events: EventTable
  readonly identities: Identities
}

/** An externally visible action of a client: a history event, or the event ID of a request. */
type ClientOutput = HistoryEvent | number

/** The time that client programs observe. Their clock never advances. */
const FROZEN_TIME_MS = 2_000

export class ClientAutomaton extends Automaton {
  private readonly options: ClientAutomatonOptions
  private readonly resumeEvent: number

  constructor(options: ClientAutomatonOptions) {
    super(options.events)
    this.options = options
    this.resumeEvent = options.events.intern({ kind: "timer", name: "resumes" })
    this.runPath([], -1, -1)
  }

  protected compute(from: number, event: number): number {
    return this.runPath([...this.getPath(from), event], from, event)
  }

  private runPath(path: ReadonlyArray<number>, parent: number, event: number): number {
    const { self } = this.options
    const running = new RunningClient(this.options)
    for (const eventId of path) {
      if (eventId === this.resumeEvent) running.resume()
      else running.handleEvent(eventId)
    }
    return this.internState(running.fingerprint(), () => {
      const { visible, defect } = running
      const violations = defect === undefined ? [] : [defect]
      return {
        parent,
        event,
        sent: visible.filter((it) => typeof it === "number"),
        history: visible.filter((it) => typeof it === "object"),
        timers: running.canResume ? [this.resumeEvent] : [],
        hasSuppressedTimer: false,
        clock: 0,
        observationId: this.internObservation(`${defect}`, {
          process: self,
          finals: [],
          decided: [],
          violations
        })
      }
    })
  }
}

/** One execution of a client's program. */
class RunningClient {
  /** The formatted cause, if the program died with a defect. */
  defect: string | undefined
  private readonly options: ClientAutomatonOptions
  private readonly outputs: Array<ClientOutput> = []
  private visibleCount = 0
  private readonly calls: Array<PendingCall> = []
  private readonly tasks: Array<() => void> = []
  private operations = 0

  constructor(options: ClientAutomatonOptions) {
    this.options = options
    const { effect, context } = options.program(this.makePort())
    const schedule = (delayMs: number, run: () => void): void => {
      if (delayMs > 0)
        throw new RangeError(
          "client programs cannot sleep in the model checker: use Simulation.check"
        )
      this.tasks.push(run)
    }
    const machine = makeProgramServices(new Prng(-options.self), () => FROZEN_TIME_MS, schedule)
    const services = Context.merge(context, machine)
    const recorded = Effect.provideService(effect, Recorder, this.begin)
    Effect.runForkWith(services)(recorded).addObserver((exit) => {
      if (Exit.isFailure(exit) && Cause.hasDies(exit.cause)) this.defect = Cause.pretty(exit.cause)
    })
    this.flush()
  }

  /**
   * The outputs that the rest of the group can see. The program runs ahead, but its next invocation
   * is withheld until a separate `resume` event, so that the search can delay the invocation. This
   * matters for linearizability: an operation that starts later must follow more operations, so
   * some violations appear only if a client pauses between its operations.
   */
  get visible(): ReadonlyArray<ClientOutput> {
    return this.outputs.slice(0, this.visibleCount)
  }

  /** Whether an invocation is being withheld. */
  get canResume(): boolean {
    return this.visibleCount < this.outputs.length
  }

  resume(): void {
    this.visibleCount = this.outputs.length
  }

  handleEvent(event: number): void {
    const received = this.options.events.all[event]!
    if (received.kind !== "reply") return
    this.calls[received.reply.index - 1]!.handleReply(received.from, received.reply)
    this.flush()
  }

  /** Returns a string that is equal only for clients that behave identically from now on. */
  fingerprint(): string {
    const outputKeys = this.outputs.map((it) =>
      typeof it === "number" ? it : formatCanonical(it.outcome)
    )
    return [
      this.visibleCount,
      ...outputKeys,
      ...this.calls.map(({ fingerprint }) => fingerprint),
      this.defect
    ].join("\n")
  }

  private flush(): void {
    for (let next = this.tasks.shift(); next !== undefined; next = this.tasks.shift()) next()
    const lastEnd = this.outputs.findLastIndex((it) => typeof it === "object" && it.outcome)
    while (
      this.canResume &&
      (this.visibleCount < lastEnd || !isInvocation(this.outputs[this.visibleCount]!))
    )
      this.visibleCount++
  }

  private readonly begin = (name: string, input: unknown) => {
    const invocation = { client: -this.options.self, operation: this.operations++, name, input }
    this.outputs.push(invocation)
    return (outcome: Outcome): void => void this.outputs.push({ ...invocation, outcome })
  }

  private makePort(): CallPort {
    const { system } = this.options
    return {
      system,
      nodes: () => system.members.map((node) => ({ node, isUp: true })),
      start: (spec) => {
        const call = new PendingCall(system, spec)
        const index = this.calls.push(call)
        for (const [node, body] of call.bodies) this.send(index, node, body, spec)
        return () => call.end()
      }
    }
  }

  private send(index: number, to: NodeId, body: Uint8Array, spec: CallSpec<any, any>): void {
    const { self, events, identities } = this.options
    const session = identities.getSession(self, spec.call)
    const header = { session, index, ackedBelow: 1, deadlineMs: 0 }
    const request = identities.signRequest(self, {
      kind: "request",
      ...header,
      method: spec.method,
      body
    })
    this.outputs.push(events.intern({ kind: "request", request, to }))
  }
}

const isInvocation = (output: ClientOutput): boolean =>
  typeof output === "object" && output.outcome === undefined

/** A call in flight, which passes its replies to the call's policy. */
class PendingCall {
  /** A summary of everything about the call that can affect the program's future behavior. */
  fingerprint = ""
  readonly bodies: ReadonlyMap<NodeId, Uint8Array>
  private readonly system: QuorumSystem
  private readonly spec: CallSpec<any, any>
  private readonly pending: RankSet
  /** The failures that nodes have reported. */
  private readonly failures: Array<TargetOutcome> = []
  private readonly collector: Collector<any, any>
  private hasEnded = false

  constructor(system: QuorumSystem, spec: CallSpec<any, any>) {
    if (spec.call === "unicast" || spec.call === "multicast")
      throw new RangeError(
        `the model checker does not support the one-way call ${spec.name}: use Simulation.check`
      )
    this.system = system
    this.spec = spec
    const bodies = spec.targets.map((node) => [node, spec.body(node)] as const)
    this.bodies = new Map(bodies.flatMap(([node, body]) => (body ? [[node, body]] : [])))
    this.pending = RankSet.of(system.size, [...this.bodies.keys()].map(system.rank))
    this.collector = spec.policy.start(system, this.pending.clone())
  }

  handleReply(from: NodeId, { code, detail, status, body }: Reply): void {
    const { spec, collector, pending, failures } = this
    if (this.hasEnded || !pending.remove(this.system.rank(from))) return
    if (code === undefined) {
      const reply = spec.decode(body)
      this.fingerprint += `${from} ${formatCanonical(reply)} `
      spec.onReply?.(from, reply, status)
      const found = collector.add(from, reply)
      if (found !== undefined) return this.done({ ok: true, value: found.result })
    } else {
      const failure = { code, ...(detail && { detail }), ...(status && { status }) }
      this.fingerprint += `${from} ${formatCanonical(failure)} `
      failures.push({ node: from, outcome: "failed", ran: "maybe", ...failure })
      spec.onNodeFailure?.(from, failure)
    }
    if (collector.canSucceed(pending)) return
    const isMultiparty = spec.call === "multiparty"
    const failure = selectFailure(code ?? "unavailable", failures, this.system, isMultiparty)
    const { needed } = collector
    this.done({ ok: false, ...failure, needed, received: collector.received(), outcomes: [] })
  }

  end(): void {
    this.hasEnded = true
  }

  private done(result: CallResult<unknown>): void {
    this.hasEnded = true
    // From now on only the result matters, so states that differ only in their replies can merge.
    this.fingerprint = formatCanonical(
      result.ok ? result.value : [result.code, result.detail, result.status]
    )
    this.spec.done(result)
  }
}

/**
 * A client as an automaton. Its program cannot be copied, so each new state runs it again from the
 * start, with the replies that led there.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { NodeId } from "../../base/NodeId.ts"
import { NodeSet } from "../../base/nodeSet.ts"
import { Prng } from "../../base/prng.ts"
import type { CallPort, CallResult, CallSpec } from "../../client/callTypes.ts"
import type { Count } from "../../quorum/Policy.ts"
import type { System } from "../../quorum/QuorumSystem.ts"
import type { Reply } from "../../wire/messages/message.ts"
import { Recorder } from "../History.ts"
import { plainText } from "../linearizability/formatValue.ts"
import type { Outcome } from "../linearizability/operation.ts"
import type { Program } from "../simulator/client/clientProgram.ts"
import { programMachine } from "../simulator/time/effectServices.ts"
import { Automaton, type End, type Events, type Moment } from "./automaton.ts"
import type { Identities } from "./identities.ts"

export interface NumberedClientOptions {
  readonly self: End
  readonly system: System
  readonly program: Program
  readonly events: Events
  readonly identities: Identities
}

/** Others can see this of a client. A number is the event of a request. */
type Shown = Moment | number

/** The clock stands still. */
const AT_MS = 2_000

export class NumberedClient extends Automaton {
  private readonly options: NumberedClientOptions
  private readonly goesOn: number

  constructor(options: NumberedClientOptions) {
    super(options.events)
    this.options = options
    this.goesOn = options.events.number({ kind: "timer", name: "goes on" })
    this.number([], -1, -1)
  }

  protected compute(from: number, event: number): number {
    return this.number([...this.path(from), event], from, event)
  }

  private number(path: ReadonlyArray<number>, parent: number, event: number): number {
    const { self } = this.options
    const running = new RunningClient(this.options)
    for (const each of path) {
      if (each === this.goesOn) running.goOn()
      else running.take(each)
    }
    return this.add(running.facts(), () => {
      const { shown, defect } = running
      const wrong = defect === undefined ? [] : [defect]
      return {
        parent,
        event,
        sent: shown.filter((it) => typeof it === "number"),
        moments: shown.filter((it) => typeof it === "object"),
        timers: running.waits ? [this.goesOn] : [],
        hasIdleTimer: false,
        clock: 0,
        seen: this.see(`${defect}`, { end: self, finals: [], decided: [], wrong })
      }
    })
  }
}

/** One run of the program. */
class RunningClient {
  /** A defect of the program. */
  defect: string | undefined
  private readonly options: NumberedClientOptions
  private readonly all: Array<Shown> = []
  private count = 0
  private readonly calls: Array<OpenCall> = []
  private readonly due: Array<() => void> = []
  private operations = 0

  constructor(options: NumberedClientOptions) {
    this.options = options
    const { effect, context } = options.program(this.port())
    const later = (run: () => void, delayMs = 0): (() => void) => {
      if (delayMs > 0)
        throw new RangeError("a client sleeps, and this search has no time: use Simulation.check")
      let isCancelled = false
      this.due.push(() => void (isCancelled || run()))
      return () => {
        isCancelled = true
      }
    }
    const machine = programMachine(new Prng(-options.self), () => AT_MS, later)
    const services = Context.merge(context, machine)
    const recorded = Effect.provideService(effect, Recorder, this.begin)
    Effect.runForkWith(services)(recorded).addObserver((exit) => {
      if (Exit.isFailure(exit) && Cause.hasDies(exit.cause)) this.defect = Cause.pretty(exit.cause)
    })
    this.flush()
  }

  /** Others have seen this. An operation begins late, because then most others come before it. */
  get shown(): ReadonlyArray<Shown> {
    return this.all.slice(0, this.count)
  }

  /** The next operation can begin. */
  get waits(): boolean {
    return this.count < this.all.length
  }

  goOn(): void {
    this.count = this.all.length
  }

  take(event: number): void {
    const it = this.options.events.all[event]!
    if (it.kind !== "reply") return
    this.calls[it.reply.index - 1]!.take(it.from, it.reply)
    this.flush()
  }

  /** Equal texts: the client goes on alike. */
  facts(): string {
    const shown = this.all.map((it) => (typeof it === "number" ? it : plainText(it.outcome)))
    return [this.count, ...shown, ...this.calls.map(({ text }) => text), this.defect].join("\n")
  }

  private flush(): void {
    for (let next = this.due.shift(); next !== undefined; next = this.due.shift()) next()
    const lastEnd = this.all.findLastIndex((it) => typeof it === "object" && it.outcome)
    while (this.waits && (this.count < lastEnd || !begins(this.all[this.count]!))) this.count++
  }

  private readonly begin = (name: string, input: unknown) => {
    const moment = { client: -this.options.self, operation: this.operations++, name, input }
    this.all.push(moment)
    return (outcome: Outcome): void => void this.all.push({ ...moment, outcome })
  }

  private port(): CallPort {
    const { system } = this.options
    return {
      system,
      nodes: () => system.members.map((node) => ({ node, isUp: true })),
      start: (spec) => {
        const call = new OpenCall(system, spec)
        const index = this.calls.push(call)
        for (const [node, body] of call.bodies) this.send(index, node, body, spec)
        return () => call.end()
      }
    }
  }

  private send(index: number, to: NodeId, body: Uint8Array, spec: CallSpec<any, any>): void {
    const { self, events, identities } = this.options
    const session = identities.session(self, spec.call)
    const at = { session, index, ackedBelow: 1, deadlineMs: 0 }
    const request = identities.prove(self, { kind: "request", ...at, method: spec.method, body })
    this.all.push(events.number({ kind: "request", request, to }))
  }
}

const begins = (it: Shown): boolean => typeof it === "object" && it.outcome === undefined

/** Gives the replies to the policy of the call. */
class OpenCall {
  /** Equal texts: the call and its program go on alike. */
  text = ""
  readonly bodies: ReadonlyMap<NodeId, Uint8Array>
  private readonly system: System
  private readonly spec: CallSpec<any, any>
  private readonly pending: NodeSet
  private readonly count: Count<any, any>
  private isOver = false

  constructor(system: System, spec: CallSpec<any, any>) {
    if (spec.call === "unicast" || spec.call === "multicast")
      throw new RangeError(`${spec.name} has no answer: this search has only calls with answers`)
    this.system = system
    this.spec = spec
    const bodies = spec.targets.map((node) => [node, spec.body(node)] as const)
    this.bodies = new Map(bodies.flatMap(([node, body]) => (body ? [[node, body]] : [])))
    this.pending = NodeSet.of(system.size, [...this.bodies.keys()].map(system.rank))
    this.count = spec.policy.start(system, this.pending.clone())
  }

  take(from: NodeId, { code, body }: Reply): void {
    const { spec, count, pending } = this
    if (this.isOver || !pending.remove(this.system.rank(from))) return
    const reply = code ?? spec.decode(body)
    this.text += `${from} ${plainText(reply)} `
    if (code === undefined) spec.each?.(from, reply)
    const found = code === undefined ? count.on(from, reply) : undefined
    if (found !== undefined) return this.done({ ok: true, answer: found.answer })
    if (count.possible(pending)) return
    const got = count.got()
    this.done({ ok: false, code: code ?? "unavailable", needed: count.needed, got, outcomes: [] })
  }

  end(): void {
    this.isOver = true
  }

  private done(result: CallResult<unknown>): void {
    this.isOver = true
    // Replies no longer count, only what the program has got.
    this.text = plainText(result.ok ? result.answer : result.code)
    this.spec.done(result)
  }
}

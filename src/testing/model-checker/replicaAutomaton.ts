/**
 * Models a node as an automaton whose transitions are computed by the production engine.
 *
 * Each automaton has a single running engine. To compute a transition, the automaton:
 * 1. Restores the engine to the source state from a memento (a saved copy of its objects). A state
 *    without a memento is rebuilt by replaying events from the nearest ancestor that has one.
 * 2. Runs one turn, in which the engine handles the event and then does its end-of-batch work.
 * 3. Identifies the resulting state by the engine's fingerprint, a canonical encoding of its state.
 *
 * The disk is not modeled: WAL records count as durable as soon as the engine emits them. The
 * shares of a threshold signature are combined within the transition that completes their quorum.
 * A handler's Effect runs at once, and the arrival of its result is an event of its own.
 */

import * as Context from "effect/Context"
import * as Layer from "effect/Layer"
import { bytesEqual, toHex } from "../../base/bytes.ts"
import { LIMITS, type Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { Engine } from "../../server/engine/engine.ts"
import { computeFingerprint } from "../../server/engine/fingerprint.ts"
import type { Sign } from "../../server/engine/handlers/method.ts"
import type { Input } from "../../server/engine/types/input.ts"
import type { Output, ReportKind } from "../../server/engine/types/output.ts"
import type { EffectOutcome, ProtocolSpec } from "../../server/engine/types/protocol.ts"
import type { DecidedEntry, FinalEntry, WalRecord } from "../../server/engine/types/walRecord.ts"
import { encodeState } from "../../state/stateCodec.ts"
import { getMethodId, isAbandonment, type PhaseMessage } from "../../wire/messages/message.ts"
import type { ProofVerifier } from "../../wire/messages/signedMessage.ts"
import { findHandler, isEffect, runAlone } from "../simulator/replica/runEffect.ts"
import type { Stubs } from "../stubs.ts"
import { Automaton, type Event, type EventTable } from "./automaton.ts"
import type { Identities } from "./identities.ts"
import { type Memento, MementoStore } from "./memento.ts"

interface RunningEffect {
  /** The ID of the event in which the engine receives the result. */
  readonly event: number
  readonly token: number
  /** Identifies the event and the result. */
  readonly key: string
  /** A function, so that mementos do not traverse the result. */
  readonly getResult: () => EffectOutcome
}

interface RunningReplica {
  engine: Engine
  effects: ReadonlyArray<RunningEffect>
  /** The time of the last input that was replayed from a simulation run, or 0. */
  replayedMs: number
  readonly log: Array<WalRecord>
  readonly sent: Set<number>
  /** The number of timers that have fired regardless of their deadlines. */
  fired: number
  /** The number of steps by which the clock has advanced. */
  clock: number
  readonly finals: Map<string, FinalEntry>
  readonly decided: Map<string, DecidedEntry>
  readonly violations: Set<string>
}

/** Each node's clock advances `steps` times, by `stepMs` each time. */
export interface ClockOptions {
  /** The initial time of all clocks. Defaults to shortly after the sessions were opened. */
  readonly beginMs?: number
  readonly stepMs: number
  readonly steps: number
}

export interface ReplicaAutomatonOptions {
  readonly self: NodeId
  readonly system: QuorumSystem
  readonly spec: ProtocolSpec
  /** Defaults to the production limits, with smaller state transfer chunks. */
  readonly limits?: Limits | undefined
  readonly services?: Context.Context<never> | undefined
  readonly stubs?: Stubs | undefined
  readonly events: EventTable
  /** The total number of times that the node's timers may fire regardless of their deadlines. */
  readonly timers: number
  readonly clock: ClockOptions
  readonly isCorrect: (node: NodeId) => boolean
  readonly identities: Identities
}

/** Converts bytes to a compact map key. Different bytes produce different strings. */
const latin1 = new TextDecoder("latin1")
const PROTOCOL_BUGS = new Set<ReportKind>(["handler_threw", "other_value"])
const NEVER_COMPLETES = {
  failure: "it waits for a promise or retries forever; the model checker needs synchronous `stubs`"
}
const throwRandom = (): never => {
  throw new RangeError("the model checker cannot enumerate random values: use Simulation.check")
}
const CLOCK_START_MS = 2_000
/** Every engine allocates a buffer for one snapshot chunk, so small chunks save memory. */
const SMALL_LIMITS = { ...LIMITS, fetchChunkBytes: 1_024 }
/** The maximum number of mementos per node. Each takes roughly 10 KB. */
const MEMENTOS_MAX = 16_384

export class ReplicaAutomaton extends Automaton {
  private readonly options: ReplicaAutomatonOptions
  private readonly sign: Sign | undefined
  private readonly verifier: ProofVerifier | undefined
  private readonly running: RunningReplica
  /** The ID of the state that `running` is in. */
  private current = 0
  /** Mementos by state ID. States beyond `MEMENTOS_MAX` are restored by replaying events. */
  private readonly mementos = new Map<number, Memento>()
  /** Each state's successor after an ignored message, which is the same for all such messages. */
  private readonly afterIgnored = new Map<number, number>()
  /** Objects that the engines of this node never change. */
  private readonly fixed: Set<object>
  private readonly objects: MementoStore
  /** The messages whose shares the engine has asked to combine. Empty between transitions. */
  private readonly combining: Array<PhaseMessage> = []

  constructor(options: ReplicaAutomatonOptions) {
    super(options.events)
    this.options = options
    this.sign = options.identities.getSigner(options.self)
    const { limits = SMALL_LIMITS, spec, self, system } = options
    this.verifier = options.identities.getVerifier(spec, self, system)
    this.fixed = new Set([spec, system.merged() ?? system, limits])
    this.running = this.start()
    this.objects = new MementoStore(this.running, this.fixed)
    this.moveTo(this.internRunning(this.running, -1, -1))
  }

  protected compute(from: number, event: number): number {
    const { state, dueMs = Number.POSITIVE_INFINITY } = this.restoreEngine(from)
    if (!this.isIgnored(event)) return this.run(from, event)
    const known = this.afterIgnored.get(from)
    if (known !== undefined) return known
    // An ignored message still ends a turn, which may run hooks or fire timers that are due.
    const isIdle = state.activeProtocols.size === 0 && dueMs > this.getTimeMs(this.running)
    const to = isIdle ? from : this.run(from, event)
    this.afterIgnored.set(from, to)
    return to
  }

  private run(from: number, event: number): number {
    this.handleEvent(this.running, event)
    return this.moveTo(this.internRunning(this.running, from, event))
  }

  /**
   * Returns true if the engine would drop a message, because it already holds the message or has
   * finished the protocol instance to which the message belongs. Checking whether the message was
   * delivered before would not be enough: the node may have dropped it for lack of capacity, or may
   * have lost it in a restart.
   */
  isIgnored(eventId: number): boolean {
    const { events, identities, isCorrect } = this.options
    const { state } = this.running.engine
    const event = events.all[eventId]!
    // A recorded event always replays its inputs, which may include more than the message.
    if (events.inputs.has(eventId)) return false
    if (event.kind === "request") {
      const { session, index } = event.request
      const known = state.sessions.get(session)
      // A client program must receive a reply to every request, including a duplicate.
      if (identities.getOwner(session, index) < 0) return false
      return known?.isFinished(index) === true || known?.call(index)?.isRejected === false
    }
    if (event.kind !== "phase") return false
    const { lane, index, method, round, body } = event.message
    if (state.isFinished(lane, index)) return true
    const instance = state.lane(lane)?.open.get(index)
    const phase = state.handlers.byId.get(method)!
    const rank = state.system.rank(event.from)
    if (instance?.isStaleRound(phase, round, rank) === true) return true
    const vote = instance?.getTally(phase.number, round)?.getVote(rank)
    if (vote === undefined) return false
    // A conflicting value is never counted. It matters only if it reveals that a correct author
    // has equivocated, or if other messages can reference it.
    return bytesEqual(vote.body, body) || !(isCorrect(event.from) || phase.isReferable)
  }

  /** Restores the engine to a state. The engine is shared, so the next call invalidates it. */
  restoreEngine(state: number): Engine {
    const { running, mementos } = this
    if (this.current === state) return running.engine
    const memento = mementos.get(state)
    if (memento !== undefined) this.objects.restore(memento)
    else {
      const { parent, event } = this.states[state]!
      this.restoreEngine(parent)
      this.handleEvent(running, event)
    }
    this.current = state
    return running.engine
  }

  private moveTo(state: number): number {
    const { objects, mementos } = this
    if (!mementos.has(state) && mementos.size < MEMENTOS_MAX) mementos.set(state, objects.capture())
    return (this.current = state)
  }

  private start(): RunningReplica {
    const engine = this.makeEngine()
    const [sent, violations] = [new Set<number>(), new Set<string>()]
    const running = {
      engine,
      effects: [],
      replayedMs: 0,
      log: [],
      sent,
      fired: 0,
      clock: 0,
      finals: new Map(),
      decided: new Map(),
      violations
    }
    this.step(running, { kind: "started", atMs: this.getTimeMs(running), expiryWatermarkMs: 0 })
    return running
  }

  private makeEngine(): Engine {
    const { self, system, spec, limits = SMALL_LIMITS } = this.options
    const engine = new Engine({
      ...(this.sign && { sign: this.sign, verifier: this.verifier! }),
      self,
      system: system.merged() ?? system,
      protocols: [spec],
      limits,
      isEffect,
      parksEffects: false,
      secret: throwRandom
    })
    for (const protocol of engine.state.handlers.protocols.values()) {
      const { methods, hooks, timers, waits, state, durable } = protocol
      for (const method of [methods, hooks, timers].flatMap((all) => [...all.values()]))
        this.fixed.add(method)
      // These proxies record which state fields a handler reads. They hold no data, and a memento
      // that traversed them would record reads that no handler has made.
      for (const view of [waits.view, waits.writable])
        if (view !== state && view !== durable) this.fixed.add(view as object)
    }
    return engine
  }

  private handleEvent(running: RunningReplica, eventId: number): void {
    const { all, inputs } = this.options.events
    const event = all[eventId]!
    const recorded = inputs.get(eventId)
    if (recorded !== undefined) return this.replayInputs(running, event, recorded)
    if (event.kind === "clock") running.clock++
    const atMs = this.getTimeMs(running)
    switch (event.kind) {
      case "phase":
        return this.step(running, { ...event, kind: "message", atMs })
      case "request":
        return this.step(running, { ...event, atMs, route: 1 })
      case "timer":
        running.fired++
        return this.step(running, { ...event, atMs })
      case "effect": {
        const effect = takeEffect(running, eventId)
        if (effect === undefined) return
        const { token, getResult } = effect
        return this.step(running, { kind: "effectResult", atMs, token, result: getResult() })
      }
      case "clock":
        // The engine fires due timers at the end of a turn.
        return this.endTurn(running)
      case "restart":
        running.engine = this.makeEngine()
        running.effects = []
        this.objects.reset()
        for (const record of running.log) running.engine.step({ kind: "replay", record })
        return this.step(running, { kind: "started", atMs, expiryWatermarkMs: 0 })
    }
  }

  private getTimeMs({ clock, replayedMs }: Pick<RunningReplica, "clock" | "replayedMs">): number {
    const { beginMs = CLOCK_START_MS, stepMs } = this.options.clock
    return Math.max(replayedMs, beginMs + clock * stepMs)
  }

  /** Feeds the engine the inputs that it received in a simulation run. */
  private replayInputs(running: RunningReplica, event: Event, inputs: ReadonlyArray<Input>): void {
    if (event.kind === "restart") {
      running.engine = this.makeEngine()
      running.effects = []
      // The crash may have lost unsynced records, so rebuild the log from the replay inputs.
      running.log.length = 0
    }
    for (const [i, input] of inputs.entries()) {
      if (input.kind === "replay") running.log.push(input.record)
      else running.replayedMs = input.atMs
      if (input.kind === "effectResult") {
        // Shrinking may have removed earlier Effects, and so changed the tokens.
        const effect = i === 0 ? takeEffect(running, this.options.events.intern(event)) : undefined
        if (effect)
          this.recordOutputs(running, running.engine.step({ ...input, token: effect.token }))
        continue
      }
      const { dueMs = Number.POSITIVE_INFINITY } = running.engine
      const firesTimers = input.kind === "turnEnd" || input.kind === "tick"
      // The engine fires every timer that is due at the input's time. Shrinking may have removed
      // the step in which a timer fired, so backdate the input to keep that timer from firing here.
      const isEarly = firesTimers && !(i === 0 && event.kind === "timer") && dueMs <= input.atMs
      this.recordOutputs(
        running,
        running.engine.step(isEarly ? { ...input, atMs: dueMs - 1 } : input)
      )
    }
    // The recording contains the `combined` inputs.
    this.combining.length = 0
    this.recordFinals(running)
  }

  /** Processes one input as a complete turn. */
  private step(running: RunningReplica, input: Input): void {
    this.recordOutputs(running, running.engine.step(input))
    this.endTurn(running)
  }

  private endTurn(running: RunningReplica): void {
    const { engine } = running
    const atMs = this.getTimeMs(running)
    do {
      for (const message of this.combining.splice(0)) {
        const signature = this.options.identities.signAsGroup(message)
        this.recordOutputs(running, engine.step({ kind: "combined", atMs, message, signature }))
      }
      this.recordOutputs(running, engine.step({ kind: "turnEnd", atMs }))
    } while (this.combining.length > 0)
    while (engine.readsDue) this.recordOutputs(running, engine.step({ kind: "retryReads", atMs }))
    this.recordFinals(running)
  }

  private recordFinals({ engine, finals }: RunningReplica): void {
    const { identities } = this.options
    // Read the replies from the reply cache. The WAL omits a state machine's replies, because a
    // restarted node recomputes them from the decisions.
    for (const { key: session, replies } of engine.state.sessions.table.values())
      for (const index of replies.keys()) {
        const owner = identities.getOwner(session, index)
        if (owner > 0 || identities.isMultiparty(owner, session))
          finals.set(`${session}/${index}`, {
            ...replies.get(index)!,
            kind: "final",
            session,
            index
          })
      }
  }

  private recordOutputs(running: RunningReplica, outputs: ReadonlyArray<Output>): void {
    const { events, self, isCorrect, identities } = this.options
    const { log, sent, decided, violations } = running
    for (const output of outputs) {
      if (output.kind === "halt") violations.add(`halted: ${output.reason}`)
      if (output.kind === "report" && PROTOCOL_BUGS.has(output.type)) violations.add(output.detail)
      // Outside a replay, stubs are stateless, so every retry would fail as well.
      if (output.kind === "report" && output.type === "effect_failed" && running.replayedMs === 0)
        violations.add(output.detail)
      if (output.kind === "fault" && isCorrect(output.of))
        violations.add(`reported correct node ${output.of} as faulty: ${output.fault}`)
      if (output.kind === "reply" && output.reply.tentative === undefined) {
        const { reply } = output
        const to = identities.getOwner(reply.session, reply.index)
        if (to < 0) sent.add(events.intern({ kind: "reply", from: self, to, reply }))
      }
      if (output.kind === "combine") this.combining.push(output.votes[0]!.message)
      if (output.kind === "run") this.startEffect(running, output.token, output.effect)
      if (output.kind !== "store") continue
      log.push(output.record)
      for (const entry of output.record.entries) {
        if (entry.kind === "phase" && !isAbandonment(entry)) sent.add(this.internPhase(entry))
        if (entry.kind === "decided") decided.set(`${entry.lane}/${entry.index}`, entry)
      }
    }
  }

  private startEffect(running: RunningReplica, token: number, effect: unknown): void {
    const { self, events, services = Context.empty(), stubs } = this.options
    const layer = stubs?.(self).layer ?? Layer.empty
    const steps = runAlone(effect, services, layer, { below: throwRandom })
    // The search is synchronous, so it cannot let a promise settle.
    const first = steps.next()
    steps.return("async")
    const outcome = first.done === true ? first.value : "async"
    const result = outcome === "async" ? NEVER_COMPLETES : outcome
    const { name, call } = findHandler(running.engine.state, token)
    const event = events.intern({ kind: "effect", name, call })
    const key = JSON.stringify([event, result], (field, value) =>
      field === "cause" ? true : typeof value === "bigint" ? `${value}` : value
    )
    running.effects = [...running.effects, { event, token, key, getResult: () => result }]
  }

  /** Returns the event ID under which peers receive a phase message from this node. */
  private internPhase(entry: PhaseMessage): number {
    const { events, self, spec } = this.options
    // Sequence numbers serve only retransmission, which is not modeled, so a constant suffices.
    const message = { ...entry, sequence: 1 }
    const { length } = events.all
    const eventId = events.intern({ kind: "phase", from: self, message })
    if (events.all.length === length) return eventId
    const method = spec.methods.find(({ fullName }) => getMethodId(fullName) === entry.method)
    if (method?.signed === true) message.signature = this.sign!(message)
    return eventId
  }

  private internRunning(running: RunningReplica, parent: number, event: number): number {
    const { events, timers, clock } = this.options
    const { engine, fired, effects } = running
    const endMs = this.getTimeMs({ ...running, clock: clock.steps })
    const deadlines = engine.state.timers.all
    const fingerprint = encodeState(computeFingerprint(engine.state))
    // Deadlines after the last clock step are never reached, so they are all equivalent.
    const due = [...deadlines.values()].map((dueMs) => Math.min(dueMs, endMs + 1))
    const sent = [...running.sent].sort((a, b) => a - b)
    const observationId = this.observe(running)
    const times = `${fired} ${running.clock} ${due} ${effects.map(({ key }) => key).sort()}`
    return this.internState(
      `${sent} ${times} ${observationId} ${latin1.decode(fingerprint)}`,
      () => {
        const mayFire = fired < timers
        const armed = mayFire ? [...deadlines.keys()] : []
        return {
          parent,
          event,
          sent,
          timers: [
            ...armed.map((name) => events.intern({ kind: "timer", name })),
            ...effects.map((it) => it.event)
          ],
          hasSuppressedTimer: !mayFire && clock.steps === 0 && deadlines.size > 0,
          clock: running.clock,
          observationId,
          history: []
        }
      }
    )
  }

  private observe({ finals, decided, violations }: RunningReplica): number {
    const observation = {
      process: this.options.self,
      finals: sortedValues(finals),
      decided: sortedValues(decided),
      violations: [...violations].sort()
    }
    const replies = observation.finals.map(({ session, index, code, body }) => {
      return `${session}/${index} ${code} ${toHex(body)}`
    })
    return this.internObservation(
      [...replies, ...observation.decided.map(formatDecided), ...observation.violations].join("\n"),
      observation
    )
  }
}

const takeEffect = (running: RunningReplica, event: number): RunningEffect | undefined => {
  const effect = running.effects.find((it) => it.event === event)
  running.effects = running.effects.filter((it) => it !== effect)
  return effect
}

const sortedValues = <T>(map: ReadonlyMap<string, T>): ReadonlyArray<T> =>
  [...map].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, value]) => value)

export const formatDecided = ({ lane, index, items }: DecidedEntry): string => {
  const commands = items.map(
    ({ command, call }) => `${toHex(command)} ${call?.session}/${call?.index}`
  )
  return `${lane}/${index}: ${commands}`
}

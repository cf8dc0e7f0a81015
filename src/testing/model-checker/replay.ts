/**
 * Replays a simulation run in the interactive stepper. The run is repeated with instrumented
 * engines, and their recorded inputs become events of a model checker state space, so that the user
 * can branch off at any step.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Scope } from "effect/Scope"
import type { NodeId } from "../../base/NodeId.ts"
import type { Protocol } from "../../protocol/protocol.ts"
import type { MethodsOf } from "../../runtime/Service.ts"
import type { Engine } from "../../server/engine/engine.ts"
import type { Input } from "../../server/engine/types/input.ts"
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import { RELEASED } from "../../server/engine/types/protocol.ts"
import { getMethodId, isAbandonment } from "../../wire/messages/message.ts"
import { toCallKey } from "../invariants/callKey.ts"
import { HOLDS, listFailures, type Property } from "../linearizability/properties.ts"
import { findCall } from "../report/report.ts"
import type { NamedProtocols, Options, RequirementsOf } from "../simulationOptions.ts"
import { toSimulateOptions } from "../simulationSetup.ts"
import { START_MS } from "../simulator/network/world.ts"
import { findHandler } from "../simulator/replica/runEffect.ts"
import { type CheckedRun, checkSteps } from "../simulator/run/checkRun.ts"
import { drawSizes } from "../simulator/run/randomGroup.ts"
import type { Run } from "../simulator/run/run.ts"
import { shrink } from "../simulator/run/shrink.ts"
import type { SimulateOptions, SimulationRun } from "../simulator/run/simulateOptions.ts"
import { runSteps } from "../simulator/time/userCode.ts"
import type { Event } from "./automaton.ts"
import { Explorer, listColumns, type RecordedStep } from "./exploration.ts"
import { FIND_PATH, renderExplorerPage } from "./explorerPage.ts"
import { TraceFormatter } from "./format.ts"
import { bindProperties, type Call, type GroupState, makeAgreementProperty } from "./groupView.ts"
import { Identities } from "./identities.ts"
import type { Choice } from "./search.ts"
import { type PageResponse, serve } from "./serve.ts"
import { StateSpace } from "./stateSpace.ts"

/** Each step keeps a copy of its node's state, so a long run would take minutes to load. */
const STEPS_MAX = 2_000

/**
 * Opens a failed run of `Simulation.check` in the interactive stepper. The page shows the steps
 * that lead to the violation and omits unrelated steps. At any step you can choose a different
 * event; from then on, clocks stop and clients make only the calls of the original run. The server
 * stops when the scope closes.
 *
 * If the run changes the membership, only the steps of the initial membership are shown. The steps
 * also end when a node is upgraded or rolled back. No steps are omitted if the property reads
 * client operations, or if it fails only at the end of the run, for example because a reply never
 * arrives.
 *
 * @param protocol the implementation that failed
 * @param options the options of `Simulation.check` with the failing `seed`, and the `port` to
 * listen on at 127.0.0.1, which defaults to a free port
 * @param property the property that was passed to `Simulation.check`
 * @returns an Effect that succeeds with the URL of the last step
 */
export const replay = <
  Self,
  R,
  RC = never,
  Provided = never,
  State = unknown,
  Named extends NamedProtocols = never
>(
  protocol: Protocol<Self, R>,
  options: Options<Self, RC, Provided, State, Named> & {
    readonly seed: number
    readonly port?: number
  },
  property: Property<Run<MethodsOf<Self>, State>> = () => HOLDS
): Effect.Effect<
  string,
  never,
  Exclude<R | RequirementsOf<Named>, Self | Provided> | Exclude<RC, Self> | Scope
> =>
  Effect.gen(function* () {
    const context = yield* Effect.context<Exclude<RC, Self>>()
    const baseOptions = toSimulateOptions(protocol, options, context as Context.Context<never>)
    const seeded = { ...baseOptions, seed: options.seed }
    const shrunk = yield* runSteps(shrink(seeded, property as never))
    const smallest = { ...seeded, drop: shrunk?.drop ?? new Set() }
    const recorded: Array<RecordedStep> = []
    const specs = new Map<NodeId, ProtocolSpec>()
    const decorate = recordSteps(recorded, specs, baseOptions.spec)
    const checked = yield* runSteps(checkSteps({ ...smallest, decorate }, property as never))
    const { run, reason } = checked
    const { exploration, spec } = makeExplorer(
      checked,
      smallest,
      recorded,
      specs,
      toStateProperty(run, property)
    )
    // Skip a restart if the node crashed again before it had finished starting.
    const isReplayable = ({ event, inputs }: RecordedStep): boolean =>
      event.kind !== "restart" || inputs.some(({ kind }) => kind === "started")
    const steps = recorded.filter(isReplayable)
    const last = exploration.follow(steps.slice(0, STEPS_MAX))
    const verdict =
      reason === undefined ? "This run passes all checks." : `The run failed: ${reason}`
    const note = steps.length > STEPS_MAX ? `${verdict}\nThese are only its first steps.` : verdict
    const pageAt = (path: string): PageResponse => ({
      page: renderExplorerPage(spec, exploration.view(path), ...(path === last ? [note] : []))
    })
    const url = yield* serve(options.port ?? 0, (path) =>
      Effect.sync(() => (path === FIND_PATH ? { address: last } : pageAt(path)))
    )
    return `${url}${last}`
  })

/**
 * Converts a property of a finished run into a property of any intermediate state. The liveness
 * checks always pass, because the replies that they require may still be to come.
 */
const toStateProperty =
  <M, State>(
    { seed, byzantine, faultsEndMs, stubs }: SimulationRun,
    property: Property<Run<M, State>>
  ): Property<GroupState<M>> =>
  (group) => {
    const runInfo = { seed, byzantine, faultsEndMs, learners: [], calls: [] }
    const livenessStubs = {
      replied: () => HOLDS,
      totality: () => HOLDS,
      noPendingCalls: () => HOLDS
    }
    let readsStubs = false
    const readStubs = () => {
      readsStubs = true
      return stubs as ReadonlyMap<NodeId, State>
    }
    const run = {
      ...group,
      ...runInfo,
      ...livenessStubs,
      get stubs() {
        return readStubs()
      },
      get stubsWithGaps() {
        return readStubs()
      }
    }
    const failures = listFailures(property, run)
    // The stubs have only their final state, whose verdict the last step's note shows.
    return readsStubs ? [] : failures
  }

/**
 * Makes the engines of the initial membership append their inputs to `recorded`.
 * @param specs receives the protocol with which each node first starts
 */
const recordSteps = (
  recorded: Array<RecordedStep>,
  specs: Map<NodeId, ProtocolSpec>,
  spec: ProtocolSpec
): NonNullable<SimulateOptions["decorate"]> => {
  // The stepper has one protocol for each node.
  let hasChangedVersion = false
  const observe = (own: ProtocolSpec, node: NodeId, isCorrect: boolean): ProtocolSpec => {
    if (!specs.has(node)) specs.set(node, own)
    hasChangedVersion ||= isCorrect && specs.get(node) !== own
    return own
  }
  const instrument = (engine: Engine, to: NodeId): Engine => {
    const begin = (event: Event): Array<Input> => {
      const inputs: Array<Input> = []
      if (!hasChangedVersion) recorded.push({ to, event, inputs })
      return inputs
    }
    let inputs = begin({ kind: "restart" })
    const step: Engine["step"] = (input) => {
      const event = toEvent(input, engine, to)
      if (event !== undefined && isDecodable(spec, event)) inputs = begin(event)
      inputs.push(input)
      return engine.step(input)
    }
    return Object.assign(Object.create(engine) as Engine, { step })
  }
  return (epoch) => (epoch === 1 ? { spec: observe, engine: instrument } : {})
}

const toEvent = (input: Input, { state }: Engine, self: NodeId): Event | undefined => {
  switch (input.kind) {
    case "message": {
      const { message } = input
      if (message.kind !== "phase" || message.forged === true || isAbandonment(message))
        return undefined
      const { author: from = input.from } = message
      // After a restart, peers may send a node its own earlier messages.
      return from === self ? undefined : { kind: "phase", from, message }
    }
    case "request": {
      const { atMs: _, route: __, ...event } = input
      return event
    }
    case "effectResult": {
      const { name, call } = findHandler(state, input.token)
      return input.result === RELEASED ? undefined : { kind: "effect", name, call }
    }
    case "tick":
    case "turnEnd": {
      const due = [...state.timers.all].filter(([, dueMs]) => dueMs <= input.atMs)
      const [first] = due.sort(([, a], [, b]) => a - b)
      return first && { kind: "timer", name: first[0] }
    }
    default:
      return undefined
  }
}

/** Returns false for a malformed message from a Byzantine client or node. */
const isDecodable = ({ methods }: ProtocolSpec, event: Event): boolean => {
  if (event.kind !== "phase" && event.kind !== "request") return true
  const { method, body } = event.kind === "phase" ? event.message : event.request
  try {
    const spec = methods.find(({ fullName }) => getMethodId(fullName) === method)
    return spec?.input.decode(body) !== undefined
  } catch {
    return false
  }
}

/** Builds a state space with the run's requests and the messages of its Byzantine nodes. */
const makeExplorer = <M>(
  checked: CheckedRun,
  options: SimulateOptions,
  recorded: ReadonlyArray<Choice>,
  specs: ReadonlyMap<NodeId, ProtocolSpec>,
  property: Property<GroupState<M>>
) => {
  const { run } = checked
  const { spec } = drawSizes(options)
  const { system } = run.epochs[0]!.plan
  const { byzantine, limits } = run
  const identities = new Identities(spec, system, run.seed)
  const received = extractCalls(run, spec, recorded)
  for (const {
    number,
    request: { session, index }
  } of received) {
    const name = run.checkers.formatCall(toCallKey(session, index))
    identities.registerCall(session, index, number, name)
  }
  const calls = selectCheckedCalls(checked, received)
  const space = new StateSpace({
    spec,
    specs,
    system,
    limits,
    services: options.services,
    stubs: options.stubs,
    byzantine,
    byzantineEvents: recorded.flatMap(({ event }) =>
      event.kind === "phase" && byzantine.includes(event.from) ? [event] : []
    ),
    requests: recorded.flatMap(({ event }) =>
      event.kind === "request" ? [{ event, to: system.members }] : []
    ),
    programs: [],
    identities,
    crashes: system.size + recorded.filter(({ event }) => event.kind === "restart").length,
    timers: () => Number.POSITIVE_INFINITY,
    clock: { beginMs: START_MS, stepMs: 0, steps: 0 }
  })
  const agreement = options.guarantees.repliesMayDiffer ? undefined : makeAgreementProperty(calls)
  const exploration = new Explorer(space, {
    property: bindProperties(calls, [property, agreement], false),
    atQuiescence: () => undefined,
    formatter: new TraceFormatter(spec, system, identities, space.events),
    columns: listColumns(space, system.members, true)
  })
  return { exploration, spec }
}

/**
 * Returns the calls that the properties see. As in the simulator, these exclude the calls that a
 * Byzantine client invented. If the run violated agreement, only the failing call is returned, so
 * that the stepper does not stop at a disagreement about some other call.
 */
const selectCheckedCalls = ({ run, violation }: CheckedRun, calls: ReadonlyArray<Call>) => {
  const failing = violation?.property === "agreement" ? findCall(run, violation) : undefined
  const made = failing ? [failing] : run.checkers.calls
  return calls.filter((call) => made.some(({ number }) => number === call.number))
}

/** Returns the requests that reached the group, numbered like the run's calls. */
const extractCalls = (
  run: SimulationRun,
  { methods }: ProtocolSpec,
  recorded: ReadonlyArray<Choice>
): ReadonlyArray<Call> => {
  const numbers = new Map(run.checkers.calls.map(({ key, number }) => [key, number]))
  let last = Math.max(0, ...numbers.values())
  return recorded.flatMap(({ event }): ReadonlyArray<Call> => {
    if (event.kind !== "request") return []
    const { request } = event
    const key = toCallKey(request.session, request.index)
    const method = methods.find(({ fullName }) => getMethodId(fullName) === request.method)!
    // The checkers do not number a Byzantine client's calls, so assign the next free number.
    const number = numbers.get(key) ?? ++last
    numbers.set(key, number)
    return [{ number, method, request }]
  })
}

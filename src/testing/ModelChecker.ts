/**
 * An explicit-state model checker. It explores the message interleavings of a small group
 * breadth-first, running the production engine and your handlers. Simulation can miss a rare
 * interleaving; the model checker misses none within its bounds.
 *
 * @source Lamport, Specifying Systems, 2002 (explicit-state model checking with message sets)
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { Scope } from "effect/Scope"
import { formatCount } from "../base/formatCount.ts"
import type { NodeId } from "../base/NodeId.ts"
import { deriveGroup } from "../group/requirements.ts"
import type { InputInit, KeyOf } from "../protocol/method.ts"
import type { Protocol } from "../protocol/protocol.ts"
import type { QuorumRules } from "../quorum/QuorumSystem.ts"
import type { MethodsOf } from "../runtime/Service.ts"
import type { ProtocolSpec } from "../server/engine/types/protocol.ts"
import { getMethodId } from "../wire/messages/message.ts"
import type { Property } from "./linearizability/properties.ts"
import { Explorer, listColumns } from "./model-checker/exploration.ts"
import { FIND_PATH, renderExplorerPage } from "./model-checker/explorerPage.ts"
import { TraceFormatter } from "./model-checker/format.ts"
import {
  bindProperties,
  type Call,
  checkProgramReplies,
  countCompleted,
  type GroupState,
  makeAgreementProperty,
  withValidityCheck
} from "./model-checker/groupView.ts"
import { Identities } from "./model-checker/identities.ts"
import { simulatePrefix } from "./model-checker/prefix.ts"
import { Search, type SearchOptions } from "./model-checker/search.ts"
import { type PageResponse, serve } from "./model-checker/serve.ts"
import { StateSpace } from "./model-checker/stateSpace.ts"
import { formatOptions } from "./report/reproduction.ts"
import { toPrograms } from "./simulationSetup.ts"
import { buildInitialSystem } from "./simulator/run/randomGroup.ts"
import { getMethod } from "./simulator/run/run.ts"
import type { LearnerOptions } from "./simulator/run/simulateOptions.ts"
import { findVacuity } from "./simulator/run/vacuity.ts"
import { getCpuMs } from "./simulator/time/cpuMs.ts"
import type { Stubs } from "./stubs.ts"
import { TIMEOUT_HINT, TimeBudget } from "./timeBudget.ts"

export type { GroupState } from "./model-checker/groupView.ts"
export { replay } from "./model-checker/replay.ts"

/**
 * The group, workload and bounds of a model check. Set `calls`, `clients` or both.
 *
 * @typeParam Self the generated service class
 * @typeParam R the Effect services that `clients` require
 * @typeParam Provided the services that `stubs` provide
 */
export interface Options<Self, R = never, Provided = never, M = MethodsOf<Self>>
  extends LearnerOptions {
  /** The number of nodes. Their IDs are 1 to `nodes`. */
  readonly nodes: number
  /** The weights of nodes 1, 2 and so on, like `weight` in a group file. The default is 1 each. */
  readonly weights?: ReadonlyArray<number>
  /** Named quorum rules, in the same form as `quorums` in a group file. */
  readonly quorums?: QuorumRules
  /**
   * Effects that call the group, each as a separate client. They must not sleep, because a client's
   * clock never advances. Their operations appear in `operations` of the {@link GroupState}.
   */
  readonly clients?: ReadonlyArray<Effect.Effect<unknown, unknown, R>>
  /**
   * The requests to send, by multiparty method: `{ broadcast: [{ text: "a" }] }`. Each request
   * comes from a separate client, which does not wait for a reply.
   */
  readonly calls?: { readonly [K in KeyOf<M, "multiparty">]?: ReadonlyArray<InputInit<M, K>> }
  /**
   * Supplies each node with the services that handlers require. It is called anew for each Effect,
   * so stubs must be stateless, and they must not use promises or randomness. The search
   * explores all interleavings of the Effects' completions.
   */
  readonly stubs?: Stubs<Provided>
  /**
   * Returns the nodes that receive a request, given its zero-based position in `calls`.
   * @defaultValue all nodes
   */
  readonly recipients?: (call: number) => ReadonlyArray<NodeId>
  /**
   * Makes the client equivocate: all requests of a method share one call ID, so different nodes can
   * receive different requests for the same call.
   * @defaultValue false
   */
  readonly byzantineClient?: boolean
  /**
   * Allows correct nodes to send different replies to a call of `calls`.
   * @defaultValue false
   */
  readonly repliesMayDiffer?: boolean
  /**
   * The IDs of the Byzantine nodes. Setting it, even to `[]`, selects the Byzantine fault model.
   * @defaultValue none: the group has the fault model that the protocol requires. If the protocol
   * allows either, the group tolerates crash faults only, unless it has `learners`.
   */
  readonly byzantine?: ReadonlyArray<NodeId>
  /**
   * Returns true for the messages that Byzantine nodes may send. Use it to shrink the state space.
   * `phase` is the method's local name, such as `"echo"`.
   * @defaultValue every message that any node sends during the search
   */
  readonly byzantineMessages?: (phase: string, message: any) => boolean
  /**
   * The maximum number of crashes in one execution, over all nodes. A crashed node restarts.
   * @defaultValue 0
   */
  readonly crashes?: number
  /**
   * The maximum number of timeouts per node. These timeouts ignore their deadlines, so the search
   * tries each of them at every point of an execution. An array sets the bound per node, starting
   * with node 1.
   * @defaultValue 1, or 0 if `clock` is set
   */
  readonly timers?: number | ReadonlyArray<number>
  /**
   * Models time: each correct node's clock advances `steps` times, by `stepMs` milliseconds. Clocks
   * differ by at most one step, and a timer fires when its node's clock reaches its deadline.
   * @defaultValue clocks do not advance
   */
  readonly clock?: {
    /** The duration of one step, in milliseconds. */
    readonly stepMs: number
    /** The number of times that each clock advances. */
    readonly steps: number
  }
  /**
   * Starts the search shortly before a decision. The checker first delivers messages in a random
   * order, without faults, until a call completes. It then goes back `rewind` steps, and explores
   * every continuation from there. Try several seeds, because each covers only its own prefix.
   * @defaultValue none: the search starts in the initial state
   */
  readonly prefix?: {
    /** Selects the order of the messages. */
    readonly seed: number
    /** The number of steps to undo. */
    readonly rewind: number
  }
  /**
   * The CPU time after which the search stops, in seconds.
   * @defaultValue 10
   */
  readonly cpuSecondsMax?: number
  /** Receives the progress of the search, about once per second of CPU time. */
  readonly onProgress?: (soFar: Progress) => void
  /**
   * The number of states after which the search stops. Each state takes about 50 bytes.
   * @defaultValue 20,000,000
   */
  readonly statesMax?: number
}

/**
 * The progress of a running model check.
 * @inline
 */
interface Progress {
  /** The number of distinct states found so far. */
  readonly states: number
  /** The number of steps in the longest execution explored so far. */
  readonly depth: number
  /** The number of states whose successors have yet to be explored. */
  readonly frontier: number
}

/** The result of a model check that found no counterexample. */
export interface CheckResult {
  /** The number of distinct states found. */
  readonly states: number
  /** The number of steps in the longest execution explored. */
  readonly depth: number
  /** The largest number of calls that completed in any one execution. */
  readonly completed: number
  /**
   * Whether the search exhausted the bounded state space. Assert it in tests, because a search that
   * stopped early may have missed a counterexample.
   */
  readonly isComplete: boolean
  /**
   * The options that limited the search. `"timers"` means that some node still had a timer set
   * after its timers had fired as often as that option allows.
   */
  readonly boundsReached: ReadonlyArray<"cpuSecondsMax" | "statesMax" | "timers" | "prefix">
}

/**
 * The error with which {@link check} fails when some interleaving violates a property, or when the
 * search was vacuous, which means that it passed without testing anything.
 */
export class CounterexampleError extends Schema.TaggedError<CounterexampleError>()(
  "CounterexampleError",
  {
    /** A description of the violation. */
    reason: Schema.String,
    /** A shortest counterexample, with one line per step. It is empty for a vacuous search. */
    trace: Schema.Array(Schema.String),
    /** The full report, with the reason, the trace and the options that reproduce it. */
    message: Schema.String
  }
) {}

const PROGRESS_MS = 1_000

/**
 * Model checks a protocol by exploring every message interleaving within the given bounds. Besides
 * your properties, it checks in every state that no handler throws, and that nodes decide the same
 * commands and send the same replies. A search that stops early warns, and says how far it got.
 *
 * @param protocol the implementation to check
 * @param options the group, the workload and the bounds of the search
 * @param property returns one or more verdicts, as in `Simulation.check`. They must hold in every
 * reachable state, except that those with `mayHoldLater`, such as totality, wait for quiescence.
 * @param atQuiescence a property that must hold only at quiescence, when all messages from correct
 * nodes have been delivered
 * @returns an Effect that reports the size of the search, or fails with a
 * {@link CounterexampleError} that contains a shortest counterexample. It also fails if no call
 * completed in any state, or if the properties inspected no result. Invalid options cause a defect.
 * @source Lamport, Specifying Systems, 2002
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { Protocol } from "quorate"
 * import { ModelChecker } from "quorate/testing"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 *
 * const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
 * const { isComplete } = await Effect.runPromise(
 *   ModelChecker.check(
 *     Bracha,
 *     { nodes: 4, byzantine: [4], calls, byzantineClient: true, cpuSecondsMax: 60 },
 *     (group) => [group.agreement("broadcast", ({ text }) => text), group.totality("broadcast")]
 *   )
 * )
 * ```
 */
export const check = <Self, R = never, RP = never, Provided = never>(
  protocol: Protocol<Self, RP>,
  options: Options<Self, R, Provided>,
  property?: Property<GroupState<MethodsOf<Self>>>,
  atQuiescence?: Property<GroupState<MethodsOf<Self>>>
): Effect.Effect<CheckResult, CounterexampleError, Exclude<R, Self> | Exclude<RP, Provided>> =>
  Effect.gen(function* () {
    const { search, texts, reach, findVacuityReason } = yield* prepare(
      protocol,
      options,
      property,
      atQuiescence
    )
    const { counterexample, states, depth, isComplete, boundsReached } = yield* runSearch(
      search,
      options
    )
    if (counterexample === undefined) {
      const reason = findVacuityReason()
      if (reason !== undefined)
        return yield* new CounterexampleError({ reason, trace: [], message: reason })
      const result = { states, depth, completed: reach.completed, isComplete, boundsReached }
      if (!isComplete) warn(formatIncomplete(result) + (reach.hasQuiesced ? "" : NO_QUIESCENCE))
      return result
    }
    const trace = counterexample.trace.map((choice) => texts.formatStep(choice))
    const steps = trace.map((step, i) => `  ${i + 1}. ${step}`)
    const heading = options.prefix === undefined ? "Shortest counterexample" : "Counterexample"
    const message = [
      counterexample.reason,
      ...formatByzantine(options),
      `${heading} (${formatCount(trace.length, "step")}):`,
      ...steps,
      // The search is deterministic, so the same options find the same counterexample.
      ...formatOptions(INSTRUCTION, { ...options, onProgress: undefined })
    ].join("\n")
    return yield* new CounterexampleError({ reason: counterexample.reason, trace, message })
  })

/** Uses the global console, because `it.effect` replaces Effect's console with a silent one. */
const warn = (text: string): void => {
  const { warn } = globalThis.console
  warn(text)
}

const NO_QUIESCENCE = " No execution reached quiescence, so liveness was not checked."

const formatIncomplete = ({ states, depth, completed, boundsReached }: CheckResult): string =>
  `Warning: the search stopped at \`${boundsReached[0]}\`, after ${formatCount(states, "state")} ` +
  `and ${formatCount(depth, "step")}. ` +
  `At most ${formatCount(completed, "call")} completed in one execution.`

const INSTRUCTION =
  "To reproduce the counterexample, pass these options to ModelChecker.check, or to " +
  "ModelChecker.explore to step through it."

const formatByzantine = ({
  byzantine = [],
  byzantineClient = false
}: Pick<Options<unknown>, "byzantine" | "byzantineClient">): ReadonlyArray<string> => [
  ...(byzantine.length === 0 ? [] : [`Byzantine nodes: ${byzantine.join(", ")}`]),
  ...(byzantineClient ? ["Byzantine client: it may send a different request to each node"] : [])
]

/**
 * Serves an interactive stepper: a web page on which you choose the next event and inspect each
 * node's state. The page can also search for a counterexample. The server stops when the scope
 * closes.
 *
 * @param protocol the implementation to explore
 * @param options the options of {@link check}, and the `port` to listen on at 127.0.0.1, which
 * defaults to a free port
 * @param property see {@link check}
 * @param atQuiescence see {@link check}
 * @returns an Effect that succeeds with the URL of the page
 * @example
 * ```ts
 * import { Console, Effect } from "effect"
 * import type { Protocol } from "quorate"
 * import { runMain } from "quorate/platform-node"
 * import { ModelChecker } from "quorate/testing"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 *
 * ModelChecker.explore(Bracha, { nodes: 4, calls: { broadcast: [{ text: "a" }] } }).pipe(
 *   Effect.tap((url) => Console.log(`Open ${url}`)),
 *   Effect.andThen(Effect.never),
 *   Effect.scoped,
 *   runMain
 * )
 * ```
 */
export const explore = <Self, R = never, RP = never, Provided = never>(
  protocol: Protocol<Self, RP>,
  options: Options<Self, R, Provided> & { readonly port?: number },
  property?: Property<GroupState<MethodsOf<Self>>>,
  atQuiescence?: Property<GroupState<MethodsOf<Self>>>
): Effect.Effect<string, never, Exclude<R, Self> | Exclude<RP, Provided> | Scope> =>
  Effect.gen(function* () {
    const { spec } = protocol
    const prepared = yield* prepare(protocol, options, property, atQuiescence)
    const { ids, calls, space, rules, texts } = prepared
    const exploration = new Explorer(space, {
      ...rules,
      formatter: texts,
      columns: listColumns(space, ids, calls.length > 0)
    })
    const find = Effect.gen(function* () {
      // The search uses a separate state space, so the user can keep stepping while it runs.
      const { search, findVacuityReason } = yield* prepare(
        protocol,
        options,
        property,
        atQuiescence
      )
      const { counterexample, states, isComplete } = yield* runSearch(search, options)
      if (counterexample !== undefined)
        return {
          address: exploration.toAddress([
            ...counterexample.trace,
            ...counterexample.untilQuiescence
          ])
        }
      const summary = isComplete
        ? "No counterexample exists in any of the"
        : "No counterexample was found in"
      const note =
        findVacuityReason() ?? `${summary} ${formatCount(states, "state")}.${formatHint(search)}`
      return { page: renderExplorerPage(spec, exploration.view(""), note) }
    })
    const pageAt = (path: string): Effect.Effect<PageResponse> =>
      Effect.sync(() => ({ page: renderExplorerPage(spec, exploration.view(path)) }))
    return yield* serve(options.port ?? 0, (path) => (path === FIND_PATH ? find : pageAt(path)))
  })

const formatHint = ({ boundsReached, isComplete }: Search): string => {
  if (boundsReached.length === 0) return ""
  const names = boundsReached.map((name) => (name === "prefix" ? "prefix.rewind" : name))
  const smaller = isComplete
    ? ""
    : " To shrink the search, restrict recipients or byzantineMessages, or use prefix."
  return ` To explore more states, increase ${names.join(" and ")}.${smaller}`
}

/** Runs a search until it finishes or its time is spent, and reports its progress. */
const runSearch = (
  search: Search,
  { cpuSecondsMax = 10, onProgress }: Pick<Options<unknown>, "cpuSecondsMax" | "onProgress">
) =>
  Effect.gen(function* () {
    const budget = new TimeBudget(cpuSecondsMax)
    let reportedMs = getCpuMs()
    for (const _ of search.run()) {
      const nowMs = getCpuMs()
      // A search has nothing to shrink, so it can use more of the test's time than a simulation.
      const mustReport = budget.mustReport()
      if (mustReport) warn(TIMEOUT_HINT)
      if (mustReport || budget.isCpuSpent()) break
      if (nowMs >= reportedMs + PROGRESS_MS) {
        reportedMs = nowMs
        const { states, depth, frontier } = search
        onProgress?.({ states, depth, frontier })
      }
      yield* Effect.yieldNow
    }
    return search
  })

const prepare = <Self, R, RP>(
  protocol: Protocol<Self, RP>,
  options: Options<Self, R>,
  property?: Property<GroupState<MethodsOf<Self>>>,
  atQuiescence?: Property<GroupState<MethodsOf<Self>>>
) =>
  Effect.gen(function* () {
    const context = yield* Effect.context<Exclude<R, Self>>()
    const { spec } = protocol
    const { nodes, byzantine, crashes = 0, clock = { stepMs: 0, steps: 0 } } = options
    const { timers = clock.steps === 0 ? 1 : 0 } = options
    const { weights, quorums, learners, agree, allowStalls } = options
    const { statesMax = 20_000_000 } = options
    const { model } = deriveGroup(spec, { model: (byzantine ?? learners) && "byzantine" })
    const group = { spec, model, weights, quorums, learners, agree, allowStalls }
    const system = buildInitialSystem(group, nodes)
    const ids = system.members
    const identities = new Identities(spec, system)
    const calls = makeCalls(spec, options, identities)
    const programs = toPrograms(protocol, options.clients ?? [], context as Context.Context<never>)
    if (calls.length + programs.length === 0)
      throw new RangeError("missing workload: add a request to `calls` or a program to `clients`")
    const space = new StateSpace({
      spec: withValidityCheck(spec, identities.requests),
      system,
      services: context as Context.Context<never>,
      stubs: options.stubs,
      byzantine: byzantine ?? [],
      byzantineMessages: options.byzantineMessages,
      requests: calls.map(({ request }, i) => ({
        event: { kind: "request", request },
        to: options.recipients?.(i) ?? ids
      })),
      programs,
      identities,
      crashes,
      clock,
      timers: (node) => (typeof timers === "number" ? timers : (timers[node - 1] ?? 0))
    })
    const reach = { completed: 0, resultsSeen: 0, hasQuiesced: false }
    const hasProperty = (property ?? atQuiescence) !== undefined
    // What the default checks read must not hide a vacuous property.
    const defaultReach = hasProperty ? undefined : reach
    const agrees = bindProperties(calls, [makeAgreementProperty(calls)], false, defaultReach)
    const programsAgree = checkProgramReplies(identities, defaultReach)
    const always = bindProperties(calls, [property], false, reach)
    const count = countCompleted(calls, system)
    const rules: Pick<SearchOptions, "property" | "atQuiescence"> = {
      property: (...state) => {
        reach.completed = Math.max(reach.completed, count(...state))
        const reason = always(...state)
        return options.repliesMayDiffer
          ? reason
          : (reason ?? agrees(...state) ?? programsAgree(...state))
      },
      atQuiescence: bindProperties(calls, [property, atQuiescence], true, reach)
    }
    const prefix = options.prefix && simulatePrefix(space, count, options.prefix)
    const search = new Search(space, { statesMax, prefix, ...rules })
    const findVacuityReason = (): string | undefined => {
      const reason = findVacuity(reach.completed, reach.resultsSeen, hasProperty)
      if (reason === undefined) return undefined
      const states = formatCount(search.states, "state")
      return `vacuous check: in ${states}, ${reason}${formatHint(search)}`
    }
    return {
      reach,
      findVacuityReason,
      ids,
      calls,
      space,
      search,
      rules,
      texts: new TraceFormatter(spec, system, identities, space.events)
    }
  })

const makeCalls = (
  spec: ProtocolSpec,
  { calls = {}, byzantineClient = false }: Pick<Options<unknown>, "calls" | "byzantineClient">,
  identities: Identities
): ReadonlyArray<Call> => {
  const named = Object.entries<ReadonlyArray<object> | undefined>(calls).flatMap(
    ([name, inits = []], methodIndex) =>
      inits.map((init) => ({ method: getMethod(spec, name), init, of: methodIndex }))
  )
  return named.map(({ method, init, of: methodIndex }, i) => {
    const number = byzantineClient ? methodIndex + 1 : i + 1
    const position = {
      session: identities.getSession(number, method.call),
      index: 1,
      ackedBelow: 1
    }
    const payload = { method: getMethodId(method.fullName), body: method.input.encode(init) }
    const request = { kind: "request", deadlineMs: 0, ...position, ...payload } as const
    return { number, method, request: identities.signRequest(number, request) }
  })
}

/**
 * Tries every order of messages in a small group, on the engine and the handlers that ship. A
 * random run can miss a rare order. This search misses none within its bounds, and says whether it
 * has come to the end.
 * @source explicit-state model checking with message sets: Lamport, Specifying Systems, 2002
 */
import type * as Context from "effect/Context"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import type { Scope } from "effect/Scope"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumRules } from "../quorum/QuorumSystem.ts"
import type { InputInit, KeyOf, MethodsOf, Protocol } from "../runtime/Service.ts"
import type { ProtocolSpec } from "../server/types/protocol.ts"
import { methodId } from "../wire/messages/message.ts"
import { HOLDS, type Verdict } from "./linearizability/properties.ts"
import { Exploration, placesOf } from "./model-checker/exploration.ts"
import { explorerPage, FIND } from "./model-checker/explorerPage.ts"
import { Texts } from "./model-checker/format.ts"
import { type Call, checkedOn, type Group } from "./model-checker/groupView.ts"
import { Identities } from "./model-checker/identities.ts"
import { Search } from "./model-checker/search.ts"
import { type Answer, serve } from "./model-checker/serve.ts"
import { Situations } from "./model-checker/stateSpace.ts"
import { programsOf } from "./Simulation.ts"
import { firstSystem } from "./simulator/run/randomGroup.ts"
import { methodOf } from "./simulator/run/run.ts"
import type { LearnerOptions } from "./simulator/run/simulateOptions.ts"
import { cpuMs } from "./simulator/time/cpuMs.ts"

export type { Group } from "./model-checker/groupView.ts"
export { replay } from "./model-checker/replay.ts"

/** `R`: the services that the programs of clients need. */
export interface Options<Self, R = never, M = MethodsOf<Self>> extends LearnerOptions {
  readonly nodes: number
  /** As in a group file: quorums by name. */
  readonly quorums?: QuorumRules
  /**
   * Programs of clients, each in a process of its own, as in `Simulation`. They call the group, and
   * must not sleep, because there is no time. What they do shows as {@link Group.operations}.
   */
  readonly clients?: ReadonlyArray<Effect.Effect<unknown, unknown, R>>
  /** Requests by method, each by a client of its own that needs no answer. */
  readonly calls?: { readonly [K in KeyOf<M, "multiparty">]?: ReadonlyArray<InputInit<M, K>> }
  /** The nodes that a call reaches: 0 is the first call. Default: all */
  readonly reaches?: (call: number) => ReadonlyArray<NodeId>
  /** One client makes all calls of a method under one name, and so tells nodes different things. */
  readonly lyingClient?: boolean
  /** Byzantine nodes, by id. If it is given, also as [], the group is Byzantine. */
  readonly byzantine?: ReadonlyArray<NodeId>
  /**
   * The messages that Byzantine nodes try, by the name of their phase. Default: all that anybody
   * says in the group, which can be too many.
   */
  readonly mayLie?: (phase: string, message: any) => boolean
  /** How often nodes may start again, all together. Default: 0 */
  readonly crashes?: number
  /**
   * How often the timers of each node may fire early or late, all together: for all nodes, or one
   * by one. Default: 1, and 0 if there is a `clock`
   */
  readonly timers?: number | ReadonlyArray<number>
  /**
   * The clock of each correct node moves on `steps` times, by `stepMs`. No clock is ever more than
   * a step ahead of another one. Timers fire when the clock of their node has reached their time.
   * Default: time stands still
   */
  readonly clock?: { readonly stepMs: number; readonly steps: number }
  /** The search ends after so many seconds of CPU time. Default: 10 */
  readonly seconds?: number
  /** Called about once a second. */
  readonly onProgress?: (soFar: Progress) => void
  /** The search ends after so many states, some 50 bytes each. Default: 20 million */
  readonly states?: number
}

export interface Progress {
  readonly states: number
  /** The number of events on the longest way so far. */
  readonly depth: number
  /** Situations from which longer ways go on. */
  readonly waiting: number
}

/** The size of a search that has found nothing. */
export interface Exhausted {
  readonly states: number
  /** The number of events on the longest way. */
  readonly depth: number
  /** True: no order of messages breaks the property within the bounds. A test can demand it. */
  readonly isComplete: boolean
  /**
   * With a higher limit the search would see more. "timers": somewhere a timer was armed that had
   * fired as often as `timers` allows.
   */
  readonly reached: ReadonlyArray<"seconds" | "states" | "timers">
}

/** Some order of messages breaks the property. */
export class OrderFound extends Data.TaggedError("OrderFound")<{
  readonly why: string
  /** The events, step by step. No order with fewer steps breaks the property. */
  readonly schedule: ReadonlyArray<string>
  readonly message: string
}> {}

const PROGRESS_MS = 1_000

/**
 * Checks `property` in every state that the group can reach, and `atRest` where all messages of
 * correct nodes have arrived. In each state it also checks that no handler throws, and that nodes
 * decide the same commands.
 *
 * Effects in handlers are not supported.
 */
export const check = <Self, R = never>(
  protocol: Protocol<Self, never>,
  options: Options<Self, R>,
  property: (group: Group<MethodsOf<Self>>) => Verdict,
  atRest: (group: Group<MethodsOf<Self>>) => Verdict = () => HOLDS
): Effect.Effect<Exhausted, OrderFound, Exclude<R, Self>> =>
  Effect.gen(function* () {
    const { search, texts } = yield* prepare(protocol, options, property, atRest)
    const { found, states, depth, isComplete, reached } = yield* run(search, options)
    if (found === undefined) return { states, depth, isComplete, reached }
    const schedule = found.schedule.map((choice) => texts.step(choice))
    const steps = schedule.map((step, i) => `  ${i + 1}. ${step}`)
    const message = [found.why, "It happens in this order:", ...steps, REMEDY].join("\n")
    return yield* new OrderFound({ why: found.why, schedule, message })
  })

const REMEDY = "Exhaustive.explore with the same arguments shows the nodes after each step."

/**
 * Serves a page on which people choose what happens next, and see the state of each node. It also
 * searches for an order that breaks `property`. The page ends with the scope.
 * @param options see {@link check}; `port`: on 127.0.0.1, default a free one
 * @returns the address of the page
 */
export const explore = <Self, R = never>(
  protocol: Protocol<Self, never>,
  options: Options<Self, R> & { readonly port?: number },
  property: (group: Group<MethodsOf<Self>>) => Verdict = () => HOLDS,
  atRest: (group: Group<MethodsOf<Self>>) => Verdict = () => HOLDS
): Effect.Effect<string, never, Exclude<R, Self> | Scope> =>
  Effect.gen(function* () {
    const { spec } = protocol
    const prepared = yield* prepare(protocol, options, property, atRest)
    const { ids, calls, situations, rules, texts } = prepared
    const exploration = new Exploration(situations, {
      ...rules,
      texts,
      places: placesOf(situations, ids, calls.length > 0)
    })
    const find = Effect.gen(function* () {
      // The search has tables of its own, so that people can go on meanwhile.
      const { search } = yield* prepare(protocol, options, property, atRest)
      const { found, states, isComplete, reached } = yield* run(search, options)
      if (found !== undefined)
        return { address: exploration.addressOf([...found.schedule, ...found.untilRest]) }
      const all = isComplete ? "No order breaks the property in all" : "No violation in"
      const more = reached.length === 0 ? "" : ` There are more: raise ${reached.join(" and ")}.`
      const note = `${all} ${states} situations.${more}`
      return { page: explorerPage(spec, exploration.view(""), note) }
    })
    const pageAt = (path: string): Effect.Effect<Answer> =>
      Effect.sync(() => ({ page: explorerPage(spec, exploration.view(path)) }))
    return yield* serve(options.port ?? 0, (path) => (path === FIND ? find : pageAt(path)))
  })

/** Lets a search run to its end, or for so many seconds. */
const run = (
  search: Search,
  { seconds = 10, onProgress }: Pick<Options<unknown>, "seconds" | "onProgress">
) =>
  Effect.gen(function* () {
    const startMs = cpuMs()
    let toldMs = startMs
    for (const _ of search.run()) {
      const nowMs = cpuMs()
      if (nowMs >= startMs + 1000 * seconds) break
      if (nowMs >= toldMs + PROGRESS_MS) {
        toldMs = nowMs
        const { states, depth, waiting } = search
        onProgress?.({ states, depth, waiting })
      }
      yield* Effect.yieldNow
    }
    return search
  })

const prepare = <Self, R>(
  protocol: Protocol<Self, never>,
  options: Options<Self, R>,
  property: (group: Group<MethodsOf<Self>>) => Verdict,
  atRest: (group: Group<MethodsOf<Self>>) => Verdict
) =>
  Effect.gen(function* () {
    const context = yield* Effect.context<Exclude<R, Self>>()
    const { spec } = protocol
    const { nodes, byzantine, crashes = 0, clock = { stepMs: 0, steps: 0 } } = options
    const { timers = clock.steps === 0 ? 1 : 0 } = options
    const { quorums, learners, agree, allowStalls } = options
    const { states: statesMax = 20_000_000 } = options
    const model = byzantine === undefined && learners === undefined ? "crash" : "byzantine"
    const group = { model, quorums, learners, agree, allowStalls } as const
    const system = firstSystem(spec, group, nodes)
    const ids = system.members
    const identities = new Identities(spec, ids)
    const calls = callsOf(spec, options, identities)
    const programs = programsOf(protocol, options.clients ?? [], context as Context.Context<never>)
    if (calls.length + programs.length === 0)
      throw new RangeError("nobody calls the group: name at least one request, or a client")
    const situations = new Situations({
      spec,
      system,
      byzantine: byzantine ?? [],
      mayLie: options.mayLie,
      requests: calls.map(({ request }, i) => ({
        event: { kind: "request", request },
        to: options.reaches?.(i) ?? ids
      })),
      programs,
      identities,
      crashes,
      clock,
      timers: (node) => (typeof timers === "number" ? timers : (timers[node - 1] ?? 0))
    })
    const rules = { property: checkedOn(calls, property), atRest: checkedOn(calls, atRest) }
    const search = new Search(situations, { statesMax, ...rules })
    return {
      ids,
      calls,
      situations,
      search,
      rules,
      texts: new Texts(spec, identities, situations.events)
    }
  })

const callsOf = (
  spec: ProtocolSpec,
  { calls = {}, lyingClient = false }: Pick<Options<unknown>, "calls" | "lyingClient">,
  identities: Identities
): ReadonlyArray<Call> => {
  const named = Object.entries<ReadonlyArray<object> | undefined>(calls).flatMap(
    ([name, inits = []], of) => inits.map((init) => ({ method: methodOf(spec, name), init, of }))
  )
  return named.map(({ method, init, of }, i) => {
    const number = lyingClient ? of + 1 : i + 1
    const at = { session: identities.session(number, method.call), index: 1, ackedBelow: 1 }
    const about = { method: methodId(method.fullName), body: method.input.encode(init) }
    const request = { kind: "request", deadlineMs: 0, ...at, ...about } as const
    return { number, method, request: identities.prove(number, request) }
  })
}

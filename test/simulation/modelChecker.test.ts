/** Tests the model checker, which explores every interleaving in a small group. */
import { expect, it, vi } from "@effect/vitest"
import { Effect } from "effect"
import { linearizable, ModelChecker, Models, operation, type Verdict } from "quorate/testing"
import { log } from "../../apps/hetpaxos/log.ts"
import { hetpaxos } from "../../apps/hetpaxos/protocol.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { SimpleNode } from "../../examples/counter/simple.ts"
import { checkAgreement } from "../../examples/mistakes/singleValue.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { readNewest, write } from "../../examples/register/register.ts"
import { DecreeNode } from "../../examples/single-decree/decree.ts"
import { toHex } from "../../src/base/bytes.ts"
import { Prng } from "../../src/base/prng.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import type { MethodSpec } from "../../src/server/engine/types/protocol.ts"
import { EventTable } from "../../src/testing/model-checker/automaton.ts"
import { Identities } from "../../src/testing/model-checker/identities.ts"
import { MementoStore } from "../../src/testing/model-checker/memento.ts"
import { ReplicaAutomaton } from "../../src/testing/model-checker/replicaAutomaton.ts"
import { Search } from "../../src/testing/model-checker/search.ts"
import { type Property, StateSpace } from "../../src/testing/model-checker/stateSpace.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { BYZANTINE_PRIMARY, SMALL_GROUPS, TWO_LEARNERS, TWO_PROPOSERS } from "../sim/smallGroups.ts"
import { mutateContext } from "../support/protocols/mutateHandlers.ts"

const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
/** A clock that never advances. */
const STILL = { stepMs: 0, steps: 0 }

it.effect("ModelChecker verifies agreement and totality of a broadcast with one crash", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      Bracha,
      { nodes: 3, calls: { broadcast: [{ text: "a" }] }, crashes: 1 },
      (group) => group.agreement("broadcast", ({ text }) => text),
      (group) => group.totality("broadcast")
    )
    expect(result.isComplete).toBe(true)
    expect(result.states).toBeGreaterThan(500)
  })
)

/** Buggy: both phases wait for only f + 1 votes. */
const Hasty = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: ({ text }) => text,
    agreed: { oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }) }
  },
  ready: {
    agreeOn: ({ text }) => text,
    agreed: { oneCorrect: ({ votes, reply }) => reply({ text: votes.value }) }
  }
})

it.effect("ModelChecker finds the shortest counterexample with a Byzantine node", () =>
  Effect.gen(function* () {
    const options = { nodes: 4, byzantine: [4], calls, byzantineClient: true }
    const found = yield* Effect.flip(
      ModelChecker.check(Hasty, options, (group) => group.agreement("broadcast", (it) => it.text))
    )
    expect(found.trace).toHaveLength(6)
    expect(found.message).toContain('node 4 → node 1: echo {text: "a"} (call 1)')
  })
)

it.effect("ModelChecker finds that Paxos decides twice if a node accepts below its promise", () =>
  Effect.gen(function* () {
    const wrong = mutateContext(DecreeNode, ["accept"], ({ state }) => ({
      state: { ...state, promised: 0 }
    }))
    const options = { ...TWO_PROPOSERS, cpuSecondsMax: 60 }
    const found = yield* Effect.flip(ModelChecker.check(wrong, options, checkAgreement))
    expect(found.trace).toHaveLength(11)
  })
)

/** Each node replies with the text that a fast quorum has echoed. */
const Quick = ReliableBroadcast.protocol(
  { quorums: { fast: "quorum" }, intersecting: [["fast", "fast"]] },
  {
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: {
      agreeOn: ({ text }) => text,
      agreed: { fast: ({ votes, reply }) => reply({ text: votes.value }) }
    },
    ready: ({ ignore }) => ignore("no second phase")
  }
)

it.effect("ModelChecker uses named quorums, and rejects quorums that do not intersect", () =>
  Effect.gen(function* () {
    const check = (needed: number) =>
      ModelChecker.check(
        Quick,
        { nodes: 3, calls, byzantineClient: true, quorums: { fast: { needed, of: [1, 2, 3] } } },
        (group) => group.agreement("broadcast", ({ text }) => text)
      )
    expect((yield* check(2)).isComplete).toBe(true)
    const refused = yield* Effect.exit(check(1))
    expect(`${refused}`).toContain("fast")
  })
)

it.effect("ModelChecker stops at cpuSecondsMax, even under a frozen test clock", () =>
  Effect.gen(function* () {
    // The whole search takes minutes. Even a slow machine completes a call within this budget.
    const options = { ...TWO_PROPOSERS, crashes: 1, cpuSecondsMax: 3 }
    const { isComplete, boundsReached } = yield* ModelChecker.check(
      DecreeNode,
      options,
      checkAgreement
    )
    expect({ isComplete, boundsReached }).toEqual({
      isComplete: false,
      boundsReached: ["cpuSecondsMax", "timers"]
    })
  })
)

it.effect("ModelChecker names the nodes whose pending timers reached the timers bound", () =>
  Effect.gen(function* () {
    const options = { nodes: 3, calls: { propose: [{ text: "a" }] }, recipients: () => [2] }
    const check = (timers: number) =>
      ModelChecker.check(DecreeNode, { ...options, timers }, undefined, (group) =>
        group.replies("propose").length > 0
          ? { holds: true }
          : { holds: false, reason: "nobody answers" }
      )
    const found = yield* Effect.flip(check(0))
    expect(found.reason).toBe(
      "nobody answers\nTimers are still pending on node 2, but have reached the `timers` bound. " +
        "If the protocol needs them to make progress, increase `timers`."
    )
    expect((yield* check(1)).boundsReached).toEqual(["timers"])
  })
)

it.effect("ModelChecker finds that a register read without write-back is not linearizable", () =>
  Effect.gen(function* () {
    const value = Effect.map(readNewest, (found) => found.value)
    const read = operation("read", null, value)
    const clients = [operation("write", "a", write("a")), Effect.andThen(read, read)]
    const found = yield* Effect.flip(
      ModelChecker.check(RegisterNode, { nodes: 3, clients, cpuSecondsMax: 60 }, (group) =>
        linearizable(group.operations, Models.register(""))
      )
    )
    expect(found.trace).toHaveLength(16)
  })
)

it.effect("ModelChecker verifies that two hetpaxos learners decide in every interleaving", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(hetpaxos(log), TWO_LEARNERS, undefined, (group) =>
      group.replies("submit").length === 2
        ? { holds: true }
        : { holds: false, reason: "a node has no answer" }
    )
    expect(result.isComplete).toBe(true)
  })
)

it.effect("ModelChecker reaches the same results without pruning ignored messages", () =>
  Effect.gen(function* () {
    const one = { nodes: 3, calls: { broadcast: [{ text: "a" }] }, crashes: 1 }
    const limits = { cpuSecondsMax: 60, onProgress: () => {} }
    const searches = Effect.all([
      ModelChecker.check(Bracha, one),
      // These nodes have more work to do when another turn ends.
      ModelChecker.check(hetpaxos(log), TWO_LEARNERS),
      SMALL_GROUPS["pbft-view-change"]!.check(limits)
    ])
    const quick = yield* searches
    const ignores = vi.spyOn(ReplicaAutomaton.prototype, "isIgnored").mockReturnValue(false)
    const thorough = yield* Effect.ensuring(
      searches,
      Effect.sync(() => ignores.mockRestore())
    )
    expect(quick).toEqual(thorough)
    expect(quick.every(({ isComplete }) => isComplete)).toBe(true)
  })
)

const isSilent =
  (method: string) =>
  (group: ModelChecker.GroupState<any>): Verdict =>
    group.replies(method).length === 0 ? { holds: true } : { holds: false, reason: "an answer" }

it.effect("ModelChecker exposes state machine results as replies", () =>
  Effect.gen(function* () {
    const options = { nodes: 3, calls: { add: [{ amount: 1 }] } }
    const found = yield* Effect.flip(ModelChecker.check(SimpleNode, options, isSilent("add")))
    expect(found.reason).toBe("an answer")
  })
)

it.effect("ModelChecker fires a timer only once the node's clock reaches its deadline", () =>
  Effect.gen(function* () {
    // Node 2 waits for 100 ms.
    const options = { nodes: 3, calls: { propose: [{ text: "a" }] }, recipients: () => [2] }
    const within = (steps: number) =>
      ModelChecker.check(
        DecreeNode,
        { ...options, clock: { stepMs: 60, steps } },
        isSilent("propose")
      )
    expect((yield* Effect.flip(within(1))).reason).toMatch(/no call completed\.$/)
    const { trace } = yield* Effect.flip(within(2))
    expect(trace.filter((step) => step === "node 2: clock advances by 60 ms")).toHaveLength(2)
  })
)

const makeClientRequest = (
  entry: MethodSpec,
  identities: Identities,
  client: number,
  init: object
) => {
  const at = { session: identities.getSession(client, entry.call), index: 1, ackedBelow: 1 }
  const about = { method: getMethodId(entry.fullName), body: entry.input.encode(init) }
  const request = identities.signRequest(client, {
    kind: "request",
    deadlineMs: 0,
    ...at,
    ...about
  })
  return { kind: "request", request } as const
}

it("the model checker's adversary cannot use a signature that a correct node never made", () => {
  const { spec } = pbft(store)
  const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")
  const identities = new Identities(spec, system)
  const entry = spec.methods.find(({ name }) => name === "submit")!
  const [init] = BYZANTINE_PRIMARY.calls.submit
  const requests = [{ event: makeClientRequest(entry, identities, 1, init!), to: [3, 4] }]
  // Node 2 is the primary of the next view, once the other nodes leave the first view.
  const group = { spec, system, identities, requests, programs: [], byzantine: [2], crashes: 0 }
  const space = new StateSpace({ ...group, timers: () => 3, clock: STILL })
  const { adversary, initial } = space
  adversary.generate()
  const signed = adversary.all
    .filter(({ dependencies }) => dependencies.length > 0)
    .map(({ event }) => event)
  expect(signed.length).toBeGreaterThan(0)
  const faults = space.getFaultEvents(initial, 0)
  expect(faults.length).toBeGreaterThan(0)
  expect(faults.filter((event) => signed.includes(event))).toEqual([])
})

/** An order-sensitive protocol: each node forwards the text of the second vote that it receives. */
const Second = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: () => 0,
    each: ({ votes, forward, wait }) => (votes.count === 2 ? forward.ready(votes.message) : wait)
  },
  ready: {
    agreeOn: ({ text }) => text,
    each: ({ votes, reply, wait }) => (votes.count === 2 ? reply({ text: votes.value }) : wait)
  }
})

/** Each node broadcasts the time of its request, and replies after two such messages. */
const Timed = ReliableBroadcast.protocol({
  broadcast: ({ clock, forward }) => forward.echo({ text: `${clock.uptimeMs}` }),
  echo: {
    agreeOn: () => 0,
    each: ({ votes, clock, reply, wait }) =>
      votes.count === 2 ? reply({ text: `${votes.message.text} ${clock.uptimeMs}` }) : wait
  },
  ready: ({ wait }) => wait
})

it.each([
  ["a broadcast", Bracha, { byzantine: [], crashes: 1, calls: ["a"] }],
  ["a broadcast with a Byzantine node", Bracha, { byzantine: [3], crashes: 0, calls: ["a"] }],
  ["order-dependent votes", Second, { byzantine: [], crashes: 0, calls: ["a", "b"] }],
  ["Paxos", DecreeNode, { byzantine: [], crashes: 0, calls: ["a", "b"] }],
  [
    "nodes that read their clocks",
    Timed,
    { byzantine: [], crashes: 1, calls: ["a"], clock: { stepMs: 10, steps: 2 } }
  ]
])("partial-order reduction preserves every outcome: %s", (_, protocol, init) => {
  const { spec } = protocol as typeof Bracha
  const system = makeQuorumSystem([1, 2, 3], init.byzantine.length > 0 ? "byzantine" : "crash")
  const identities = new Identities(spec, system)
  const entry = spec.methods.find(({ call }) => call === "multiparty")!
  const requests = init.calls.map((text, i) => {
    return { event: makeClientRequest(entry, identities, i + 1, { text }), to: [i + 1, 3] }
  })
  const same = { spec, system, identities, requests, programs: [], clock: STILL, ...init }
  const outcomes = (look: (space: StateSpace, property: Property) => void) => {
    const found = new Set<string>()
    const property: Property = (nodes) => {
      found.add(nodes.map(({ finals }) => finals.map(({ body }) => toHex(body))).join(" | "))
      return undefined
    }
    look(new StateSpace({ ...same, timers: () => 0 }), property)
    return [...found].sort()
  }
  const quick = outcomes((space, property) => {
    const search = new Search(space, {
      statesMax: 1e6,
      property,
      atQuiescence: () => undefined
    })
    for (const _ of search.run());
    expect(search).toMatchObject({ counterexample: undefined, isComplete: true })
  })
  expect(quick.length).toBeGreaterThan(1)
  expect(outcomes(tryAll)).toEqual(quick)
})

/** Explores the state space without reduction, taking one event per step. */
const tryAll = (space: StateSpace, property: Property): void => {
  const { automata, initial, adversary, restart } = space
  adversary.generate()
  do {
    const rows = new Map([[`${initial}`, initial]])
    for (const row of rows.values()) {
      space.findViolation(row, "", property)
      for (const [part, automaton] of automata.entries()) {
        const { timers } = automaton.states[row[part]!]!
        const events = [space.getExpectedEvents(row, part), space.getFaultEvents(row, part), timers]
        for (const event of events.flat()) {
          const next = row.slice()
          space.enter(next, part, automaton.next(row[part]!, event), event === restart)
          rows.set(`${next}`, next)
        }
      }
    }
  } while (adversary.generate())
}

it("MementoStore restores everything that is reachable from an object", () => {
  const make = () => ({
    at: new Date(1),
    byName: new Map([["a", { tags: new Set([1, 2]) }]]),
    list: [1, 2, 3],
    bytes: Uint8Array.of(1, 2),
    open: { a: "b" } as { [key: string]: string }
  })
  const root = make()
  const [{ byName, list, bytes, open }, a] = [root, root.byName.get("a")!]
  const mementos = new MementoStore(root, new Set())
  const first = mementos.capture()
  list.push(4)
  const second = mementos.capture()
  byName.clear()
  a.tags.delete(1)
  bytes[0] = 9
  root.at.setTime(9)
  open.b = "c"
  root.open = {}
  mementos.restore(second)
  expect(root).toEqual({ ...make(), list: [1, 2, 3, 4] })
  mementos.restore(first)
  expect(root).toEqual(make())
  expect([root.open, root.list, root.byName.get("a")]).toEqual([open, list, a])
})

it("ReplicaAutomaton behaves identically in equivalent states, regardless of the path", () => {
  const random = new Prng(1)
  for (const spec of [Bracha.spec, DecreeNode.spec]) {
    const events = new EventTable()
    const system = makeQuorumSystem([1, 2, 3], "crash")
    const identities = new Identities(spec, system)
    const clock = { stepMs: 60, steps: 20 }
    const same = { system, spec, events, identities, clock }
    const options = { self: 1, timers: 2, isCorrect: () => true, ...same }
    const known = new ReplicaAutomaton(options)
    const alphabet = listEvents(options)
    for (let walk = 0; walk < 40; walk++) {
      // A fresh automaton reaches each of its states through this walk alone.
      const other = new ReplicaAutomaton(options)
      for (let [one, same, step] = [0, 0, 0]; step < 20; step++) {
        const event = alphabet[random.below(alphabet.length)]!
        one = known.next(one, event)
        same = other.next(same, event)
        expect(describeState(other, same)).toEqual(describeState(known, one))
      }
    }
  }
})

const describeState = ({ states, observations }: ReplicaAutomaton, state: number) => {
  const { sent, timers, observationId: number } = states[state]!
  return { sent, timers, ...observations[number] }
}

/** Returns the events that node 1 can receive, collected by delivering every event once. */
const listEvents = (options: ConstructorParameters<typeof ReplicaAutomaton>[0]) => {
  const { events, spec, system, identities } = options
  const entry = spec.methods.find(({ call }) => call === "multiparty")!
  const nodes = system.members.map((self) => new ReplicaAutomaton({ ...options, self }))
  const states = nodes.map(() => 0)
  for (const [i, text] of ["a", "b"].entries())
    events.intern(makeClientRequest(entry, identities, i + 1, { text }))
  events.intern({ kind: "restart" })
  events.intern({ kind: "clock", stepMs: options.clock.stepMs })
  for (let at = 0; at < events.all.length && at < 200; at++)
    for (const [i, node] of nodes.entries()) {
      const event = events.all[at]!
      if (event.kind === "phase" && event.from === i + 1) continue
      states[i] = node.next(states[i]!, at)
    }
  return events.all.flatMap((event, at) => (event.kind === "phase" && event.from === 1 ? [] : at))
}

/** Injects bugs into Paxos elections and voting, and checks that the tests detect them. */
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { checkRun, encodeCalls } from "#internal/testing"
import { put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import { ModelChecker } from "../../../src/testing/index.ts"
import { PROTOCOLS, RUNS } from "../../../tools/sim/protocols.ts"
import { withQuorum } from "../../support/protocols/withQuorum.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { findViolation } from "../../support/stepped/paxosFailover.ts"
import { applyBeforeDurable, findFirstFailure } from "../mutations.ts"

/** Returns the first failure among seeds 1 to `seeds`. */
const firstBroken = (
  seeds: number,
  run: (seed: number) => string | undefined
): string | undefined => {
  for (let seed = 1; seed <= seeds; seed++) {
    const why = run(seed)
    if (why !== undefined) return why
  }
  return undefined
}

const { spec, model, nodes, guarantees, calls } = PROTOCOLS["paxos"]!

/** Returns the context fields that a handler sees in place of the real values. */
type Change = (context: any) => object

/** Treats a single vote as a quorum. */
const singleNodeQuorum: Change = ({ system }) => ({
  system: { ...system, named: () => ({ ...system.quorum, has: () => true }) }
})
/** Replaces the proposals that other nodes reported with empty batches. */
const emptied: Change = ({ state }) => {
  const batch = new Uint8Array(0)
  const reported = [...state.reported].map(([slot, it]) => [slot, { ...it, batch }] as const)
  return { state: { ...state, reported: new Map(reported) } }
}
const seeing =
  (state: object): Change =>
  (context) => ({ state: { ...context.state, ...state } })

const DIFFERENT = /agreement|conflicting commands were decided|at most once/
interface Bug {
  readonly changes: { readonly [handler: string]: Change }
  readonly sign: RegExp
  /** The first seed to try, chosen so that the search finishes quickly. */
  readonly first: number
}
const bugs: { readonly [name: string]: Bug } = {
  "a slot that is decided by a single vote": {
    changes: { learn: singleNodeQuorum },
    sign: /^at \d+ ms: quorum/,
    first: 1
  },
  "acceptors that accept proposals from an old ballot": {
    changes: { accept: seeing({ promised: 0 }) },
    sign: DIFFERENT,
    first: 526
  },
  "nodes that never start an election": {
    changes: { tick: seeing({ progress: { stalledTicks: 0 } }) },
    sign: /never completed/,
    first: 1
  }
}

const applyMutation = (changes: Bug["changes"], into = spec) => {
  const mutant = wrapHandlers(into, (run, of) => {
    const change = changes[of.kind === "method" ? of.method.name : of.name]
    return change === undefined ? run : (context) => run({ ...context, ...change(context) })
  })
  const few = Object.keys(changes).filter((name) => changes[name] === singleNodeQuorum)
  return withQuorum(mutant, few, "oneCorrect")
}

it.each(Object.entries(bugs))("simulation detects %s", (_, { changes, sign, first }) => {
  const mutant = applyMutation(changes)
  const choices = encodeCalls(spec, calls)
  const options = { spec: mutant, model, nodes, guarantees, choices, byzantine: 0, crash: true }
  expect(findFirstFailure({ ...options, faults: "all" }, 300, first)?.failure).toMatch(sign)
})

it("simulation detects a node that applies a decision before its own vote is durable", () => {
  const choices = encodeCalls(spec, calls)
  const faults = { byzantine: 0, crash: true, faults: "all" } as const
  const options = {
    spec,
    model,
    nodes,
    guarantees,
    choices,
    ...faults,
    decorate: applyBeforeDurable
  }
  expect(findFirstFailure(options, 20)?.failure).toMatch(/quorum: node \d finished slots/)
})

it("the linearizability checker detects nodes that serve every read from local state", () => {
  const { calls, property, ...store } = RUNS["paxos"]!
  const hasty: Change = ({ message }) => ({ message: { ...message, leased: false, latest: false } })
  const options = {
    ...store,
    spec: applyMutation({ read: hasty }),
    choices: encodeCalls(spec, calls)
  }
  const faulty = { ...options, byzantine: 0, crash: true, faults: "all" } as const
  // Starting at seed 10 makes the search finish quickly.
  const why = firstBroken(50, (seed) => checkRun({ ...faulty, seed: seed + 9 }, property).reason)
  expect(why).toMatch(/not linearizable/)
})

/** Makes a restarted node forget that it recently followed a leader. */
const forgetful: Change = ({ state }) => ({
  state: { ...state, followedMs: state.followedMs || Number.NEGATIVE_INFINITY }
})
const applied: Change = ({ message, lanes: { slots } }) => ({
  message: { ...message, slot: Math.max(message.slot, slots.applied + 1) }
})
/** Bugs that need a scenario in which nodes restart, miss messages and lose their leader. */
const scripted: { readonly [name: string]: readonly [changes: Bug["changes"], sign: RegExp] } = {
  "a leader without a quorum of promises": [{ promise: singleNodeQuorum }, /conflicting commands/],
  "a leader that ignores previously accepted values": [
    { promise: emptied },
    /conflicting commands/
  ],
  "promises that omit accepted values": [
    { prepare: seeing({ accepted: new Map() }) },
    /conflicting commands/
  ],
  "a restart that forgets the current leader": [
    { preVote: forgetful, prepare: forgetful },
    /stale/
  ],
  "promises that omit applied slots": [{ prepare: applied }, /conflicting commands/]
}
it.each(Object.entries(scripted))("failover scenarios detect %s", (_, [changes, sign]) => {
  const mutant = applyMutation(changes)
  expect(firstBroken(50, (seed) => findViolation(seed, mutant))).toMatch(sign)
})

/**
 * Makes a node request promises as soon as its timer fires, ignoring leases and the pre-vote.
 * Agreement must not depend on either, and an election then takes three events instead of ten.
 */
const eager = wrapHandlers(spec, (run, { kind, ...of }) => {
  if (kind === "hook" && "name" in of && of.name === "onStart")
    return ({ setTimer }) => setTimer("tick", 1)
  // This ballot is higher than any leader's, so no lease blocks the election.
  if (kind === "timer") return ({ self, update }) => update.transferBallot(10 * self)
  return run
})

/** The length of each bug's shortest counterexample, in which two of three nodes diverge. */
const STEPS = {
  "a slot that is decided by a single vote": 8,
  "a leader without a quorum of promises": 8,
  "promises that omit accepted values": 12,
  "a leader that ignores previously accepted values": 12,
  "promises that omit applied slots": 12,
  "acceptors that accept proposals from an old ballot": 12
}
// The remaining bugs take longer to find, and run with `npm run test:long`.
const searched = Object.entries(STEPS).slice(0, scaleSeeds(3))
it.effect.each(searched)("model checking detects %s", ([name, steps]) =>
  Effect.gen(function* () {
    const changes = bugs[name]?.changes ?? scripted[name]![0]
    const group = {
      nodes: 3,
      calls: { submit: ["a", "b"].map((value) => encodeCommand(put("k", value))) },
      recipients: (call: number) => [call + 1],
      timers: [1, 1, 0],
      cpuSecondsMax: 300
    }
    const mutant = { ...ReplicatedStore, spec: applyMutation(changes, eager) }
    const found = yield* Effect.flip(ModelChecker.check(mutant, group, () => ({ holds: true })))
    expect(found.reason).toMatch(/different commands|conflicting commands/)
    expect(found.trace, found.message).toHaveLength(steps)
  })
)

it.effect("model checking shows that all nodes learn a put without votes between followers", () =>
  Effect.gen(function* () {
    const group = { nodes: 3, calls: { submit: [encodeCommand(put("k", "a"))] }, timers: [1, 0, 0] }
    const { isComplete } = yield* ModelChecker.check(
      { ...ReplicatedStore, spec: eager },
      group,
      () => ({ holds: true }),
      (final) => final.totality("submit")
    )
    expect(isComplete).toBe(true)
  })
)

it("failover scenarios pass without an injected bug", () => {
  expect(firstBroken(scaleSeeds(5), (seed) => findViolation(seed))).toBeUndefined()
})

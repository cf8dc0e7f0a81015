/** Tests the bounded-recovery property, and the protocols that must satisfy it. */
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { RaftNode } from "../../examples/raft/raft.ts"
import { TendermintNode } from "../../examples/tendermint/tendermint.ts"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { encodeCalls, type SimulateOptions, simulate } from "../../src/testing/internal.ts"
import { STABLE_CALLS } from "../../src/testing/simulator/run/recovery.ts"
import { RUNS } from "../sim/protocols.ts"
import { RECOVERY_BOUNDS } from "../sim/recoveryBounds.ts"
import { mutateHandlers } from "../support/protocols/mutateHandlers.ts"
import { findSeed } from "../support/seeds.ts"
import { SteppedGroup } from "../support/stepped/steppedGroup.ts"

/** Returns the options of a run in which one client makes one call, and nothing fails. */
const quiet = (protocol: string): SimulateOptions => {
  const entry = RUNS[protocol]!
  const { spec, model, nodes, guarantees, calls, limits = {}, recoveryBound } = entry
  return {
    spec,
    model,
    nodes,
    guarantees,
    limits,
    expectedThrows: entry.expectedThrows,
    recovery: recoveryBound,
    choices: encodeCalls(spec, calls),
    clients: 1,
    callsPerClient: 1,
    seed: 2,
    faults: "none",
    crash: false,
    byzantine: 0
  }
}

/** Delays every message between nodes, so that the protocol's backoff grows. */
const slowLinks = (delayMs: number, untilMs: number): Partial<SimulateOptions> => ({
  scriptMs: untilMs,
  script: ({ world, nodes }) => {
    for (const { node: from } of nodes) {
      for (const { node: to } of nodes)
        if (from !== to) world.network.delay(from, to, { delayMs, untilMs })
    }
  }
})

describe("bounded recovery", () => {
  it.each(Object.entries(RECOVERY_BOUNDS))(
    "holds for %s after a long period of slow links",
    (protocol, { timeoutMs }) => {
      const history = slowLinks(12 * timeoutMs, 75 * timeoutMs)
      const { failure, recovery } = simulate({ ...quiet(protocol), ...history })
      expect(failure).toBeUndefined()
      expect(recovery?.wasLeader).toBe(true)
    }
  )

  it("needs no HotStuff view change for a call whose block was replaced", () => {
    const { recovery: _, ...options } = quiet("hotstuff")
    const views = new Set<number>()
    // The certified first block lacks the call, like a block from before the leader's restart.
    const spec = mutateHandlers(options.spec, ["onTurnEnd"], ({ forward, ...context }, run) => {
      views.add(context.state.view)
      const propose = (block: { height: number }) =>
        forward.propose(block.height === 1 ? { ...block, requests: [] } : block)
      return run({ ...context, forward: { ...forward, propose } })
    })
    expect(simulate({ ...options, spec }).failure).toBeUndefined()
    expect([...views]).toEqual([0])
  })

  it("needs one HotStuff view change if only the next leader has committed a call", () => {
    const { recovery: _, ...options } = quiet("hotstuff")
    const views = new Set<number>()
    // Node 1 sends the block that commits the call only to node 2, which then has no pending calls.
    const spec = mutateHandlers(options.spec, ["onTurnEnd"], ({ forward, ...context }, run) => {
      views.add(context.state.view)
      const propose = (block: { height: number; view: number }) =>
        forward.propose(block, block.view === 0 && block.height === 4 ? { to: 2 } : {})
      return run({ ...context, forward: { ...forward, propose } })
    })
    const faulty = { byzantine: [1], byzantineSpec: spec }
    expect(simulate({ ...options, ...faulty, spec }).failure).toBeUndefined()
    expect([...views]).toEqual([0, 1])
  })

  it("holds for HotStuff if the quorum needs a node that the failed leader has excluded", () => {
    const options = quiet("hotstuff")
    const byzantineSpec = mutateHandlers(options.spec, ["onTurnEnd"], (context, run) => {
      const propose = (block: object) => context.forward.propose(block, { to: [1, 2, 3] })
      return run({ ...context, forward: { ...context.forward, propose } })
    })
    const excluding = { byzantine: [1], byzantineSpec, callsPerClient: 11 }
    const { timeoutMs, multiple } = RECOVERY_BOUNDS.hotstuff
    const crashBoundMs = timeoutMs * multiple({ nodes: 4, faulty: 1, alreadyFaulty: 0 })
    // Each call takes four blocks, so node 4 may miss almost a checkpoint interval. Fetching those
    // blocks exceeds the bound for a crash, which is why Byzantine faults need a larger bound.
    findSeed("a recovery that exceeds the bound for a crash", 400, (seed) => {
      const { failure, recovery } = simulate({ ...options, ...excluding, seed })
      expect(failure, `seed ${seed}`).toBeUndefined()
      return recovery!.latencyMs > crashBoundMs
    })
  })

  it("holds for PBFT if a slow primary crashes and its successor is faulty too", () => {
    const options = quiet("pbft")
    // Node 2 replaces node 1 and then proposes only late calls, so the backoff stays up. Node 3
    // proposes nothing.
    const spec = mutateHandlers(options.spec, ["onTurnEnd"], (context, run) => {
      const { view, timer } = context.state
      return view > 2 || (view === 1 && timer.waited > 0) ? run(context) : []
    })
    const faulty = { weights: [5, 1, 1, 5], byzantine: [2, 3], byzantineSpec: spec }
    // An idle stable period would reset the backoff. Without the check for a stable leader, only
    // the stable period can add several calls.
    const bound = { recovery: { ...RECOVERY_BOUNDS.pbft, stableLeader: false } }
    findSeed("a stable period with calls", 40, (seed) => {
      const { failure, recovery, checkers } = simulate({
        ...options,
        ...faulty,
        ...bound,
        spec,
        seed
      })
      expect(failure, `seed ${seed}`).toBeUndefined()
      expect(recovery).toMatchObject({ node: 2, wasLeader: true })
      return checkers.calls.length > STABLE_CALLS
    })
  })

  it("detects a PBFT replica that restores its backoff after a restart", () => {
    /** Models a replica that persists each increase of its backoff, but no decrease. */
    const restoringBackoff = (spec: ProtocolSpec): ProtocolSpec => {
      let restored: number | undefined
      return mutateHandlers(spec, ["tick"], (context, run) => {
        const { view, timer } = context.state
        restored ??= Math.min(view, 6)
        const backoff = Math.max(timer.backoff, restored)
        return run({ ...context, state: { ...context.state, timer: { ...timer, backoff } } })
      })
    }
    const options = { ...quiet("pbft"), faults: { diskLoss: false }, crash: true }
    let failure: string | undefined
    // These seeds leave room in the fault budget for a crash of the primary.
    for (let seed = 3; seed <= 90 && failure === undefined; seed += 3)
      failure = simulate({ ...options, seed, decorate: { spec: restoringBackoff } }).failure
    expect(failure).toMatch(
      /a call took \d+ ms when the leader, node \d, became unresponsive; the bound is 1000 ms/
    )
  })

  it("crashes the Byzantine node if that node uses up the fault budget", () => {
    const options = { ...quiet("pbft"), byzantine: [3] }
    const { failure, recovery } = simulate({ ...options, byzantineSpec: options.spec })
    expect(failure).toBeUndefined()
    expect(recovery).toMatchObject({ node: 3, wasLeader: false })
  })

  it("does not change the events that precede the check", () => {
    const traceOf = (recovery: SimulateOptions["recovery"]): ReadonlyArray<string> => {
      const lines: Array<string> = []
      simulate({ ...quiet("raft"), faults: "all", recovery, trace: (line) => lines.push(line) })
      return lines
    }
    const [plain, checked] = [traceOf(undefined), traceOf(RECOVERY_BOUNDS.raft)]
    expect(checked.length).toBeGreaterThan(plain.length)
    expect(checked.slice(0, plain.length)).toEqual(plain)
  })

  it("rejects a base timeout that is not a positive integer", () => {
    const recovery = { timeoutMs: 0.5, multiple: 2 }
    expect(() => simulate({ ...quiet("raft"), recovery })).toThrow("invalid recovery.timeoutMs 0.5")
  })
})

describe("Simulation.check with a recovery bound", () => {
  const options = { runs: 1, seed: 2, faults: "none", calls: { add: [{ amount: 1 }] } } as const
  const recovery = { timeoutMs: 100, multiple: 2 }

  it.effect("reports the bound and the measured time if failover is too slow", () =>
    Effect.gen(function* () {
      const check = Simulation.check(RaftNode, { ...options, nodes: 3, recovery })
      const { reason } = yield* Effect.flip(check)
      expect(reason).toMatch(/a call took \d+ ms .*; the bound is 200 ms \(2 × 100 ms\)/)
    })
  )

  it.effect("fails if no run could crash the leader", () =>
    Effect.gen(function* () {
      const check = Simulation.check(RaftNode, { ...options, nodes: 2, recovery })
      const { reason } = yield* Effect.flip(check)
      expect(reason).toContain("the fault budget never allowed the leader to crash")
    })
  )
})

describe("Raft failover", () => {
  it("commits a pending call without a retry by the client", () => {
    const group = new SteppedGroup(RaftNode.spec, 3, "crash")
    group.later(600)
    group.isolate(1)
    group.callAll("add", { amount: 1 })
    group.later(2000)
    const commands = group.decided(2).flatMap((entry) => entry.commands)
    expect(commands).toMatchObject([{ amount: 1 }])
  })
})

describe("Tendermint failover", () => {
  it("decides in the next round if a Byzantine proposer locks a single node", () => {
    // Node 2 proposes an empty value to nodes 3 and 4, and sends its prevote to node 4 only.
    const phases = ["onTurnEnd", "propose", "prevote", "precommit", "share", "decided"]
    const byzantineSpec = mutateHandlers(TendermintNode.spec, phases, (context, run) => {
      const { forward, state, wait } = context
      if (state.height > 1 || state.round > 0 || state.step > 0) return wait
      const selective = {
        propose: (it: object) => forward.propose({ ...it, value: {} }, { to: [2, 3, 4] }),
        prevote: (it: object) => forward.prevote(it, { to: 4 })
      }
      return run({ ...context, forward: selective })
    })
    const [locked, rounds] = [new Set<number>(), new Set<number>()]
    const spec = mutateHandlers(TendermintNode.spec, ["onTurnEnd"], (context, run) => {
      const { height, round, locked: lock } = context.state
      if (height === 1 && lock?.round === 0) locked.add(context.self)
      if (height === 1) rounds.add(round)
      return run(context)
    })
    const options = { ...quiet("tendermint"), recovery: undefined, byzantine: [2] }
    expect(simulate({ ...options, spec, byzantineSpec }).failure).toBeUndefined()
    expect([...locked]).toEqual([4])
    expect([...rounds]).toEqual([0, 1])
  })
})

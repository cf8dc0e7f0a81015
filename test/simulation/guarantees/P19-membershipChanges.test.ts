/** Grows a group from 4 to 7 members and back under load, with and without injected bugs. */
import { describe, expect, it } from "vitest"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import type { Limits } from "../../../src/base/limits.ts"
import type { Output } from "../../../src/server/engine/types/output.ts"
import type { ReplicaPorts } from "../../../src/server/ports.ts"
import {
  encodeCalls,
  type ReplicaDecorator,
  type SimulateOptions,
  type SimulationRun,
  simulate
} from "../../../src/testing/internal.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { wrapStep } from "../mutations.ts"

const SEVEN = [1, 2, 3, 4, 5, 6, 7]
/** Old epochs outlast every fault, so every call completes. */
const LONG_LINGER = { epochLingerMs: 12_000 }
/** Epochs end before clients learn of the change, so a call's outcome may be unknown. */
const HASTY = { epochLingerMs: 500, retryMsMin: 20, retryMsMax: 200 }

const makeOptions = (seed: number, limits: Partial<Limits>): SimulateOptions => ({
  spec: Bracha.spec,
  model: "byzantine",
  nodes: 4,
  byzantine: 1,
  epochs: 3,
  choices: encodeCalls(Bracha.spec, { broadcast: [{ text: "a" }, { text: "b" }, { text: "c" }] }),
  seed,
  limits,
  faults: "all",
  crash: true,
  clients: 4,
  callsPerClient: 15,
  guarantees: { totality: true, quorums: true }
})

const sum = (runs: ReadonlyArray<SimulationRun>, of: (run: SimulationRun) => number): number =>
  runs.reduce((total, run) => total + of(run), 0)
const countCompleted = (run: SimulationRun, epoch: number): number =>
  run.epochs[epoch - 1]!.checkers.completedCalls
const listCalls = (run: SimulationRun) => run.epochs.flatMap(({ checkers }) => checkers.calls)
/** Counts the calls that failed with `outcome_unknown`. */
const unknown = (run: SimulationRun): number =>
  listCalls(run).filter(({ result }) => result?.ok === false && result.code === "outcome_unknown")
    .length
/** Counts the calls that one epoch rejected permanently and that were retried in a later epoch. */
const moved = (run: SimulationRun): number => {
  const calls = listCalls(run)
  return calls.length - new Set(calls.map(({ number }) => number)).size
}

const SEEDS = scaleSeeds(2)
const SEEDS_MAX = 60

/** Runs at least `SEEDS` seeds, and continues until `enough` accepts the runs' coverage. */
const runSeeds = (
  limits: Partial<Limits>,
  enough: (runs: ReadonlyArray<SimulationRun>) => boolean,
  more: Partial<SimulateOptions> = {}
): ReadonlyArray<SimulationRun> => {
  const runs: Array<SimulationRun> = []
  for (let seed = 1; runs.length < SEEDS || !enough(runs); seed++) {
    expect(runs.length, "it is too rare").toBeLessThan(Math.max(SEEDS, SEEDS_MAX))
    const run = simulate({ ...makeOptions(seed, limits), ...more })
    expect(run.failure, `seed ${seed}`).toBeUndefined()
    runs.push(run)
  }
  return runs
}

describe("reliable broadcast in a group of 4, then 7, then 4 members", () => {
  it("completes every call exactly once across the epochs", () => {
    const runs = runSeeds(
      LONG_LINGER,
      (some) =>
        [1, 2, 3].every((number) => sum(some, (run) => countCompleted(run, number)) > 20) &&
        sum(some, (run) => run.crashes) > 10 &&
        sum(some, (run) => run.breaks) > 60
    )
    const demanded = (run: SimulationRun) => listCalls(run).filter((call) => call.mustComplete)
    for (const run of runs) for (const { result } of demanded(run)) expect(result?.ok).toBe(true)
  })

  it("executes no call twice when epochs end before clients learn of the change", () => {
    // Run until some outcomes are unknown and some calls were retried in the next epoch.
    runSeeds(HASTY, (some) => sum(some, unknown) > 2 && sum(some, moved) > 0)
  })

  it("ends old epochs that lose their quorum when removed members are shut down", () => {
    const lostQuorum = ({ epochs }: SimulationRun): boolean =>
      epochs.some(({ plan, checkers }) => checkers.live.length < plan.system.quorum.sizeMin)
    const more = { decommissions: true, callsPerClient: 3 }
    runSeeds(HASTY, (runs) => runs.filter(lostQuorum).length >= 5, more)
  })

  it("produces identical runs only for the same seed", () => {
    const run = simulate(makeOptions(7, LONG_LINGER))
    expect(simulate(makeOptions(7, LONG_LINGER)).hash).toBe(run.hash)
    expect(simulate(makeOptions(8, LONG_LINGER)).hash).not.toBe(run.hash)
  })
})

/** An injected bug: the node rejects calls with `epoch_ended`, but still executes them. */
const executesRejectedCalls: ReplicaDecorator = {
  engine: (engine, node) => {
    let over = false
    const refusing = wrapStep((step) => (input): ReadonlyArray<Output> => {
      if (input.kind === "epoch" && input.status.state === "over") {
        over = true
        const { status } = input
        const others = SEVEN.filter((to) => to !== node)
        return [
          { kind: "store", record: { entries: [status] } },
          ...others.map((to) => ({ kind: "send", to, message: status }) as const)
        ]
      }
      if (!over || input.kind !== "request") return step(input)
      const { session, index } = input.request
      const body = new Uint8Array(0)
      const reply = { kind: "reply", session, index, code: "epoch_ended", body } as const
      return [...step(input), { kind: "reply", route: input.route, reply }]
    })
    return refusing(engine, node)
  }
}

/** An injected bug: phase messages from epoch 1 are also delivered in epoch 2. */
const oneLinkForAll = (): ((number: number) => ReplicaDecorator) => {
  const last = new Map<number, ReplicaPorts>()
  return (number) => ({
    ports: (ports, node) => {
      if (number === 2) last.set(node, ports)
      return {
        ...ports,
        sendToPeer: (peer, message) => {
          ports.sendToPeer(peer, message)
          if (number === 1 && message.kind === "phase") last.get(node)?.sendToPeer(peer, message)
        }
      }
    }
  })
}

/** Returns the first failure that matches `what` within 15 seeds. */
const found = (
  limits: Partial<Limits>,
  decorate: () => SimulateOptions["decorate"],
  what: RegExp
): string | undefined => {
  for (let seed = 1; seed <= 15; seed++) {
    const { failure } = simulate({ ...makeOptions(seed, limits), decorate: decorate()! })
    if (failure !== undefined && what.test(failure)) return failure
  }
  return undefined
}

describe("the simulator's epoch checks", () => {
  it("detect a node that executes a call that it permanently rejected", () => {
    const what = /P7: node \d both processed and permanently rejected call \w+/
    expect(found(HASTY, () => executesRejectedCalls, what)).toBeDefined()
  })

  it("detect a phase message that counts in two epochs", () => {
    expect(found(LONG_LINGER, oneLinkForAll, /two epochs|P11|P4/)).toBeDefined()
  })
})

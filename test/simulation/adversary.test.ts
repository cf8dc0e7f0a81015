/** Tests the adversary's triggered faults and coalitions. test/bugs measures what they find. */
import { readFileSync } from "node:fs"
import { describe, expect, it } from "@effect/vitest"
import { Clock, Context, Effect, Schedule } from "effect"
import { allCompleted, operation, Simulation } from "quorate/testing"
import { onTestFinished, vi } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Approval } from "../../examples/approval/approval.ts"
import { options as approvalOptions } from "../../examples/approval/stubs.ts"
import { checkAgreement } from "../../examples/mistakes/singleValue.ts"
import { Raft } from "../../examples/raft/gen/raft/v1/raft_quorate.ts"
import { RaftNode } from "../../examples/raft/raft.ts"
import { DecreeNode } from "../../examples/single-decree/decree.ts"
import { DIRECTIVES } from "../../src/server/engine/handlers/directives.ts"
import {
  EventLog,
  encodeCalls,
  FAULT_KINDS,
  type SimulateOptions,
  type SimulationRun,
  STRATEGIES,
  type Strategy,
  simulate,
  TRIGGERED_STRATEGIES,
  toSimulateOptions
} from "../../src/testing/internal.ts"
import { ProtocolObserver } from "../../src/testing/simulator/adversary/protocolObserver.ts"
import { FIRST_LONG_RUN, getFaultKind } from "../../src/testing/simulator/adversary/strategies.ts"
import { RUNS } from "../sim/protocols.ts"
import { submit } from "../sim/storeClients.ts"
import { mutateContext } from "../support/protocols/mutateHandlers.ts"

type Options = Omit<SimulateOptions, "seed">

const texts = ["a", "b", "c"].map((text) => ({ text }))
const makeOptions = (name: string): Options => {
  const { calls, ...entry } = RUNS[name]!
  const byzantine = entry.byzantine ?? (entry.model === "byzantine" ? 1 : 0)
  return {
    ...entry,
    byzantine,
    choices: encodeCalls(entry.spec, calls),
    faults: "all",
    crash: true
  }
}
const BROADCAST = makeOptions("reliable-broadcast")
const DECREE = toSimulateOptions(
  DecreeNode,
  { nodes: 3, calls: { propose: texts } },
  Context.empty()
)

const SEEDS_MAX = 300

const everySecond = <A, E, R>(call: Effect.Effect<A, E, R>) =>
  Effect.repeat(call, { times: 8, schedule: Schedule.spaced("1 second") })

/** Simulates passing runs until they have used each of the strategies, and returns the runs. */
const runUntilUsed = (options: Options, strategies: ReadonlyArray<Strategy>) => {
  const unused = new Set(strategies)
  const runs: Array<SimulationRun> = []
  for (let seed = 1; unused.size > 0 && seed <= SEEDS_MAX; seed++) {
    const run = simulate({ ...options, seed })
    expect(run.failure, `seed ${seed}`).toBeUndefined()
    for (const { strategy } of run.faults) unused.delete(strategy)
    runs.push(run)
  }
  expect([...unused], "the strategies that no run used").toEqual([])
  return runs
}

describe("triggered faults", () => {
  it("use each of their strategies in some run, and end before the run does", () => {
    for (const { faults, faultsEndMs, virtualMs } of runUntilUsed(DECREE, TRIGGERED_STRATEGIES)) {
      const triggered = faults.filter(({ strategy }) => TRIGGERED_STRATEGIES.includes(strategy))
      for (const { atMs } of triggered) expect(atMs).toBeLessThanOrEqual(faultsEndMs)
      expect(faultsEndMs).toBeLessThan(virtualMs)
    }
  })

  it.each<[string, Options]>([
    ["learners", makeOptions("two-organizations")],
    ["weights", { ...BROADCAST, nodes: 5, weights: [3, 2, 2, 1, 1], byzantine: 5 }],
    ["epochs", makeOptions("changing-members")],
    ["simulated links", { ...BROADCAST, network: "links" }],
    ["no disks", { ...BROADCAST, durable: false }],
    ["a `faults` object", { ...BROADCAST, faults: { diskLoss: false, clientCrash: false } }]
  ])("occur together with a coalition in a group with %s", (_, options) => {
    runUntilUsed(options, ["isolate", "pause", "mirror", "conceal"])
  })

  it.each(["delay", "partition", "crash", "diskLoss", "lateTimers"] as const)(
    "leave out only the strategies of `%s: false`",
    (kind) => {
      const others = TRIGGERED_STRATEGIES.filter((it) => getFaultKind(it) !== kind)
      const runs = runUntilUsed({ ...DECREE, faults: { [kind]: false } }, others)
      const kinds = runs.flatMap(({ faults }) => faults.map((it) => getFaultKind(it.strategy)))
      expect(kinds).not.toContain(kind)
    }
  )

  it("postpone timers until the faults end, but never fire one early", () => {
    const PERIOD_MS = 100
    let nowMs = () => 0
    const lateDueMs: Array<number> = []
    const arm = () => DIRECTIVES.setTimer("tick", PERIOD_MS, nowMs() + PERIOD_MS)
    const tick = ({ argument: dueMs }: { argument: number }) => {
      expect(nowMs()).toBeGreaterThanOrEqual(dueMs)
      if (nowMs() > dueMs + PERIOD_MS) lateDueMs.push(dueMs)
      return arm()
    }
    const options: Options = {
      ...BROADCAST,
      spec: { ...BROADCAST.spec, stateful: { onStart: arm, timers: { tick } } },
      faults: Object.fromEntries(FAULT_KINDS.map((kind) => [kind, kind === "lateTimers"])),
      script: ({ world }) => {
        nowMs = () => world.time.nowMs
        lateDueMs.length = 0
      }
    }
    const { faults, faultsEndMs, seed } = runUntilUsed(options, ["lateTimers"]).at(-1)!
    expect(lateDueMs).toHaveLength(1)
    expect(lateDueMs[0]).toBeLessThanOrEqual(faultsEndMs)
    const drop = new Set(faults.map(({ position }) => position))
    expect(simulate({ ...options, seed, drop }).failure).toBeUndefined()
    expect(lateDueMs).toEqual([])
  })

  it.effect("hold the operations of programs after their end, before their deadlines are set", () =>
    Effect.gen(function* () {
      const add = Raft.use((raft) => raft.add({ amount: 1 }))
      const addTwice = Effect.gen(function* () {
        const endMs = (yield* Clock.currentTimeMillis) + 4_000
        for (const _ of [1, 2]) yield* Effect.timeout(add, endMs - (yield* Clock.currentTimeMillis))
      })
      const client = everySecond(Effect.ignore(operation("add", 1, addTwice)))
      const waitsMs: Array<number> = []
      yield* Simulation.check(RaftNode, { clients: [client], runs: 8 }, (run) => {
        const late = run.operations.find(({ beganMs }) => beganMs >= run.faultsEndMs)
        if (late !== undefined) waitsMs.push(late.beganMs - run.faultsEndMs)
        return allCompleted(run.operations, run.faultsEndMs)
      })
      // Ten of Raft's shortest election timeouts.
      expect(Math.min(...waitsMs)).toBeGreaterThanOrEqual(5_000)
      expect(waitsMs).not.toEqual([])
    })
  )

  it.effect("let a program's delayed call follow a membership change", () => {
    const write = Effect.ignore(submit(put("x", "1")))
    const client = everySecond(write)
    const options = { nodes: 3, epochs: 3, runs: 8, clients: [client] }
    return Simulation.check(ReplicatedStore, options)
  })

  it("make a fixed leader Byzantine only if the test names it", () => {
    const runs = runUntilUsed({ ...BROADCAST, leader: 1 }, ["silence", "mute", "straggle"])
    expect(new Set(runs.flatMap(({ byzantine }) => byzantine))).toEqual(new Set([2, 3, 4]))
  })

  it("crash only faulty nodes in a group without disks", () => {
    for (const { faults, byzantine } of runUntilUsed({ ...BROADCAST, durable: false }, ["restart"]))
      for (const { text } of faults.filter(({ strategy }) => strategy === "restart"))
        expect(text).toMatch(new RegExp(`^node ${byzantine[0]} crashed`))
  })

  it.effect("are shrunk, and explained in the protocol's terms in the report and the diagram", () =>
    Effect.gen(function* () {
      // A proposer ignores the values that the acceptors report.
      const Forgetful = mutateContext(DecreeNode, ["promise"], () => ({ votes: { matching: [] } }))
      const options = { nodes: 3, calls: { propose: texts } }
      const isolated = /node \d was isolated after it sent the first reply to call \d/
      for (let seed = 1; seed <= SEEDS_MAX; seed++) {
        const check = Simulation.check(Forgetful, { ...options, seed }, checkAgreement)
        const { message, seed: failed } = yield* Effect.flip(check)
        seed = failed
        if (!isolated.test(message)) continue
        expect(
          message.split("Injected faults")[1]!.match(/^ {2}at \d+ ms: /gm)!.length
        ).toBeLessThanOrEqual(4)
        return expect(readFileSync(/^Diagram: (.*)$/m.exec(message)![1]!, "utf8")).toMatch(isolated)
      }
      expect.fail("no report names an isolated node")
    })
  )
})

describe("the strategy", () => {
  it.each<[Strategy, Options]>([
    ["slowEffects", toSimulateOptions(Approval, approvalOptions, Context.empty())],
    ["writeCrash", { ...BROADCAST, epochs: 2 }],
    ["replayStatements", { ...BROADCAST, epochs: 2 }]
  ])("%s ends with the other faults, and the shrinker can remove it", (strategy, options) => {
    const listUses = ({ faults }: SimulationRun) => faults.filter((it) => it.strategy === strategy)
    const run = runUntilUsed(options, [strategy]).at(-1)!
    for (const { atMs } of listUses(run)) expect(atMs).toBeLessThanOrEqual(run.faultsEndMs)
    const drop = new Set(listUses(run).map(({ position }) => position))
    const shrunk = simulate({ ...options, seed: run.seed, drop })
    expect(listUses(shrunk).filter(({ position }) => drop.has(position))).toEqual([])
    expect(shrunk.plannedFaults).toBe(run.plannedFaults)
  })
})

it("a long run without lanes makes many calls, and restarts nodes from compacted logs", () => {
  const run = simulate({ ...BROADCAST, hasEpilogues: true, seed: FIRST_LONG_RUN })
  expect(run.failure).toBeUndefined()
  expect(run.faults.map(({ text }) => text).join()).toMatch(/node \d crashed for a long time/)
  expect(run.completed).toBeGreaterThan(100)
  expect(run.coverage.compactedRestarts).toBeGreaterThan(0)
})

describe("`downMax`", () => {
  /** Returns the most nodes that the trace of any of these runs shows as crashed at once. */
  const countDown = (options: Options, runs: number): number => {
    let downMax = 0
    for (let seed = 1; seed <= runs; seed++) {
      const down = new Set<string>()
      const trace = (line: string): void => {
        const [, node, event] = /^\d+ (\d+): (crash|boot) /.exec(line) ?? []
        if (event === "crash") down.add(node!)
        if (event === "boot") down.delete(node!)
        downMax = Math.max(downMax, down.size)
      }
      expect(simulate({ ...options, seed, trace }).failure, `seed ${seed}`).toBeUndefined()
    }
    return downMax
  }
  const recovery = RUNS["raft"]!.recoveryBound

  it.each<[string, Options, number]>([
    ["timed and triggered faults", { ...DECREE, nodes: 5 }, 60],
    ["a long run", { ...BROADCAST, nodes: 7, byzantine: 0, hasEpilogues: true }, 10],
    ["the recovery check", { ...makeOptions("raft"), recovery }, 6],
    ["upgrades", makeOptions("versions-crash"), 12]
  ])("bounds the nodes that are down at once in %s", (_, options, runs) => {
    expect(countDown(options, runs)).toBeGreaterThan(1)
    expect(countDown({ ...options, downMax: 1 }, runs)).toBe(1)
  })

  it("leaves no rollback in the log that it has prevented", () => {
    const rollbacks = Array.from({ length: 60 }, (_, i) => i + 1).flatMap((seed) => {
      const lines: Array<string> = []
      simulate({ ...DECREE, nodes: 5, downMax: 1, seed, trace: (line) => lines.push(line) })
      return lines.flatMap((line, at) => (line.includes("diskRollback") ? lines[at + 1]! : []))
    })
    expect(rollbacks).not.toEqual([])
    for (const next of rollbacks) expect(next).toMatch(/: crash /)
  })

  it("must be a positive integer", () => {
    expect(() => simulate({ ...DECREE, seed: 1, downMax: 0 })).toThrow("invalid downMax 0")
  })
})

describe("a coalition", () => {
  const TACTICS = STRATEGIES.filter(
    (it) =>
      !getFaultKind(it) &&
      !["malformed", "replayStatements", "slowNetwork", "longRun", "smallGroup"].includes(it)
  )
  const without = ["malformed"] as const

  it("uses each of its tactics in some run, and sends nothing that its peers reject", () => {
    const rejected: Array<string> = []
    const decorate: Options["decorate"] = {
      ports: (ports) => ({
        ...ports,
        report: (type, detail, about) => {
          if (/signature|equivocat|malformed/.test(type)) rejected.push(detail)
          ports.report(type, detail, about)
        }
      })
    }
    // Signed phases and certificates give every tactic something to work on.
    const runs = runUntilUsed({ ...makeOptions("hotstuff"), without, decorate }, TACTICS)
    expect(rejected).toEqual([])
    for (const { nodes } of runs) for (const it of nodes) expect(it.banned).toEqual([])
  })

  it("has all of its members repeat a vote", () => {
    const options = { ...BROADCAST, nodes: 7, byzantine: [6, 7], without }
    const { faults } = runUntilUsed(options, ["mirror"]).at(-1)!
    const members = faults.flatMap(({ text }) => /^node (\d) repeated/.exec(text)?.[1] ?? [])
    expect(new Set(members)).toEqual(new Set(["6", "7"]))
  })

  it("makes a rival proposal if the protocol does not check who proposes", () => {
    const Unchecked = ReliableBroadcast.protocol({
      broadcast: ({ message, self, forward, wait }) => (self === 1 ? forward.echo(message) : wait),
      echo: {
        each: ({ message, votes, forward }) => (votes.count > 1 ? [] : forward.ready(message))
      },
      ready: { heard: ({ reply }) => reply({}) }
    })
    const options = { ...BROADCAST, spec: Unchecked.spec, byzantine: [4], allowBlocking: true }
    const isRival = (seed: number): boolean =>
      simulate({ ...options, seed }).faults.some(({ text }) =>
        /repeated .* echo .* with /.test(text)
      )
    expect(Array.from({ length: 20 }, (_, i) => i + 1).some(isRival)).toBe(true)
  })

  it("learns nothing from a message that is not addressed to a member", () => {
    const Secretive = ReliableBroadcast.protocol({
      broadcast: ({ self, forward }) =>
        self === 1 ? forward.echo({ text: "secret" }, { to: [2, 3] }) : forward.echo({ text: "" }),
      echo: { heard: ({ forward }) => forward.ready({ text: "done" }) },
      ready: { agreed: ({ reply }) => reply({}) }
    })
    const senders = new Set<unknown>()
    for (let seed = 1; seed <= 20; seed++) {
      const events = new EventLog(100_000)
      simulate({
        ...BROADCAST,
        spec: Secretive.spec,
        byzantine: [4],
        allowBlocking: true,
        seed,
        events
      })
      for (const event of events.events())
        if (event.kind === "received" && JSON.stringify(event.content)?.includes("secret"))
          senders.add(event.from)
    }
    expect([...senders]).toEqual([1])
  })
})

describe("a passing check", () => {
  const calls = { broadcast: texts }

  it.effect("counts handlers, directives, rounds and leader changes", () =>
    Effect.gen(function* () {
      const calm = { nodes: 4, byzantine: 0, faults: "none", runs: 2, calls } as const
      const { completed, coverage } = yield* Simulation.check(Bracha, calm)
      expect(Object.keys(coverage.handlers)).toEqual([
        "broadcast",
        "echo.agreed",
        "ready.agreed.oneCorrect",
        "ready.agreed.quorum"
      ])
      expect(coverage.handlers["ready.agreed.quorum"]).toBe(4 * completed)
      expect(coverage.directives["reply"]).toBe(4 * completed)
      expect(coverage).toMatchObject({ highestRounds: { calls: 0 }, leaderChanges: undefined })

      const stable = simulate({ ...makeOptions("raft"), faults: "none", seed: 1 }).coverage
      expect(stable).toMatchObject({ highestRounds: { terms: 1 }, leaderChanges: 0 })
      const isolated = runUntilUsed(makeOptions("raft"), ["isolate", "restart"]).map(
        (it) => it.coverage
      )
      expect(Math.max(...isolated.map((it) => it.highestRounds["terms"]!))).toBeGreaterThan(3)
      expect(Math.max(...isolated.map((it) => it.leaderChanges!))).toBeGreaterThan(1)
    })
  )

  it("counts the leader changes of each epoch on the node that has seen the most", () => {
    const observer = new ProtocolObserver(RUNS["raft"]!.spec, String)
    // Node 1 is Byzantine, and so is not observed. Node 2 runs in two epochs at once.
    for (const leader of [1, 1, 0, 2, 2]) {
      observer.onLeader(2, 1, leader)
      observer.onLeader(2, 2, 4)
      observer.onLeader(3, 1, 1)
    }
    expect(observer.coverage.leaderChanges).toBe(1)
  })

  it.effect("prints its coverage, and warns of a handler that never ran", () =>
    Effect.gen(function* () {
      const [log, warn] = (["log", "warn"] as const).map((it) => vi.spyOn(console, it))
      onTestFinished(() => void vi.restoreAllMocks())
      const Shortcut = ReliableBroadcast.protocol({
        broadcast: ({ reply }) => Effect.succeed(reply({})),
        echo: { agreed: ({ wait }) => wait },
        ready: ({ wait }) => wait
      })
      const options = { nodes: 1, faults: "none", runs: 1, calls } as const
      const { completed } = yield* Simulation.check(Shortcut, options)
      expect(log!.mock.calls.flat()).toEqual([
        [
          `rb.v1.ReliableBroadcast: 1 run passed, with ${completed} completed calls`,
          `  Handlers: broadcast ${completed}, echo.agreed 0, ready 0`,
          `  Directives: reply ${completed}`
        ].join("\n")
      ])
      expect(warn!.mock.calls.flat()).toEqual([
        "Warning: these handlers never ran: echo.agreed, ready"
      ])
    })
  )
})

/** Every way of starting a node rejects a learner graph that can stall, unless it opts in. */

import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { type GroupConfig, StateMachine } from "quorate"
import { hetpaxos } from "quorate/hetpaxos"
import { ModelChecker, Simulation } from "quorate/testing"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { makeTempDir, runSource } from "../../test/support/processes/program.ts"
import { SocketGroup } from "../../test/support/sockets/socketGroup.ts"
import { log } from "./log.ts"
import { parseConfig } from "./reference/config.ts"
import { makeConfigs } from "./reference/keygen.ts"

const FILE: Required<GroupConfig> = JSON.parse(
  readFileSync("test/support/stallingPayments.json", "utf8")
)
const STALLING = { learners: FILE.learners, agree: FILE.agree }
const REJECTION =
  /learner "bank" can stall permanently .*\{1 2\}.*"customer".*; .*"allowStalls": true/

/** Returns a group of six nodes with keys, and a function that starts one of them. */
const makeGroup = Effect.gen(function* () {
  const group = yield* SocketGroup.effect({
    size: 6,
    faults: "byzantine",
    durable: true,
    keys: true
  })
  const { config: six } = group
  const start = (groupFile: GroupConfig, id: number) =>
    Effect.tryPromise({
      try: () => group.deploy(id, hetpaxos(log), { groupFile }),
      catch: (error) => error as Error
    })
  return { six, stalling: { ...six, ...STALLING, nodes: six.nodes.slice(0, 5) }, start }
})

describe("a learner graph that can stall", () => {
  it.live("is rejected by Replica.layer unless the group opts in", () =>
    Effect.gen(function* () {
      const { stalling, start } = yield* makeGroup
      expect((yield* Effect.flip(start(stalling, 1))).message).toMatch(REJECTION)
      const reconfigurator = yield* start({ ...stalling, allowStalls: true }, 1)
      expect(reconfigurator.epoch()!.group.allowStalls).toBe(true)
    })
  )

  it.live.each([
    ["stays", 1],
    ["leaves", 6]
  ] as const)("is rejected as a membership change by a node that %s", ([, id]) =>
    Effect.gen(function* () {
      const { six, stalling, start } = yield* makeGroup
      const reconfigurator = yield* start(six, id)
      const next = { ...stalling, epoch: 2 }
      expect((yield* Effect.flip(reconfigurator.change(next))).message).toMatch(REJECTION)
      expect(reconfigurator.explain({ ...next, allowStalls: true })).not.toMatch(REJECTION)
    })
  )

  it.effect("is rejected by the simulator and by the model checker", () =>
    Effect.gen(function* () {
      const submit = [StateMachine.encodeCall(Log.method.append, { text: "a" })]
      const options = { ...STALLING, nodes: 5, calls: { submit } }
      const simulated = yield* Effect.exit(Simulation.check(hetpaxos(log), options))
      const searched = yield* Effect.exit(ModelChecker.check(hetpaxos(log), options))
      expect(String(simulated)).toMatch(REJECTION)
      expect(String(searched)).toMatch(REJECTION)
    })
  )

  it("makes hetpaxos check exit with 1 unless the group opts in", async () => {
    const file = join(makeTempDir(), "group.json")
    const check = (allowStalls: boolean) => {
      writeFileSync(file, JSON.stringify({ ...FILE, allowStalls }))
      return runSource("apps/hetpaxos/main.ts", ["check", "--group", file]).ended
    }
    const stall = 'learner "bank" can stall permanently'
    expect(await check(false)).toMatchObject({ code: 1, stdout: expect.stringContaining(stall) })
    expect(await check(true)).toMatchObject({ code: 0, stdout: expect.stringContaining(stall) })
  })

  it("is rejected in a configuration of the Rust reference unless it opts in", () => {
    const sets = (...all: ReadonlyArray<string>) => ({
      quorums: all.map((names) => ({ names: names.split(" ") }))
    })
    const file = {
      ...JSON.parse(makeConfigs([1, 2, 3, 4])[0]!),
      learners: { Eve: sets("Alice Bob"), Fay: sets("Bob Carol") },
      safetySets: { Eve: { safetySets: { Fay: sets("Bob") } } }
    }
    expect(() => parseConfig(file)).toThrow(
      /^learner "Eve" can stall permanently .*\{Alice\}.*\{Bob Carol\}.*"allowStalls": true/
    )
    expect(parseConfig({ ...file, allowStalls: true }).learners.size).toBe(2)
    expect(parseConfig({ ...file, safetySets: {} }).learners.size).toBe(2)
  })
})

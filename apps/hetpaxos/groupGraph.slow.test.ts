/** Every way of starting a node rejects a learner graph that can stall, unless it opts in. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { describe, expect, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { type GroupConfig, StateMachine } from "quorate"
import { hetpaxos } from "quorate/consensus"
import { NodeGroup } from "quorate/platform-node"
import { type Reconfigurator, Replica } from "quorate/server"
import { ModelChecker, Simulation } from "quorate/testing"
import { findFreePorts, makeTempDir, runSource } from "../../test/support/processes/program.ts"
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
  const folder = makeTempDir()
  const ports = yield* Effect.promise(() => findFreePorts(6))
  const nodes = ports.map((port, i) => {
    const { privateKey, publicKey } = NodeGroup.generateKey()
    writeFileSync(join(folder, `${i + 1}.pem`), privateKey, { mode: 0o600 })
    return { id: i + 1, address: `127.0.0.1:${port}`, key: publicKey }
  })
  const six: GroupConfig = { group: "payments", faults: "byzantine", durable: true, nodes }
  const start = (config: GroupConfig, id: number) => {
    const { promise, resolve: onStart } = Promise.withResolvers<Reconfigurator>()
    const files = { dataDir: join(folder, `${id}`), key: join(folder, `${id}.pem`) }
    const member = NodeGroup.layerMember(config, id, { ...files, init: true, onStart })
    const node = Replica.layer(hetpaxos(log)).pipe(Layer.provide(member))
    return Effect.andThen(
      Layer.build(node),
      Effect.promise(() => promise)
    )
  }
  return { six, stalling: { ...six, ...STALLING, nodes: nodes.slice(0, 5) }, start }
})

describe("a learner graph that can stall", () => {
  it.live("is rejected by Replica.layer unless the group opts in", () =>
    Effect.gen(function* () {
      const { stalling, start } = yield* makeGroup
      expect((yield* Effect.flip(start(stalling, 1))).message).toMatch(REJECTION)
      const reconfigurator = yield* start({ ...stalling, allowStalls: true }, 1)
      expect(reconfigurator.epochs()[0]!.group.allowStalls).toBe(true)
    })
  )

  it.live.each([
    ["stays", 1],
    ["leaves", 6]
  ] as const)("is rejected as a membership change by a node that %s", ([, id]) =>
    Effect.gen(function* () {
      const { six, stalling, start } = yield* makeGroup
      const reconfigurator = yield* start(six, id)
      const epochs = () => reconfigurator.epochs().map(({ epoch }) => epoch)
      const next = { ...stalling, epoch: 2 }
      expect((yield* Effect.flip(reconfigurator.announce(next))).message).toMatch(REJECTION)
      expect(epochs()).toEqual([1])
      yield* reconfigurator.announce({ ...next, allowStalls: true })
      expect(epochs()).toEqual([1, 2])
    })
  )

  it.effect("is rejected by the simulator and by the model checker", () =>
    Effect.gen(function* () {
      const submit = [
        StateMachine.encodeOperation(log, { operation: { case: "append", value: "a" } })
      ]
      const options = { ...STALLING, nodes: 5, calls: { submit } }
      const simulated = yield* Effect.exit(Simulation.check(hetpaxos(log), options))
      const searched = yield* Effect.exit(
        ModelChecker.check(hetpaxos(log), options, () => ({ holds: true }))
      )
      expect(String(simulated)).toMatch(REJECTION)
      expect(String(searched)).toMatch(REJECTION)
    })
  )

  it("makes hetpaxos check exit with 1 unless the group opts in", async () => {
    const file = join(makeTempDir(), "group.json")
    const check = (allowStalls: boolean) => {
      writeFileSync(file, JSON.stringify({ ...FILE, allowStalls }))
      return runSource("apps/hetpaxos/main.ts", ["check", file]).ended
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

/**
 * A node that has been down catches up although the others take many checkpoints during each of its
 * state transfers, as they do if the state is large.
 */
import { Context, Effect } from "effect"
import { expect, it } from "vitest"
import { store } from "../../apps/pbft/store.ts"
import {
  type Point,
  type ProtocolSystem,
  resolveAt,
  type System
} from "../../bench/harness/experiment.ts"
import { getTuning } from "../../bench/harness/plan.ts"
import { consensus } from "../../bench/workloads/consensus.ts"
import { hetpaxos } from "../../bench/workloads/hetpaxos.ts"
import { mysticeti as makeMysticeti } from "../../examples/mysticeti/mysticeti.ts"
import { simplex as makeSimplex } from "../../examples/simplex/simplex.ts"
import { LIMITS } from "../../src/base/limits.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import type { ReplicaPorts } from "../../src/server/ports.ts"
import type { ScriptContext } from "../../src/testing/internal.ts"
import { toSimulateOptions } from "../../src/testing/simulationSetup.ts"
import { checkRun } from "../../src/testing/simulator/run/checkRun.ts"
import { withWindow } from "../sim/protocols.ts"

const [RESTART_MS, END_MS] = [4_000, 8_000]
const TRANSFER_MS = 900

const POINT = { payloadBytes: 16, ...getTuning({}) } as Point
const { pbft, hotstuff, simplex, mysticeti } = consensus

const getSpec = (system: System) => resolveAt((system as ProtocolSystem).protocol, POINT).spec
const SIMPLEX = makeSimplex(store, { checkpointInterval: 4, timeoutMs: 50 })
const MYSTICETI = makeMysticeti(store, { depth: 4, interval: 8, timeoutMs: 50 })

it.each([
  ["PBFT", pbft, withWindow(getSpec(pbft), 8)],
  ["Heterogeneous Paxos", hetpaxos, withWindow(getSpec(hetpaxos), 8)],
  ["HotStuff", hotstuff, withWindow(getSpec(hotstuff), 16, "blocks")],
  ["Simplex", simplex, withWindow(SIMPLEX.spec, 16, "views")],
  ["Mysticeti", mysticeti, withWindow(MYSTICETI.spec, 48, "dag")]
])("a %s node returns to the head of the log under load", (_, system, spec) => {
  const { protocol, call } = system as ProtocolSystem
  let time: ScriptContext["world"]["time"]
  const lags: Array<number> = []
  const load = Effect.whileLoop({
    while: () => time.nowMs < END_MS,
    body: () => resolveAt(call, POINT),
    step: () => {}
  })
  const delayChunks = (ports: ReplicaPorts): ReplicaPorts => ({
    ...ports,
    requestRange: (ask) =>
      time.after(ask.manifest ? 0 : TRANSFER_MS, () => ports.requestRange!(ask))
  })
  const sites = { names: ["here"], roundTripMs: [[10]] }
  const options = {
    nodes: 4,
    byzantine: 0,
    faults: "none",
    clients: [load],
    sites,
    limits: LIMITS
  } as const
  const { reason } = checkRun(
    {
      ...toSimulateOptions(
        resolveAt(protocol, POINT) as Protocol<any, never>,
        options,
        Context.empty()
      ),
      spec,
      seed: 1,
      behavior: { gapMsMax: 1 },
      decorate: { ports: delayChunks },
      scriptMs: END_MS,
      script: ({ world, nodes }) => {
        time = world.time
        const [first, laggard] = [nodes[0]!, nodes[3]!]
        const getApplied = ({ running }: typeof first) =>
          Object.values(running!.engine.status.applied)[0]!
        for (const node of nodes) node.limitDiskLatency(2)
        time.after(100, () => laggard.crash())
        time.after(RESTART_MS, () => laggard.boot())
        for (const ms of [RESTART_MS + 1, END_MS])
          time.after(ms, () => lags.push(getApplied(first) - getApplied(laggard)))
      }
    },
    undefined
  )
  expect(reason).toBeUndefined()
  expect(lags[0]).toBeGreaterThan(24)
  expect(lags[1]).toBeLessThan(4)
})

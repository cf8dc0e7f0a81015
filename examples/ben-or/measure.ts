/** Measures how long agreement takes, by the number of nodes (out of five) that vote yes. */
import { writeFileSync } from "node:fs"
import { Duration, Effect } from "effect"
import { Benchmark, NodeGroup, runMain } from "quorate/platform-node"
import { Simulation } from "quorate/testing"
import { BenOrNode } from "./benOr.ts"
import { BenOr } from "./gen/benor/v1/benor_quorate.ts"

const seconds = Number(process.argv[2] ?? 10)
const load = { inflight: 1, warmup: Duration.seconds(seconds), duration: Duration.seconds(seconds) }
const costUs = { turn: 60, frame: 12, message: 1.5 }
const virtual = { nodes: 5, costUs, inflight: 1, warmupSeconds: 0, seconds: seconds / 10 }

Effect.gen(function* () {
  const runs = []
  for (const voters of [[], [1], [1, 2]]) {
    const [yes, call] = [voters.length, BenOr.use((benOr) => benOr.agree({ yes: voters }))]
    runs.push({ yes, on: "processes", ...(yield* Benchmark.run(call, load)) })
    runs.push({ yes, on: "virtual time", ...(yield* Simulation.measure(BenOrNode, call, virtual)) })
  }
  console.table(runs, ["yes", "on", "p50Us", "p99Us", "errors"])
  writeFileSync("runs.json", JSON.stringify(runs, null, 2))
}).pipe(Effect.provide(BenOr.layer), Effect.provide(NodeGroup.layerFile("group.json")), runMain)

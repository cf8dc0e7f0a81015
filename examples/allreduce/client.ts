/** Trains the model, checks the result and prints the traffic. Usage: node client.ts [STEPS] */
import { Effect } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { AllReduce } from "./gen/allreduce/v1/allreduce_quorate.ts"
import { MODEL, trainLocally } from "./model.ts"
import { type Progress, train } from "./train.ts"
import { toBytes } from "./vectors.ts"

const steps = Number(process.argv[2] ?? 30)
if (!Number.isInteger(steps) || steps < 1) {
  console.error(`invalid number of steps "${process.argv[2]}": expected a positive integer`)
  process.exit(2)
}

/** The bytes that each worker sent, for each step. */
const traffic: Array<ReadonlyArray<number>> = []

const report = (progress: Progress): void => {
  if (progress.kind === "retry") console.log(`retrying: ${progress.reason}`)
  else if (progress.kind === "restored") {
    console.log(`restored worker ${progress.worker} to step ${progress.step}`)
  } else {
    traffic.push(progress.sentBytes)
    console.log(`step ${progress.step}: loss ${progress.loss.toFixed(3)}`)
  }
}

const printTraffic = (workers: ReadonlyArray<number>, gradientBytes: number): void => {
  const n = workers.length
  const print = (name: string, bytes: number) =>
    console.log(`  ${name}: ${Math.round(bytes)} (${(bytes / gradientBytes).toFixed(3)}x)`)
  console.log(`bytes sent per step, for a gradient of ${gradientBytes} bytes:`)
  for (const [rank, worker] of workers.entries()) {
    // The median ignores a step in which a reconnect has reset the transport's counters.
    const sorted = traffic.map((sentBytes) => sentBytes[rank]!).sort((a, b) => a - b)
    print(`worker ${worker}`, sorted[Math.floor(sorted.length / 2)]!)
  }
  print("optimum, 2(n-1)/n", ((2 * (n - 1)) / n) * gradientBytes)
  print("naive, n-1", (n - 1) * gradientBytes)
}

const program = Effect.gen(function* () {
  const { step, results } = yield* train(MODEL, steps, report)
  const workers = results.map(({ worker }) => worker)
  const expected = toBytes(trainLocally(MODEL, workers, step))
  for (const { worker, weights } of results) {
    const isEqual = Buffer.compare(toBytes(weights), expected) === 0
    if (!isEqual) process.exitCode = 1
    const verdict = isEqual ? "are bit-identical to" : "differ from"
    console.log(`worker ${worker}: ${weights.length} weights ${verdict} single-process training`)
  }
  if (traffic.length > 0) printTraffic(workers, expected.length)
})
program.pipe(
  Effect.provide(AllReduce.layer),
  Effect.provide(NodeGroup.layerFile("group.json")),
  runMain
)

/** `npm run sim -- --model-check`: model checks small configurations in parallel, one per core. */
import { availableParallelism } from "node:os"
import { Worker } from "node:worker_threads"
import type { ModelChecker } from "quorate/testing"
import { type Progress, SMALL_GROUPS } from "./smallGroups.ts"

/**
 * A worker posts progress events, followed by one result: `complete` if it explored every state,
 * `open` if it reached a limit first, or `broken` if it found a counterexample.
 */
export type WorkerEvent =
  | { readonly kind: "progress"; readonly soFar: Progress }
  | { readonly kind: "complete" | "open"; readonly result: ModelChecker.CheckResult }
  | { readonly kind: "broken"; readonly reason: string }

const formatNumber = (value: number): string => Math.round(value).toLocaleString("en-US")

/** Prints a table row for each configuration. Returns false if any has a counterexample. */
export const modelCheckAll = async (
  names: ReadonlyArray<string>,
  seconds: number
): Promise<boolean> => {
  const remaining = [...names]
  let allPassed = true
  const work = async (): Promise<void> => {
    for (let name = remaining.shift(); name !== undefined; name = remaining.shift())
      allPassed = (await modelCheck(name, seconds)) && allPassed
  }
  process.stdout.write(
    "| Configuration | Coverage | States | Depth | Time (s) |\n|---|---|---|---|---|\n"
  )
  await Promise.all(Array.from({ length: availableParallelism() }, work))
  return allPassed
}

const modelCheck = (name: string, seconds: number): Promise<boolean> =>
  new Promise((resolve, reject) => {
    const workerData = { name, seconds }
    const worker = new Worker(new URL("./modelCheckWorker.ts", import.meta.url), { workerData })
    const startMs = performance.now()
    const secondsSoFar = (): number => (performance.now() - startMs) / 1000
    let reports = 0
    worker.once("error", reject)
    worker.on("message", (event: WorkerEvent) => {
      if (event.kind === "progress") {
        // Progress arrives every second, and printing all of it would scroll the table away.
        if (++reports % 5 !== 0) return
        const { states, depth, frontier } = event.soFar
        const rate = formatNumber(states / secondsSoFar())
        const rest = `${formatNumber(frontier)} queued, depth ${depth}`
        process.stderr.write(
          `exploring ${name}: ${formatNumber(states)} states (${rate}/s), ${rest}\n`
        )
        return
      }
      const { description } = SMALL_GROUPS[name]!
      if (event.kind === "broken") process.stdout.write(`${description}:\n${event.reason}\n`)
      else {
        const { states, depth } = event.result
        const coverage = event.kind === "complete" ? "exhaustive" : `up to depth ${depth - 1}`
        const cells = [
          description,
          coverage,
          formatNumber(states),
          depth,
          secondsSoFar().toFixed(1)
        ]
        process.stdout.write(`| ${cells.join(" | ")} |\n`)
      }
      resolve(event.kind !== "broken")
    })
  })

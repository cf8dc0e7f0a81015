/** `npm run sim -- --exhaust`: tries every order of messages in small groups, one a core. */
import { availableParallelism } from "node:os"
import { Worker } from "node:worker_threads"
import type { Exhaustive } from "quorate/testing"
import { SMALL_GROUPS } from "./smallGroups.ts"

/** A worker sends these: its progress, then its result. */
export type News =
  | { readonly kind: "progress"; readonly soFar: Exhaustive.Progress }
  | { readonly kind: "complete" | "open"; readonly result: Exhaustive.Exhausted }
  | { readonly kind: "broken"; readonly why: string }

const number = (value: number): string => Math.round(value).toLocaleString("en-US")

/** Prints a row for each group. Returns false if an order breaks one. */
export const exhaustAll = async (
  names: ReadonlyArray<string>,
  seconds: number
): Promise<boolean> => {
  const left = [...names]
  let isFine = true
  const work = async (): Promise<void> => {
    for (let name = left.shift(); name !== undefined; name = left.shift())
      isFine = (await exhaust(name, seconds)) && isFine
  }
  process.stdout.write("| group | tried | situations | events | seconds |\n|---|---|---|---|---|\n")
  await Promise.all(Array.from({ length: availableParallelism() }, work))
  return isFine
}

const exhaust = (name: string, seconds: number): Promise<boolean> =>
  new Promise((resolve, reject) => {
    const workerData = { name, seconds }
    const worker = new Worker(new URL("./modelCheckWorker.ts", import.meta.url), { workerData })
    const startMs = performance.now()
    const secondsSoFar = (): number => (performance.now() - startMs) / 1000
    let reports = 0
    worker.once("error", reject)
    worker.on("message", (news: News) => {
      if (news.kind === "progress") {
        // A line in each second would push the table out of sight.
        if (++reports % 5 !== 0) return
        const { states, depth, waiting } = news.soFar
        const rate = number(states / secondsSoFar())
        const rest = `${number(waiting)} wait for more than ${depth} events`
        process.stderr.write(`${name}: ${number(states)} situations, ${rate} a second; ${rest}\n`)
        return
      }
      const { about } = SMALL_GROUPS[name]!
      if (news.kind === "broken") process.stdout.write(`${about}:\n${news.why}\n`)
      else {
        const { states, depth } = news.result
        const tried = news.kind === "complete" ? "all" : `up to ${depth - 1} events`
        const cells = [about, tried, number(states), depth, secondsSoFar().toFixed(1)]
        process.stdout.write(`| ${cells.join(" | ")} |\n`)
      }
      resolve(news.kind !== "broken")
    })
  })

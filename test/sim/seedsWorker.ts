/** A worker thread for `npm run sim -- --workers`, which replies to each batch with its result. */
import { parentPort } from "node:worker_threads"
import type { SeedBatch } from "./seedBatch.ts"
import { runSeeds } from "./seeds.ts"

parentPort!.on("message", async (seeds: SeedBatch) =>
  parentPort!.postMessage(await runSeeds(seeds))
)

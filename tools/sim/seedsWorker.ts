/** A thread that runs seeds for `npm run sim -- --workers`: a message in, a message out. */
import { parentPort } from "node:worker_threads"
import { runSeeds, type SeedBatch } from "./seeds.ts"

parentPort!.on("message", async (seeds: SeedBatch) =>
  parentPort!.postMessage(await runSeeds(seeds))
)

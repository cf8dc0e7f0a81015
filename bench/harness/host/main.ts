/** The entry point of a bundle, which runs as a host's agent, and again as each of its workers. */
import type { Experiment } from "../experiment.ts"
import { runAgent } from "./agent.ts"
import { type Extensions, runWorker } from "./worker.ts"

export const main = (experiment: Experiment, extensions: Extensions): void =>
  process.send === undefined ? runAgent() : runWorker(experiment, extensions)

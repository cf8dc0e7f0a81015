/** The program of a bank replica. */

import { Console } from "node:console"
import { OutcomeUnknownError, RejectedError } from "quorate-replicated"
import { formatRestrictedKey } from "../../../src/platform-node/cluster/sharedSecret.ts"
import { publish, serve } from "../core/workerApi.ts"
import { makeBank, type ObservedOperation, summarize } from "./bank.ts"

export interface Settings {
  readonly nodes: ReadonlyArray<string>
  readonly id: number
  dataDir: string
  version: number
  /** The `host:port` of the readiness probe. */
  readonly metrics: string
  /** The offset of the replica's wall clock. */
  skewMs: number
  readonly stateBytesMax: number
  readonly secret: string
  readonly bootstrap: boolean
}

export interface Status {
  /** The result of the readiness probe. */
  readonly isReady: boolean
  /** The number of scheduled commands that the replica has applied. */
  readonly ticks: number
  /** True while the replica runs the job that only the leader may run. */
  readonly isRunningJob: boolean
}

export type Outcome = ObservedOperation["outcome"] | "unknown"
export type Api = typeof handlers

const PROBE_MS = 250
const { version, metrics, skewMs, ...options }: Settings = JSON.parse(process.argv[2]!)

const { now } = Date
const clock = { skewMs }
Date.now = () => now() + clock.skewMs

let ticks = 0
setInterval(async () => {
  const response = await fetch(`http://${metrics}/readyz`).catch(() => undefined)
  publish<Status>({ isReady: response?.status === 200, ticks })
}, PROBE_MS).unref()

const logger = new Console(process.stderr)
const bank = makeBank(version)
const node = await bank.start({ ...options, metrics, logger })
const clientKey = formatRestrictedKey(options.secret, "client")
const client = bank.connect({ nodes: options.nodes, clientKey })
node.stopped.catch(({ message }) => {
  console.error(message)
  process.exit(1)
})
process.once("SIGTERM", () => node.stop().finally(() => process.exit()))

const toOutcome = (error: unknown): Outcome => {
  if (error instanceof RejectedError) return "refused"
  if (!(error instanceof OutcomeUnknownError)) console.error(error)
  return "unknown"
}

const handlers = {
  setClock: (skewMs: number) => {
    clock.skewMs = skewMs
  },
  read: () => node.read(summarize).catch((error) => void toOutcome(error)),
  /** Returns the active version, or `undefined` if the finalization has failed. */
  finalize: () => node.finalizeUpgrade().catch((error) => void toOutcome(error)),
  /** Executes a command, here or through a remote client, with `input.id` as its key. */
  execute: (command: "book" | "pay" | "load", input: any, isRemote = false) =>
    (isRemote ? client : node).commands[command](input, { idempotencyKey: input.id }).then(
      () => "done" as const,
      toOutcome
    )
}
serve(handlers)

void node.whileLeader(async (signal) => {
  publish<Status>({ isRunningJob: true })
  await new Promise((done) => signal.addEventListener("abort", done))
  publish<Status>({ isRunningJob: false })
})
for await (const state of node.states()) ticks = state.ticks

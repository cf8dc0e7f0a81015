/** An instance of the bank, as a process that does what the nemesis tells it. */
import { OutcomeUnknownError, RejectedError } from "quorate/replicated"
import { type BankSummary, makeBank, summarize } from "./bank.ts"

export interface Settings {
  readonly nodes: ReadonlyArray<string>
  readonly id: number
  readonly dataDir: string
  readonly version: number
  /** `host:port` */
  readonly metrics: string
  /** The clock of the machine is wrong by so much. */
  readonly aheadMs: number
  readonly stateBytesMax: number
  readonly secret: string
  readonly bootstrap: boolean
}

export type ToReplica =
  | { readonly kind: "clock"; readonly aheadMs: number }
  | { readonly kind: "read"; readonly id: number }
  | {
      readonly kind: "run"
      readonly id: number
      readonly command: "book" | "pay" | "load"
      readonly input: any
      readonly once: string
    }

export type FromReplica =
  | { readonly kind: "started" }
  /** `fence` is 0 where the instance does no job. */
  | { readonly kind: "job"; readonly fence: number }
  | { readonly kind: "state"; readonly isReady: boolean; readonly ticks: number }
  | {
      readonly kind: "answer"
      readonly id: number
      readonly outcome: "done" | "refused" | "unknown"
      readonly told?: BankSummary
    }

const POLL_MS = 250
const { version, metrics, aheadMs, ...options }: Settings = JSON.parse(process.argv[2]!)
const sendToParent = (news: FromReplica): void => void process.send?.(news, () => {})
process.once("disconnect", () => process.exit())

const { now } = Date
const clock = { aheadMs }
Date.now = () => now() + clock.aheadMs

let ticks = 0
setInterval(async () => {
  const answer = await fetch(`http://${metrics}/readyz`).catch(() => undefined)
  sendToParent({ kind: "state", isReady: answer?.status === 200, ticks })
}, POLL_MS).unref()

const onWarning = (line: string): void => console.error(line)
const node = await makeBank(version).start({ ...options, metrics, onWarning })
node.stopped.catch(({ message }) => {
  console.error(message)
  process.exit(1)
})
process.once("SIGTERM", () => node.stop().finally(() => process.exit()))

process.on("message", async (order: ToReplica) => {
  if (order.kind === "clock") {
    clock.aheadMs = order.aheadMs
    return
  }
  const { id } = order
  const answer = (outcome: "done" | "refused" | "unknown", told?: BankSummary): void =>
    sendToParent({ kind: "answer", id, outcome, ...(told && { told }) })
  const failed = (error: unknown): void => {
    if (!(error instanceof RejectedError || error instanceof OutcomeUnknownError))
      console.error(error)
    answer(error instanceof RejectedError ? "refused" : "unknown")
  }
  if (order.kind === "read") await node.read(summarize).then((it) => answer("done", it), failed)
  else {
    const { command, input, once } = order
    await node[command](input, { idempotencyKey: once }).then(() => answer("done"), failed)
  }
})
sendToParent({ kind: "started" })

void node.whileLeader(async (signal, fence) => {
  sendToParent({ kind: "job", fence })
  await new Promise((done) => signal.addEventListener("abort", done))
  sendToParent({ kind: "job", fence: 0 })
})
for await (const state of node.states()) ticks = state.ticks

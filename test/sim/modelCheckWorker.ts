/** A worker thread that model checks one configuration for `npm run sim -- --model-check`. */
import { parentPort, workerData } from "node:worker_threads"
import * as Effect from "effect/Effect"
import type { WorkerEvent } from "./modelCheck.ts"
import { SMALL_GROUPS } from "./smallGroups.ts"

const post = (event: WorkerEvent): void => parentPort!.postMessage(event)

const { name, seconds } = workerData as { readonly name: string; readonly seconds: number }
const check = SMALL_GROUPS[name]!.check({
  cpuSecondsMax: seconds,
  onProgress: (soFar) => post({ kind: "progress", soFar })
})
await Effect.runPromise(
  Effect.match(check, {
    onFailure: ({ message }) => post({ kind: "broken", reason: message }),
    onSuccess: (result) => post({ kind: result.isComplete ? "complete" : "open", result })
  })
)

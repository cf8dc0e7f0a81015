/** A thread that searches one group for `npm run sim -- --exhaust`. */
import { parentPort, workerData } from "node:worker_threads"
import * as Effect from "effect/Effect"
import type { News } from "./modelCheck.ts"
import { SMALL_GROUPS } from "./smallGroups.ts"

const tell = (news: News): void => parentPort!.postMessage(news)

const { name, seconds } = workerData as { readonly name: string; readonly seconds: number }
const check = SMALL_GROUPS[name]!.check({
  seconds,
  onProgress: (soFar) => tell({ kind: "progress", soFar })
})
await Effect.runPromise(
  Effect.match(check, {
    onFailure: ({ message }) => tell({ kind: "broken", why: message }),
    onSuccess: (result) => tell({ kind: result.isComplete ? "complete" : "open", result })
  })
)

/** Runs the simulator and the model checker in a worker, so that the page can stop any program. */
import * as Effect from "effect/Effect"
import type { Files } from "../examples.ts"
import { collectChecks } from "./checks.ts"
import type { WorkerEvent } from "./events.ts"
import { followLink, modelCheck, openStepper, previewModelCheck } from "./modelCheck.ts"
import { type Overrides, previewSimulation, replayFailure, simulate } from "./simulate.ts"

/** A worker's first task contains the program. Later tasks continue from its result. */
export type Task =
  | { readonly kind: Command; readonly program: Files; readonly overrides: Overrides }
  | { readonly kind: "replay" }
  | { readonly kind: "follow"; readonly path: string }

/** `preview` draws a fault-free execution without reporting a verdict. */
export type Command = "preview" | "simulate" | "modelCheck" | "step"

const post = (event: WorkerEvent): void => postMessage(event)

const runTask = (task: Task): Effect.Effect<WorkerEvent> => {
  if (task.kind === "replay") return replayFailure()
  if (task.kind === "follow") return followLink(task.path)
  const checks = collectChecks(task.program)
  switch (task.kind) {
    case "preview":
      return Effect.map(
        checks.simulation ? previewSimulation(checks.simulation) : previewModelCheck(checks),
        (diagram) => ({ kind: "preview", diagram })
      )
    case "simulate":
      if (checks.simulation === undefined) throw new Error("no test calls Simulation.check")
      return simulate(checks.simulation, task.overrides, post)
    case "modelCheck":
      return modelCheck(checks, post)
    case "step":
      return openStepper(checks)
  }
}

self.onmessage = ({ data }: MessageEvent<Task>) =>
  Effect.runPromise(Effect.suspend(() => runTask(data))).then(post, (error) =>
    post({ kind: "error", text: `${error}` })
  )

/** Runs the simulator beside the page, which so can stop it, also in a loop that never ends. */
import * as Effect from "effect/Effect"
import { ModelChecker, Simulation } from "quorate/testing"
import type { Files } from "../examples.ts"
import { type Checks, collectChecks } from "./checks.ts"
import { captured } from "./platform.ts"

/** These take the place of options of the test. */
export type Overrides = Pick<Partial<RandomOptions>, "nodes" | "byzantine" | "faults" | "seed"> & {
  readonly runs: number
}
type RandomOptions = Simulation.Options<any>

/** A worker gets one task with a program, and then those that go on with it. */
export type Task =
  | {
      readonly kind: "random" | "search" | "step"
      readonly program: Files
      readonly choices: Overrides
    }
  | { readonly kind: "replay" }
  | { readonly kind: "follow"; readonly path: string }

export type WorkerEvent =
  /** `share` is absent if nobody knows how much is left. */
  | { readonly kind: "progress"; readonly text: string; readonly share?: number }
  | { readonly kind: "passed" | "error"; readonly text: string }
  /** A random run has failed. `page` is its diagram. */
  | { readonly kind: "failed"; readonly text: string; readonly page: string | undefined }
  /** The page on which people choose the next step. */
  | { readonly kind: "situation"; readonly page: string }

const post = (news: WorkerEvent): void => postMessage(news)

/** Steps through the run that has failed. */
let replay: Effect.Effect<WorkerEvent> = Effect.die("no run has failed")

const runSimulation = (
  { random: check }: Checks,
  choices: Overrides
): Effect.Effect<WorkerEvent> => {
  if (check === undefined) throw new Error("no test calls Simulation.check")
  const [protocol, given, property] = check
  const { runs } = choices
  const onProgress = (soFar: Simulation.SimulationResult): void =>
    post({ kind: "progress", text: `${soFar.runs} of ${runs} runs`, share: soFar.runs / runs })
  const options = { ...given, ...choices, onProgress }
  return Effect.match(Simulation.check(protocol, options, property), {
    onSuccess: ({ runs, completed }) => ({
      kind: "passed",
      text: `${runs} runs of ${options.nodes} nodes have passed. They answered ${completed} calls.`
    }),
    onFailure: ({ seed, reason }) => {
      replay = Effect.scoped(
        Effect.flatMap(ModelChecker.replay(protocol, { ...options, seed }, property), followLink)
      )
      return {
        kind: "failed",
        text: `Seed ${seed} fails: ${reason.replace(/([0-9a-f]{4})[0-9a-f]{16,}/g, "$1…")}`,
        page: captured.page
      }
    }
  })
}

/** Opens the page of `ModelChecker.explore` at a path. */
const explore = (checks: Checks, path: string): Effect.Effect<WorkerEvent> => {
  const [protocol, given, ...properties] = checks.everyOrder ?? deriveModelCheck(checks)
  const onProgress = ({ states, depth }: ModelChecker.Progress): void =>
    post({ kind: "progress", text: `${states} situations, with up to ${depth} steps` })
  const served = ModelChecker.explore(protocol, { ...given, onProgress }, ...properties)
  return Effect.scoped(Effect.andThen(served, followLink(path)))
}

/** People can also step through the group of random runs. If any node lies, it is the last. */
const deriveModelCheck = ({ random: check }: Checks): NonNullable<Checks["everyOrder"]> => {
  if (check === undefined) throw new Error("no test calls Simulation.check or ModelChecker.check")
  const [protocol, { nodes, calls = {}, clients = [], byzantine }] = check
  if (nodes === undefined) throw new Error("cannot step through a group file: set `nodes` instead")
  const group = { nodes, calls, clients, ...(byzantine !== undefined && { byzantine: [nodes] }) }
  return [protocol, group, () => ({ holds: true })]
}

const followLink = (path: string): Effect.Effect<WorkerEvent> =>
  Effect.flatMap(
    Effect.suspend(() => captured.answer!(path)),
    (answer) =>
      "address" in answer
        ? followLink(answer.address)
        : Effect.succeed({ kind: "situation", page: answer.page })
  )

const runTask = (task: Task): Effect.Effect<WorkerEvent> => {
  switch (task.kind) {
    case "random":
      return runSimulation(collectChecks(task.program), task.choices)
    case "search":
      return explore(collectChecks(task.program), "find")
    case "step":
      return explore(collectChecks(task.program), "")
    case "replay":
      return replay
    case "follow":
      return followLink(task.path)
  }
}

self.onmessage = ({ data }: MessageEvent<Task>) =>
  Effect.runPromise(Effect.suspend(() => runTask(data))).then(post, (error) =>
    post({ kind: "error", text: `${error}` })
  )

/** Runs the simulator beside the page, which so can stop it, also in a loop that never ends. */
import * as Effect from "effect/Effect"
import { Exhaustive, Simulation } from "quorate/testing"
import type { Files } from "../examples.ts"
import { type Checks, checksIn } from "./checks.ts"
import { kept } from "./platform.ts"

/** These take the place of options of the test. */
export type Choices = Pick<Partial<RandomOptions>, "nodes" | "byzantine" | "faults" | "seed"> & {
  readonly runs: number
}
type RandomOptions = Simulation.Options<any>

/** A worker gets one task with a program, and then those that go on with it. */
export type Task =
  | {
      readonly kind: "random" | "search" | "step"
      readonly program: Files
      readonly choices: Choices
    }
  | { readonly kind: "replay" }
  | { readonly kind: "follow"; readonly path: string }

export type News =
  /** `share` is absent if nobody knows how much is left. */
  | { readonly kind: "progress"; readonly text: string; readonly share?: number }
  | { readonly kind: "passed" | "error"; readonly text: string }
  /** A random run has failed. `page` is its diagram. */
  | { readonly kind: "failed"; readonly text: string; readonly page: string | undefined }
  /** The page on which people choose the next step. */
  | { readonly kind: "situation"; readonly page: string }

const tell = (news: News): void => postMessage(news)

/** Steps through the run that has failed. */
let replay: Effect.Effect<News> = Effect.die("no run has failed")

const random = ({ random: check }: Checks, choices: Choices): Effect.Effect<News> => {
  if (check === undefined) throw new Error("no test calls Simulation.check")
  const [protocol, given, property] = check
  const { runs } = choices
  const onProgress = (soFar: Simulation.Simulated): void =>
    tell({ kind: "progress", text: `${soFar.runs} of ${runs} runs`, share: soFar.runs / runs })
  const options = { ...given, ...choices, onProgress }
  return Effect.match(Simulation.check(protocol, options, property), {
    onSuccess: ({ runs, decided }) => ({
      kind: "passed",
      text: `${runs} runs of ${options.nodes} nodes have passed. They answered ${decided} calls.`
    }),
    onFailure: ({ seed, why }) => {
      replay = Effect.scoped(
        Effect.flatMap(Exhaustive.replay(protocol, { ...options, seed }, property), follow)
      )
      return {
        kind: "failed",
        text: `Seed ${seed} fails: ${why.replace(/([0-9a-f]{4})[0-9a-f]{16,}/g, "$1…")}`,
        page: kept.page
      }
    }
  })
}

/** Opens the page of `Exhaustive.explore` at a path. */
const explore = (checks: Checks, path: string): Effect.Effect<News> => {
  const [protocol, given, ...properties] = checks.everyOrder ?? withoutSearch(checks)
  const onProgress = ({ states, depth }: Exhaustive.Progress): void =>
    tell({ kind: "progress", text: `${states} situations, with up to ${depth} steps` })
  const served = Exhaustive.explore(protocol, { ...given, onProgress }, ...properties)
  return Effect.scoped(Effect.andThen(served, follow(path)))
}

/** People can also step through the group of random runs. If any node lies, it is the last. */
const withoutSearch = ({ random: check }: Checks): NonNullable<Checks["everyOrder"]> => {
  if (check === undefined) throw new Error("no test calls Simulation.check or Exhaustive.check")
  const [protocol, { nodes, calls = {}, clients = [], byzantine }] = check
  if (nodes === undefined) throw new Error("cannot step through a group file: set `nodes` instead")
  const group = { nodes, calls, clients, ...(byzantine !== undefined && { byzantine: [nodes] }) }
  return [protocol, group, () => ({ holds: true })]
}

const follow = (path: string): Effect.Effect<News> =>
  Effect.flatMap(
    Effect.suspend(() => kept.answer!(path)),
    (answer) =>
      "address" in answer
        ? follow(answer.address)
        : Effect.succeed({ kind: "situation", page: answer.page })
  )

const carryOut = (task: Task): Effect.Effect<News> => {
  switch (task.kind) {
    case "random":
      return random(checksIn(task.program), task.choices)
    case "search":
      return explore(checksIn(task.program), "find")
    case "step":
      return explore(checksIn(task.program), "")
    case "replay":
      return replay
    case "follow":
      return follow(task.path)
  }
}

self.onmessage = ({ data }: MessageEvent<Task>) =>
  Effect.runPromise(Effect.suspend(() => carryOut(data))).then(tell, (error) =>
    tell({ kind: "error", text: `${error}` })
  )

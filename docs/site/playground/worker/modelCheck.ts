/** Runs a test's `ModelChecker.check`, and serves the pages of the stepper. */
import * as Effect from "effect/Effect"
import { ModelChecker, type Verdict } from "quorate/testing"
import { FIND_PATH } from "../../../../src/testing/model-checker/explorerPage.ts"
import { formatCount } from "../formatCount.ts"
import type { Checks } from "./checks.ts"
import type { Diagram, WorkerEvent } from "./events.ts"
import { captured } from "./platform.ts"

type Check = NonNullable<Checks["modelCheck"]>

export const modelCheck = (
  checks: Checks,
  report: (event: WorkerEvent) => void
): Effect.Effect<WorkerEvent> => {
  const [protocol, testOptions, ...properties] = getCheck(checks)
  const onProgress = ({ states, depth }: { states: number; depth: number }): void =>
    report({
      kind: "progress",
      text: `Model checking: ${formatCount(states, "state")}, depth ${depth}`
    })
  const check: Check = [protocol, { ...testOptions, onProgress }, ...properties]
  return Effect.matchEffect(ModelChecker.check(...check), {
    onFailure: ({ reason, trace }) =>
      trace.length === 0
        ? Effect.succeed<WorkerEvent>({ kind: "failed", text: reason })
        : Effect.map(
            drawState(check, FIND_PATH),
            (diagram): WorkerEvent => ({
              kind: "failed",
              text: `Found a counterexample with ${formatCount(trace.length, "step")}: ${reason}`,
              diagram
            })
          ),
    onSuccess: (result) => Effect.map(drawFirstReply(check), (reply) => toEvent(result, reply))
  })
}

const toEvent = (
  { states, isComplete, boundsReached }: ModelChecker.CheckResult,
  reply: Diagram | undefined
): WorkerEvent => {
  const count = formatCount(states, "state")
  const hint =
    boundsReached.length === 0
      ? ""
      : ` To explore more states, raise ${boundsReached.join(" and ")} in the test.`
  if (!isComplete) {
    const text = `The search is incomplete, but it found no violation in ${count}.${hint}`
    return { kind: "inconclusive", text, diagram: reply }
  }
  const caption = "The diagram shows the shortest execution in which a node replies."
  return { kind: "passed", text: `No violation in ${count}. ${caption}${hint}`, diagram: reply }
}

export const previewModelCheck = (checks: Checks): Effect.Effect<Diagram | undefined> =>
  drawFirstReply(getCheck(checks))

export const openStepper = (checks: Checks): Effect.Effect<WorkerEvent> =>
  Effect.map(drawState(getCheck(checks), ""), (diagram) => ({ kind: "step", diagram }))

/** Follows a link on the stepper's current page. */
export const followLink = (path: string): Effect.Effect<WorkerEvent> =>
  Effect.map(loadPage(path), (diagram) => ({ kind: "step", diagram }))

/**
 * Returns the test's model check. If there is only a simulation, the stepper uses its group, with
 * the last node as the Byzantine one.
 */
const getCheck = ({ modelCheck, simulation }: Checks): Check => {
  if (modelCheck !== undefined) return modelCheck
  if (simulation === undefined)
    throw new Error("no test calls Simulation.check or ModelChecker.check")
  const [protocol, { nodes, calls = {}, clients = [], byzantine }] = simulation
  if (nodes === undefined) throw new Error("cannot step through a group file: set `nodes` instead")
  const group = { nodes, calls, clients, ...(byzantine !== undefined && { byzantine: [nodes] }) }
  return [protocol, group]
}

/** Draws the shortest execution in which a node replies without help from Byzantine nodes. */
const drawFirstReply = (check: Check): Effect.Effect<Diagram | undefined> =>
  Effect.gen(function* () {
    const [protocol, options] = check
    const methods = Object.keys(options.calls ?? {})
    // The shortest counterexample to "no node replies" is the execution that we want.
    const isSilent = ({ replies, operations }: ModelChecker.GroupState<any>): Verdict =>
      methods.some((method) => replies(method).length > 0) ||
      operations.some(({ outcome }) => outcome.kind === "ok")
        ? { holds: false, reason: "a node replied" }
        : { holds: true }
    yield* startStepper([protocol, { ...options, byzantineMessages: () => false }, isSilent])
    const found = yield* captured.handler!(FIND_PATH)
    return "address" in found ? yield* drawState(check, found.address) : undefined
  })

const startStepper = (check: Check): Effect.Effect<unknown> =>
  Effect.scoped(ModelChecker.explore(...check))

const drawState = (check: Check, path: string): Effect.Effect<Diagram> =>
  Effect.andThen(startStepper(check), loadPage(path))

const loadPage = (path: string): Effect.Effect<Diagram> =>
  Effect.flatMap(
    Effect.suspend(() => captured.handler!(path)),
    (response) =>
      "address" in response
        ? loadPage(response.address)
        : Effect.succeed({ kind: "stepper", html: response.page })
  )

/**
 * Makes the `timeout` option follow Effect's `Clock`.
 *
 * Real clients time their calls with the system's timers, which costs no fiber per call. A caller
 * that has replaced the `Clock`, as `TestClock` does, also gets a timer on that clock. The real
 * timer keeps running, because the nodes enforce the deadline in real time too.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { CallPort, CallSpec } from "../callTypes.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

const DEFAULT_CLOCK = Context.get(Context.empty(), Clock.Clock)

export const hasCustomClock = (fiber: AnyFiber): boolean =>
  fiber.getRef(Clock.Clock) !== DEFAULT_CLOCK

/** Returns a port whose calls time out by the `Clock` of `fiber`. */
export const followClock = (port: CallPort, fiber: AnyFiber): CallPort => {
  if (port.usesRealTime !== true || !hasCustomClock(fiber)) return port
  const { context } = fiber
  return {
    get system() {
      return port.system
    },
    nodes: () => port.nodes(),
    start: (spec) => {
      let stopTimer: (() => void) | undefined
      let isDone = false
      const end = port.start({
        ...spec,
        // The calls of a bundle time out together, which only the real timer guarantees.
        bundling: undefined,
        done: (result) => {
          isDone = true
          stopTimer?.()
          spec.done(result)
        }
      })
      const timeOut = Effect.map(waitForTimeout(port, spec), () => end("deadline_exceeded"))
      if (!isDone) stopTimer = Effect.runCallbackWith(context)(timeOut)
      return () => {
        stopTimer?.()
        end()
      }
    }
  }
}

/** A connected node answers a long poll in real time, however far the `Clock` has jumped. */
const waitForTimeout = <R, A>(port: CallPort, spec: CallSpec<R, A>): Effect.Effect<void> => {
  const { timeoutMs, isLongPoll, targets } = spec
  const isConnected = () => port.nodes().some(({ node, isUp }) => isUp && targets.includes(node))
  // `Effect.repeat` would add Effect's schedules to every client's bundle.
  return Effect.flatMap(Effect.sleep(timeoutMs), () =>
    isLongPoll === true && isConnected() ? waitForTimeout(port, spec) : Effect.void
  )
}

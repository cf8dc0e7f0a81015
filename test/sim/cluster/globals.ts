/**
 * Redirects timers, clocks and randomness to the simulated process that calls them.
 *
 * A simulation shares its globals with the test runner, so each patched function keeps its original
 * behavior when it is called from outside a simulated process. The patches are removed when the
 * last simulation in the thread ends.
 */
import crypto from "node:crypto"
import { syncBuiltinESMExports } from "node:module"
import timers from "node:timers/promises"
import { toHex } from "../../../src/base/bytes.ts"
import { currentProcess, type SimProcess } from "./scheduler.ts"

/** The virtual duration of one turn of the event loop. */
const TURN_MS = 0.02
const RANDOM_RANGE = 2 ** 32

class SimTimer {
  isCanceled = false

  constructor(process: SimProcess, ms: number, action: () => void, repeats = false) {
    const fire = (): void => {
      if (this.isCanceled) return
      if (repeats) process.after(ms, fire)
      action()
    }
    process.after(ms, fire)
  }
  ref(): this {
    return this
  }
  unref(): this {
    return this
  }
}

/** Node.js raises every delay to at least one millisecond. */
const clampDelay = (ms: number | undefined): number => Math.max(1, ms || 0)

const sleep = (process: SimProcess, ms: number, value: unknown, signal?: AbortSignal) =>
  new Promise((resolve, reject) => {
    const abort = (): void => {
      const error = new Error("The operation was aborted", { cause: signal?.reason })
      reject(Object.assign(error, { name: "AbortError", code: "ABORT_ERR" }))
    }
    if (signal?.aborted) return abort()
    signal?.addEventListener("abort", abort, { once: true })
    process.after(clampDelay(ms), () => {
      signal?.removeEventListener("abort", abort)
      resolve(value)
    })
  })

/**
 * Like `AbortSignal.any`, but only the sources refer to the result. Node.js itself keeps a combined
 * signal alive while it has listeners, and a killed process never removes its listeners.
 */
const combineSignals = (sources: ReadonlyArray<AbortSignal>): AbortSignal => {
  const controller = new AbortController()
  const abortIfDue = (): void => {
    const aborted = sources.find((source) => source.aborted)
    if (aborted === undefined) return
    for (const source of sources) source.removeEventListener("abort", abortIfDue)
    controller.abort(aborted.reason)
  }
  for (const source of sources) source.addEventListener("abort", abortIfDue)
  abortIfDue()
  return controller.signal
}

type Restore = () => void
type Replacement = (process: SimProcess, args: Array<any>, original: () => unknown) => unknown

const define = (owner: object, key: string, descriptor: PropertyDescriptor): Restore => {
  const before = Object.getOwnPropertyDescriptor(owner, key)
  Object.defineProperty(owner, key, { configurable: true, ...descriptor })
  return () => {
    if (before === undefined) Reflect.deleteProperty(owner, key)
    else Object.defineProperty(owner, key, before)
  }
}

const intercept = <Owner extends object>(
  owner: Owner,
  key: keyof Owner & string,
  simulated: Replacement
): Restore => {
  const value = new Proxy(owner[key] as () => unknown, {
    apply: (target, self, args) => {
      const process = currentProcess()
      const original = () => Reflect.apply(target, self, args)
      return process === undefined ? original() : simulated(process, args, original)
    }
  })
  return define(owner, key, { value, writable: true })
}

const cancel: Replacement = (_, [timer], original) => {
  if (timer instanceof SimTimer) timer.isCanceled = true
  else original()
}

const install = (): ReadonlyArray<Restore> => {
  const { timeOrigin } = performance
  return [
    intercept(globalThis, "setTimeout", (process, [action, ms, ...args]) => {
      return new SimTimer(process, clampDelay(ms), () => action(...args))
    }),
    intercept(globalThis, "setInterval", (process, [action, ms, ...args]) => {
      return new SimTimer(process, clampDelay(ms), () => action(...args), true)
    }),
    intercept(globalThis, "setImmediate", (process, [action, ...args]) => {
      return new SimTimer(process, TURN_MS, () => action(...args))
    }),
    intercept(globalThis, "clearTimeout", cancel),
    intercept(globalThis, "clearInterval", cancel),
    intercept(globalThis, "clearImmediate", cancel),
    intercept(timers, "setTimeout", (process, [ms, value, options]) =>
      sleep(process, ms, value, options?.signal)
    ),
    intercept(AbortSignal, "timeout", (process, [ms]) => {
      const controller = new AbortController()
      const reason = () => new DOMException("The operation timed out", "TimeoutError")
      process.after(clampDelay(ms), () => controller.abort(reason()))
      return controller.signal
    }),
    intercept(AbortSignal, "any", (_, [sources]) => combineSignals([...sources])),

    intercept(Date, "now", (process) => Math.floor(process.timeOrigin + process.uptimeMs)),
    intercept(performance, "now", (process) => process.uptimeMs),
    define(performance, "timeOrigin", { get: () => currentProcess()?.timeOrigin ?? timeOrigin }),

    intercept(Math, "random", ({ random }) => random.below(RANDOM_RANGE) / RANDOM_RANGE),
    intercept(crypto, "randomUUID", ({ random }) =>
      toHex(random.bytes(16)).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-")
    ),
    intercept(globalThis.crypto, "getRandomValues", ({ random }, [array]) => {
      const { buffer, byteOffset, byteLength } = array as Uint8Array
      new Uint8Array(buffer, byteOffset, byteLength).set(random.bytes(byteLength))
      return array
    }),

    intercept(process, "emitWarning", ({ scheduler, name }, [warning]) =>
      scheduler.trace(`${name}: ${warning}`)
    ),
    // An uncaught error crashes only the simulated process that threw it. That process is known
    // because Node.js emits these events in the asynchronous context of the code that failed.
    intercept(process, "emit", (process, [event, error], original) => {
      if (event !== "unhandledRejection" && event !== "uncaughtException") return original()
      process.crashed(error)
      return true
    })
  ]
}

let simulations = 0
let restores: ReadonlyArray<Restore> = []

export const withSimulatedGlobals = async (simulate: () => Promise<void>): Promise<void> => {
  if (simulations++ === 0) {
    restores = install()
    syncBuiltinESMExports()
  }
  try {
    await simulate()
  } finally {
    if (--simulations === 0) {
      for (const restore of restores) restore()
      syncBuiltinESMExports()
    }
  }
}

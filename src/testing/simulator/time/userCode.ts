/**
 * Keeps handlers' Effects deterministic when they use promises, and detects their real I/O.
 *
 * A run is a generator that yields whenever promises must settle before its next event. Its driver
 * drains the microtask queue without letting the event loop turn, so promises settle in the same
 * order every time. Real I/O would never complete, and a virtual timeout would hide that, so an
 * async hook reports it. A run without promises never yields, and neither does a run in a browser.
 */
import * as Effect from "effect/Effect"
import type { Fail } from "../../linearizability/propertyViolation.ts"

/** A computation that yields whenever pending promises must settle before it continues. */
export type Steps<A> = Generator<void, A>

/** Runs a computation to its end. The Effect is synchronous if the computation never yields. */
export const runSteps = <A>(steps: Steps<A>): Effect.Effect<A> =>
  Effect.suspend(() => {
    let next = steps.next()
    if (next.done === true) return Effect.succeed(next.value)
    return Effect.promise(async () => {
      while (next.done !== true) {
        // A tick that a microtask schedules runs once the microtask queue is empty.
        await Promise.resolve()
        await new Promise((resolve) => globalThis.process.nextTick(resolve))
        next = steps.next()
      }
      return next.value
    })
  })

/** The kinds of asynchronous resources that settle without a turn of the event loop. */
const MICROTASKS = new Set(["PROMISE", "Microtask", "TickObject"])
const CONSOLE_METHODS = ["debug", "error", "info", "log", "warn"] as const

type OnResource = (type: string, resource: object) => void

const asyncHooks = globalThis.process?.getBuiltinModule?.("node:async_hooks")
/** Follows promises, so that concurrent runs and the test runner are not blamed for each other. */
const current = asyncHooks && new asyncHooks.AsyncLocalStorage<OnResource>()

/** The runs that have started an Effect and have not ended. They share one async hook. */
const watched = new Set<UserCode>()
let stopWatching: (() => void) | undefined

const startWatching = (): (() => void) | undefined => {
  if (asyncHooks === undefined || current === undefined) return undefined
  const { AsyncResource, createHook } = asyncHooks
  const hook = createHook({
    init: (_id, type, _trigger, resource) => {
      // Libraries such as Effect create an `AsyncResource` only to carry a context.
      if (MICROTASKS.has(type) || !(resource instanceof AsyncResource))
        current.getStore()?.(type, resource)
    }
  }).enable()
  // Printing starts I/O as well, but nothing waits for it.
  const { console } = globalThis
  const originals = CONSOLE_METHODS.map((name) => [name, console[name]] as const)
  for (const [name, print] of originals)
    console[name] = (...values) => current.exit(() => print.apply(console, values))
  // A write to a connection that is already open creates no asynchronous resource.
  const { process } = globalThis
  const { prototype } = process.getBuiltinModule("node:net").Socket
  const { write } = prototype
  prototype.write = function (this: typeof prototype, ...args: Parameters<typeof write>) {
    if (this !== process.stdout && this !== process.stderr)
      current.getStore()?.("socket write", this)
    return write.apply(this, args)
  } as typeof write
  return () => {
    hook.disable()
    prototype.write = write
    for (const [name, print] of originals) console[name] = print
  }
}

/** Runs the user's Effects within one simulation run. */
export class UserCode {
  private readonly fail: Fail
  private usesPromises = false
  private hasRun = false
  private readonly cryptoJobs: Array<{ name: string; type: string; job: object }> = []

  constructor(fail: Fail) {
    this.fail = fail
  }

  /** @param name describes the code in an error, as in "the handler of Submit on node 1" */
  run(name: string, code: () => void): void {
    if (watched.size === 0) stopWatching = startWatching()
    watched.add(this)
    this.enter((type, resource) => this.onResource(name, type, resource), code)
  }

  /** Returns a callback that continues the code that is running now. */
  bind<Args extends Array<unknown>>(code: (...args: Args) => void): (...args: Args) => void {
    const onResource = current?.getStore()
    return (...args) => this.enter(onResource, () => code(...args))
  }

  /** Returns true if promises may have become ready since the last call. */
  mustSettle(): boolean {
    if (!this.hasRun) return false
    this.hasRun = false
    // Synchronous cryptography creates a job too. Only an asynchronous job then gets a callback.
    for (const { name, type, job } of this.cryptoJobs.splice(0))
      if ("ondone" in job) this.reportIo(name, type)
    return this.usesPromises
  }

  close(): void {
    if (watched.delete(this) && watched.size === 0) stopWatching?.()
  }

  private enter(onResource: OnResource | undefined, code: () => void): void {
    this.hasRun = true
    if (current === undefined || onResource === undefined) code()
    else current.run(onResource, code)
  }

  private onResource(name: string, type: string, resource: object): void {
    this.hasRun = true
    if (MICROTASKS.has(type)) this.usesPromises = true
    else if (type.endsWith("REQUEST")) this.cryptoJobs.push({ name, type, job: resource })
    else this.reportIo(name, type)
  }

  private reportIo(name: string, resource: string): void {
    const hint =
      resource === "Timeout" || resource === "Immediate"
        ? "wait with Effect.sleep, or replace the service that sets the timer"
        : "replace the service that uses the network, files or threads"
    const detail = `${name} started an asynchronous ${resource}; ${hint} in \`stubs\``
    this.fail({ property: "real I/O", detail })
  }
}

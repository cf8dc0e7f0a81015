/** Wraps a protocol's handlers, for example to check that they are deterministic and pure. */

import { bytesEqual } from "../../../base/bytes.ts"
import { mark } from "../../../base/coverageMark.ts"
import { isDate } from "../../../base/realm.ts"
import {
  type Codec,
  type HandlerFunction,
  HOOKS,
  type HookName,
  type IsEffect,
  type MethodSpec,
  type ProtocolSpec
} from "../types/protocol.ts"
import { InvalidStepError } from "./directives.ts"
import { wrapRules } from "./rules.ts"

/** Identifies a handler within its protocol. */
export type HandlerInfo =
  | { readonly kind: "method"; readonly method: MethodSpec; readonly rule: string }
  | { readonly kind: "hook" | "timer"; readonly name: string }

export type HandlerWrapper = (run: HandlerFunction, info: HandlerInfo) => HandlerFunction

/** Returns a copy of a protocol in which `wrap` is applied to every handler, hook and timer. */
export const wrapHandlers = (spec: ProtocolSpec, wrap: HandlerWrapper): ProtocolSpec => {
  const methods = spec.methods.map((method) => ({
    ...method,
    handler: wrapRules(method.handler, (run, rule) => wrap(run, { kind: "method", method, rule }))
  }))
  const { stateful } = spec
  if (stateful === undefined) return { ...spec, methods }
  const hooks: { [Name in HookName]?: HandlerFunction } = {}
  for (const name of HOOKS) {
    const hook = stateful[name]
    if (hook !== undefined) hooks[name] = wrap(hook, { kind: "hook", name })
  }
  const timers = Object.fromEntries(
    Object.entries(stateful.timers ?? {}).map(([name, timer]) => [
      name,
      wrap(timer, { kind: "timer", name })
    ])
  )
  return { ...spec, methods, stateful: { ...stateful, ...hooks, timers } }
}

/**
 * Runs every phase handler, hook and timer twice, and throws if the results differ. Handlers must
 * be pure functions of their context. This check exposes a violation immediately, instead of after
 * a restart.
 */
export const withDeterminismCheck = (spec: ProtocolSpec, isEffect: IsEffect): ProtocolSpec =>
  wrapHandlers(spec, (run, info) =>
    info.kind === "method" && info.method.call !== "phase" ? run : runTwice(run, isEffect)
  )

const runTwice =
  (run: HandlerFunction, isEffect: IsEffect): HandlerFunction =>
  (context) => {
    const first = run(context)
    mark("P13: a handler ran twice")
    const second = run(context)
    if (isEffect(first) ? isEffect(second) : isDeepEqual(first, second)) return first
    throw new InvalidStepError(
      "is not deterministic: it returned different directives for the same input"
    )
  }

/** Deep equality. The order of fields does not matter. */
const isDeepEqual = (a: unknown, b: unknown): boolean => {
  if (Object.is(a, b)) return true
  if (typeof a !== "object" || typeof b !== "object" || a === null || b === null) return false
  if (Object.getPrototypeOf(a) !== Object.getPrototypeOf(b)) return false
  if (a instanceof Uint8Array) return bytesEqual(a, b as Uint8Array)
  if (isDate(a)) return Object.is(a.getTime(), (b as typeof a).getTime())
  if (a instanceof Map || a instanceof Set) {
    return isDeepEqual([...a], [...(b as Iterable<unknown>)])
  }
  const keys = Object.keys(a)
  const [left, right] = [a as Fields, b as Fields]
  return (
    keys.length === Object.keys(b).length &&
    keys.every((key) => Object.hasOwn(b, key) && isDeepEqual(left[key], right[key]))
  )
}
interface Fields {
  readonly [key: string]: unknown
}

/**
 * Makes handlers throw if they modify a message or the protocol's state. Decoded messages are
 * shared between votes, and only `evolve` may modify the state.
 */
export const withMutationCheck = (spec: ProtocolSpec): ProtocolSpec => {
  const methods = spec.methods.map((it) => ({ ...it, input: makeFrozenCodec(it.input) }))
  return wrapHandlers({ ...spec, methods }, withReadOnlyState)
}

const makeFrozenCodec = (codec: Codec): Codec => ({
  ...codec,
  decode: (bytes) => deepFreeze(codec.decode(bytes))
})

/** Freezes a value recursively, except for typed arrays, which cannot be frozen. */
const deepFreeze = <T extends object>(value: T): T => {
  if (ArrayBuffer.isView(value) || Object.isFrozen(value)) return value
  Object.freeze(value)
  for (const part of Object.values(value)) {
    if (typeof part === "object" && part !== null) deepFreeze(part)
  }
  return value
}

const withReadOnlyState =
  (run: HandlerFunction): HandlerFunction =>
  (context) =>
    run({ ...context, state: toReadOnly(context.state) })

const views = new WeakMap<object, object>()

/** Returns a deep view that throws on writes. It does not protect objects inside a `Set`. */
const toReadOnly = (value: unknown): unknown => {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return value
  let view = views.get(value)
  if (view !== undefined) return view
  view = new Proxy(value, READ_ONLY)
  // A handler may store a view with `update`, which must not add a layer each time.
  views.set(value, view).set(view, view)
  return view
}

const throwOnWrite = (): never => {
  throw new TypeError(
    "state is read-only in handlers; return a persist or update directive to change it"
  )
}
const READ_ONLY: ProxyHandler<object> = {
  get: (target, key) => {
    const part = Reflect.get(target, key, target)
    if (typeof part === "object") {
      const descriptor = Reflect.getOwnPropertyDescriptor(target, key)
      // A proxy must return a constant property unchanged.
      return descriptor?.configurable === false && descriptor.writable === false
        ? part
        : toReadOnly(part)
    }
    if (typeof part !== "function") return part
    if (isDate(target)) return String(key).startsWith("set") ? throwOnWrite : part.bind(target)
    if (!(target instanceof Map || target instanceof Set)) return part
    if (key === "set" || key === "add" || key === "delete" || key === "clear") return throwOnWrite
    if (target instanceof Set || key === "has" || key === "keys") return part.bind(target)
    if (key === "get") return (at: unknown) => toReadOnly(target.get(at))
    // The remaining methods expose every value, so run them on a copy that has read-only values.
    return part.bind(new Map(Array.from(target, ([at, value]) => [at, toReadOnly(value)])))
  },
  set: throwOnWrite,
  defineProperty: throwOnWrite,
  deleteProperty: throwOnWrite
}

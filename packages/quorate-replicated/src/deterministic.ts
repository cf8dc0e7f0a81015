/**
 * Replaces `Date`, `Math.random` and the time zone while a command runs. Commands are synchronous,
 * so no other code observes the replaced globals.
 */
import { Prng } from "../../../src/base/prng.ts"
import { sha256 } from "../../../src/base/sha256.ts"
import { encoder } from "../../../src/base/utf8.ts"

const RealDate = Date
let atMs = 0
/** The process's time zone, saved while a command runs in UTC. */
let savedZone: { readonly zone: string | undefined } | undefined
/** Whether every replica executes the current command, which must then use the same time zone. */
let isDeterministic = false

/** Switches lazily, because changing the time zone costs 0.1 ms and many commands use no date. */
const switchToUtc = (): void => {
  if (!isDeterministic || savedZone !== undefined) return
  savedZone = { zone: process.env["TZ"] }
  process.env["TZ"] = "UTC"
}

const getClusterTime = (): number => atMs

/**
 * Stands in for `Date`. It is a proxy rather than a subclass, so that it creates ordinary dates,
 * and so that `instanceof Date` in a command also holds for dates that were created elsewhere.
 */
const ClusterDate: DateConstructor = new Proxy(RealDate, {
  construct: (target, args, newTarget) => {
    switchToUtc()
    const dateClass = newTarget === ClusterDate ? target : newTarget
    return Reflect.construct(target, args.length === 0 ? [atMs] : args, dateClass)
  },
  apply: () => String(new ClusterDate()),
  get: (target, key) => {
    if (key === "parse") switchToUtc()
    return key === "now" ? getClusterTime : Reflect.get(target, key)
  }
})

/** Runs a command with `Date` frozen at `timeMs`, the time that its log entry records. */
export const runAtTime = <A>(timeMs: number, run: () => A): A => {
  const { Date: before } = globalThis
  atMs = timeMs
  globalThis.Date = ClusterDate
  try {
    return run()
  } finally {
    globalThis.Date = before
  }
}

/**
 * Runs a command with a clock, a time zone and random numbers that are the same on every machine,
 * and then restores the originals.
 * @param name seeds the random numbers
 */
export const runDeterministic = <A>(timeMs: number, name: string, run: () => A): A => {
  const { random: realRandom } = Math
  let prng: Prng | undefined
  Math.random = () => {
    prng ??= new Prng(deriveSeed(name))
    return prng.below(RANDOM_RANGE) / RANDOM_RANGE
  }
  isDeterministic = true
  try {
    return runAtTime(timeMs, run)
  } finally {
    Math.random = realRandom
    isDeterministic = false
    if (savedZone !== undefined) restoreZone(savedZone.zone)
    savedZone = undefined
  }
}
const RANDOM_RANGE = 2 ** 32

const restoreZone = (zone: string | undefined): void => {
  if (zone === undefined) Reflect.deleteProperty(process.env, "TZ")
  else process.env["TZ"] = zone
}

/** Derives a 53-bit seed. With 32 bits, two of any 100,000 commands would probably share one. */
const deriveSeed = (name: string): number => {
  const { buffer, byteOffset } = sha256(encoder.encode(name))
  return Number(new DataView(buffer, byteOffset).getBigUint64(0) >> 11n)
}

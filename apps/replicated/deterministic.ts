import { Prng } from "../../src/base/prng.ts"
import { sha256 } from "../../src/base/sha256.ts"
import { encoder } from "../../src/base/utf8.ts"

const RealDate = Date
let atMs = 0
/** The time zone of this machine, while a command has that of the group. */
let own: { readonly zone: string | undefined } | undefined
/** All instances run the command, and must find the same hour. */
let isEverywhere = false
class AgreedDate extends RealDate {
  constructor(...args: ReadonlyArray<never>) {
    // A change of the zone costs 0.1 ms, and few commands ask for the hour.
    if (isEverywhere && own === undefined) {
      own = { zone: process.env["TZ"] }
      process.env["TZ"] = "UTC"
    }
    super(...((args.length === 0 ? [atMs] : args) as [number]))
  }
  static override now(): number {
    return atMs
  }
}
// Errors name the class.
Object.defineProperty(AgreedDate, "name", { value: "Date" })

/** Runs a command at a time of the group. `Date` tells that time until the command returns. */
export const atTime = <A>(timeMs: number, run: () => A): A => {
  const { Date: before } = globalThis
  atMs = timeMs
  globalThis.Date = AgreedDate as DateConstructor
  try {
    return run()
  } finally {
    globalThis.Date = before
  }
}

/**
 * Runs a command with a clock, a time zone and random numbers that are the same on every machine.
 * They are those of the process again when the command returns.
 * @param name gives the random numbers
 */
export const agreed = <A>(timeMs: number, name: string, run: () => A): A => {
  const { random: realRandom } = Math
  let numbers: Prng | undefined
  Math.random = () => {
    numbers ??= new Prng(seedOf(name))
    return numbers.below(RANGE) / RANGE
  }
  isEverywhere = true
  try {
    return atTime(timeMs, run)
  } finally {
    Math.random = realRandom
    isEverywhere = false
    if (own !== undefined) leaveZone(own.zone)
    own = undefined
  }
}
const RANGE = 2 ** 32

const leaveZone = (zone: string | undefined): void => {
  if (zone === undefined) Reflect.deleteProperty(process.env, "TZ")
  else process.env["TZ"] = zone
}

/** Derives a 53-bit seed. With 32 bits, two of any 100,000 commands would probably share one. */
const seedOf = (name: string): number => {
  const { buffer, byteOffset } = sha256(encoder.encode(name))
  return Number(new DataView(buffer, byteOffset).getBigUint64(0) >> 11n)
}

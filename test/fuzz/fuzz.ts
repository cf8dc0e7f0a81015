/**
 * A mutation-based fuzzer for decoders. It runs a target on its valid corpus and then on mutations
 * of that corpus. It then repeats parts of the inputs up to the maximum message size. An input is a
 * finding if the target throws, is too slow or retains too much memory. Findings are saved as
 * files, so that they can be replayed as regression tests.
 */
import { createHash } from "node:crypto"
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { DECODING_LIMITS, LIMITS } from "../../src/base/limits.ts"
import { Prng } from "../../src/base/prng.ts"
import { enlarge, mutateBytes } from "./mutate.ts"

/** A decoder together with the checks on its results. */
export interface Target {
  readonly name: string
  /** The cost of an input relative to the cheapest target. Costlier targets get fewer inputs. */
  readonly cost: number
  /** Generates valid inputs from a seed. */
  readonly corpus: (seed: number) => ReadonlyArray<Uint8Array> | Promise<ReadonlyArray<Uint8Array>>
  /** Mutates the decoded value, to reach cases that byte-level mutations would rarely find. */
  readonly mutate?: (random: Prng, bytes: Uint8Array) => Uint8Array
  /** Returns whether the bytes were accepted. Throws if a check fails. */
  readonly run: (bytes: Uint8Array) => boolean
  /** Returns what a node would keep of an accepted input. By default, it keeps nothing. */
  readonly retain?: (bytes: Uint8Array) => unknown
  /** The memory that the node accounts for besides the input's size. Defaults to none. */
  readonly measure?: (bytes: Uint8Array) => number
}

export interface Outcome {
  readonly target: string
  readonly inputs: number
  /** The number of inputs that the decoder accepted. */
  readonly accepted: number
  readonly seconds: number
  /** The duration of the slowest input, in milliseconds. */
  readonly worstMs: number
  /** Memory in use after a tenth of the inputs, and at the end, in bytes. */
  readonly memory: readonly [number, number]
  readonly finding?: { readonly what: string; readonly file: string }
}

export interface FuzzOptions {
  readonly inputs: number
  readonly seed: number
  /** The directory in which findings are saved. */
  readonly folder?: string
}

/** The probability that an accepted input joins the corpus and is mutated further. */
const KEPT_PER_MILLE = 20
const KEPT_BYTES_MAX = 1_024
const SMALL_BYTES = 1_024
const LARGE_MAX = 3
/**
 * The time limit per input for a target of cost 1. A slower input is measured again, because
 * garbage collection may have delayed it.
 */
const SLOW_MS = 20
const REMEASUREMENTS = 5
export const FINDINGS_DIR = fileURLToPath(new URL("./findings/", import.meta.url))

/** The sizes of large inputs: the default maximum of a phase message, and of any message. */
const LARGE_BYTES = [DECODING_LIMITS.phaseBytesDefault, LIMITS.bodyBytesMax]
/** The number of large inputs of each size. */
const LARGE_INPUTS = 8
/** The limits on a large input. The time is for a target of cost 1. */
const NANOSECONDS_PER_BYTE = 500
const RETAINED_PER_BYTE = 2
/** The variation in the size of the heap, for example from compiled code. */
const NOISE_BYTES = 524_288

/** An input exceeded a limit on time or memory. It is saved whole, as a part would cost less. */
class CostlyInputError extends Error {}

export const fuzz = async (
  target: Target,
  { inputs, seed, folder = FINDINGS_DIR }: FuzzOptions
): Promise<Outcome> => {
  const random = new Prng(seed)
  const valid = limitLargeInputs(await target.corpus(seed))
  const corpus = [...valid]
  const slowMs = SLOW_MS * target.cost
  const startMs = performance.now()
  let [accepted, worstMs, early] = [0, 0, 0]
  const outcome = (finding?: Outcome["finding"]): Outcome => ({
    target: target.name,
    inputs,
    accepted,
    seconds: (performance.now() - startMs) / 1000,
    worstMs,
    memory: [early, memoryUsed()],
    ...(finding && { finding })
  })
  for (let i = 0; i < inputs; i++) {
    if (i === Math.ceil(inputs / 10)) early = memoryUsed()
    const bytes = i < valid.length ? valid[i]! : nextInput(target, random, corpus, valid)
    const beginMs = performance.now()
    try {
      const isAccepted = target.run(bytes)
      if (isAccepted) accepted++
      else if (i < valid.length) throw new Error("valid input was rejected")
      const tookMs = performance.now() - beginMs
      worstMs = Math.max(worstMs, tookMs < slowMs ? tookMs : measureCpuMs(target, bytes))
      if (worstMs >= slowMs)
        throw new CostlyInputError(`an input of ${bytes.length} bytes took ${worstMs} ms`)
      if (isAccepted && bytes.length <= KEPT_BYTES_MAX && random.chance(KEPT_PER_MILLE)) {
        corpus[random.below(corpus.length)] = bytes
      }
    } catch (thrown) {
      return outcome(saveFinding(folder, target, bytes, thrown))
    }
  }
  const small = outcome()
  for (const size of LARGE_BYTES) {
    for (let i = 0; i < LARGE_INPUTS; i++) {
      const bytes = enlarge(random, random.pick(valid), size)
      try {
        checkLargeInput(target, bytes)
      } catch (thrown) {
        return { ...small, finding: saveFinding(folder, target, bytes, thrown) }
      }
    }
  }
  return small
}

const checkLargeInput = (target: Target, bytes: Uint8Array): void => {
  const { run, cost, retain, measure } = target
  const beginMs = performance.now()
  const isAccepted = run(bytes)
  const slowMs = (cost * NANOSECONDS_PER_BYTE * bytes.length) / 1e6
  const tookMs = performance.now() - beginMs < slowMs ? 0 : measureCpuMs(target, bytes)
  if (tookMs > Math.max(slowMs, SLOW_MS))
    throw new CostlyInputError(`an input of ${bytes.length} bytes took ${tookMs} ms`)
  if (!isAccepted || retain === undefined) return
  const before = memoryUsed(1)
  const retained = [retain(bytes)]
  const grown = memoryUsed(1) - before
  retained.pop()
  if (grown > RETAINED_PER_BYTE * (bytes.length + (measure?.(bytes) ?? 0)) + NOISE_BYTES)
    throw new CostlyInputError(`an input of ${bytes.length} bytes retained ${grown} bytes`)
}

const nextInput = (
  { mutate }: Target,
  random: Prng,
  corpus: ReadonlyArray<Uint8Array>,
  valid: ReadonlyArray<Uint8Array>
): Uint8Array => {
  const from = random.pick(corpus)
  return mutate !== undefined && random.chance(500)
    ? mutate(random, from)
    : mutateBytes(random, from, valid)
}

/** Drops most large inputs, because many small inputs find more bugs than a few large inputs. */
const limitLargeInputs = (corpus: ReadonlyArray<Uint8Array>): ReadonlyArray<Uint8Array> => {
  const large = corpus.filter(({ length }) => length > SMALL_BYTES)
  return [...corpus.filter((bytes) => !large.includes(bytes)), ...large.slice(0, LARGE_MAX)]
}

/** Returns the lowest CPU time of several runs. Unlike wall-clock time, it ignores machine load. */
const measureCpuMs = (target: Target, bytes: Uint8Array): number => {
  let least = Infinity
  for (let i = 0; i < REMEASUREMENTS; i++) {
    const before = process.threadCpuUsage()
    target.run(bytes)
    const { user, system } = process.threadCpuUsage(before)
    least = Math.min(least, (user + system) / 1000)
  }
  return least
}

/** Returns the bytes in use after garbage collection, or 0 if Node.js lacks `--expose-gc`. */
const memoryUsed = (collections = 3): number => {
  if (globalThis.gc === undefined) return 0
  // Off-heap memory is freed one collection later.
  for (let i = 0; i < collections; i++) globalThis.gc()
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}

const firstLine = (thrown: unknown): string =>
  (thrown instanceof Error ? thrown.message : String(thrown)).split("\n")[0]!

/** Shrinks the input while it still fails with the same message, and saves it to a file. */
const saveFinding = (
  folder: string,
  target: Target,
  bytes: Uint8Array,
  thrown: unknown
): { readonly what: string; readonly file: string } => {
  const what = firstLine(thrown)
  const breaks = (fewer: Uint8Array): boolean => {
    try {
      target.run(fewer)
      return false
    } catch (other) {
      return firstLine(other) === what
    }
  }
  const small =
    thrown instanceof CostlyInputError || bytes.length > SHRUNK_BYTES_MAX
      ? bytes
      : shrink(bytes, breaks)
  const hash = createHash("sha256").update(small).digest("hex").slice(0, 8)
  const file = join(folder, `${target.name}-${hash}.hex`)
  mkdirSync(folder, { recursive: true })
  const lines =
    Buffer.from(small)
      .toString("hex")
      .match(/.{1,80}/g) ?? []
  writeFileSync(file, [`# ${what}`, ...lines, ""].join("\n"))
  return { what, file }
}

const SHRINKS_MAX = 4_000
/** Shrinking a larger input would take minutes. */
const SHRUNK_BYTES_MAX = 65_536

const shrink = (bytes: Uint8Array, fails: (bytes: Uint8Array) => boolean): Uint8Array => {
  let best = bytes
  let tries = 0
  for (let run = best.length >> 1; run >= 1; run >>= 1) {
    for (let at = 0; at < best.length && tries < SHRINKS_MAX; tries++) {
      const fewer = new Uint8Array([...best.subarray(0, at), ...best.subarray(at + run)])
      if (fails(fewer)) best = fewer
      else at += run
    }
  }
  return best
}

export interface Finding {
  readonly file: string
  readonly target: string
  readonly bytes: Uint8Array
}

/** Reads all saved findings. */
export const readFindings = (folder = FINDINGS_DIR): ReadonlyArray<Finding> =>
  readdirSync(folder)
    .filter((file) => file.endsWith(".hex"))
    .map((file) => {
      const lines = readFileSync(join(folder, file), "utf8").split("\n")
      const hex = lines.filter((line) => !line.startsWith("#")).join("")
      const bytes = new Uint8Array(Buffer.from(hex, "hex"))
      return { file, target: file.replace(/-[^-]*\.hex$/, ""), bytes }
    })

/**
 * Defines the states, changes and results that a leader may propose.
 *
 * They consist of the plain data that draft.ts can freeze, nested at most {@link DEPTH_MAX} levels
 * deep. The state codec allows more levels than that, which leaves room for the log entries and
 * snapshots that enclose them.
 *
 * Invariant: every replica can decode and apply the changes that {@link checkChanges} accepts.
 */
import { Table } from "quorate"
import type { Patch, Path } from "../entry.ts"
import { RejectedError } from "../errors.ts"
import { isDate, isPlainObject } from "../internal/pure.ts"

/** The maximum number of objects, arrays and tables that may enclose a value. */
export const DEPTH_MAX = 100

/** A command has produced something that cannot be replicated. */
export class InvalidStateError extends RejectedError {
  constructor(problem: string) {
    super(problem, "internal")
  }
}

const formatPath = ([root, ...keys]: Path): string =>
  root + keys.map((key) => (typeof key === "number" ? `[${key}]` : `.${key}`)).join("")

export const throwInvalid = (path: Path, description: string): never => {
  throw new InvalidStateError(`${formatPath(path)} is ${description}`)
}

/** @throws InvalidStateError if the location is too deep for an object */
export const checkDepth = (path: Path): void => {
  if (path.length > DEPTH_MAX)
    throwInvalid(path.slice(0, 3), `more than ${DEPTH_MAX} levels deep: flatten it, or use a Table`)
}

/** A command's changes do not fit in a log entry. */
export class TooLargeError extends RejectedError {
  constructor(size: string, bytesMax: number) {
    const problem = `command changes too much state: ${size} (limit: ${bytesMax})`
    super(`${problem}; split it into several commands`, 413)
  }
}

/**
 * Checks frozen changes and their result. Freezing skips the parts that were frozen already, but a
 * command can move such a part to a greater depth, or reference it any number of times.
 *
 * @param bytesMax ends the check early, once the encoding is certain to exceed this size
 * @throws RejectedError if they are too deep, too large or not plain data
 */
export const checkChanges = (
  patches: ReadonlyArray<Patch>,
  result: unknown,
  bytesMax: number
): void => {
  let bytes = 0
  const path: Array<string | number> = []
  const visitChild = (key: string | number, value: unknown): void => {
    const isSequence = typeof value === "string" || value instanceof Uint8Array
    bytes += 1 + (isSequence ? value.length : 0) + (typeof key === "string" ? key.length : 0)
    if (typeof value === "bigint") bytes += (value.toString(16).length - 1) >> 1
    if (bytes > bytesMax) throw new TooLargeError(`at least ${bytes} bytes`, bytesMax)
    if (typeof value !== "object" || value === null) return
    path.push(key)
    checkDepth(path)
    if (value instanceof Table || Array.isArray(value))
      for (const [at, item] of value.entries()) visitChild(at, item)
    else if (isPlainObject(value))
      for (const [at, item] of Object.entries(value)) visitChild(at, item)
    else if (!(isSequence || isDate(value))) throwInvalid(path, "not plain data")
    path.pop()
  }
  visitChild("result", result)
  for (const patch of patches) {
    path.length = 0
    if ("set" in patch) {
      path.push(...patch.set)
      visitChild(path.pop()!, patch.value)
    } else if ("splice" in patch) {
      path.push(...patch.splice)
      for (const [at, item] of patch.added.entries()) visitChild(patch.from + at, item)
    }
  }
}

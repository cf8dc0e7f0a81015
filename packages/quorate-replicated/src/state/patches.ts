/**
 * Computes and applies patches, which describe how a command changed the state.
 *
 * The log contains patches rather than commands, so replicas reach the same state even if their
 * code or clocks differ. Patches also preserve the order of object keys.
 */

import { Table } from "quorate"
import type { Patch, Path } from "../entry.ts"
import { bytesEqual, packPages } from "../internal/pure.ts"
import {
  freeze,
  getChangedKeys,
  getReinsertedKeys,
  isSameEntry,
  materialize,
  runOnDraft
} from "./draft.ts"
import { getProperty, hasProperty } from "./largeObject.ts"

/**
 * Returns the patches that turn `before` into `after`. Both states must be frozen, because an
 * object that they share is assumed to be unchanged and is not visited.
 */
export const diffStates = (before: unknown, after: unknown): ReadonlyArray<Patch> => {
  const patches: Array<Patch> = []
  diff(before, after, [], patches)
  return patches
}

const diff = (before: unknown, after: unknown, path: Path, patches: Array<Patch>): void => {
  if (Object.is(before, after)) return
  if (before instanceof Table && after instanceof Table)
    return diffTables(before, after, path, patches)
  if (Array.isArray(before) && Array.isArray(after)) return diffArrays(before, after, path, patches)
  if (isRecord(before) && isRecord(after)) {
    const moved = getMovedKeys(before, after)
    const keys =
      getChangedKeys(before, after) ??
      new Set([after, before].flatMap((one) => Object.keys(materialize(one) as object)))
    for (const key of keys) {
      const keyPath = [...path, key]
      if (!hasProperty(after, key)) patches.push({ delete: keyPath })
      else if (hasProperty(before, key) && !moved.has(key))
        diff(getProperty(before, key), getProperty(after, key), keyPath, patches)
      else {
        // Delete a reinserted key first, so that it moves to the end at every replica.
        if (hasProperty(before, key)) patches.push({ delete: keyPath })
        patches.push({ set: keyPath, value: materialize(getProperty(after, key)) })
      }
    }
    return
  }
  if (before instanceof Uint8Array && after instanceof Uint8Array && bytesEqual(before, after))
    return
  if (before instanceof Date && after instanceof Date && Object.is(+before, +after)) return
  patches.push({ set: path, value: materialize(after) })
}

/** Returns the keys that must be reinserted to reproduce the key order of `after`. */
const getMovedKeys = (before: object, after: object): ReadonlySet<PropertyKey> => {
  const known = getReinsertedKeys(before, after)
  if (known !== undefined) return known
  const [oldKeys, newKeys] = [before, after].map((one) => Object.keys(materialize(one) as object))
  const retainedKeys = oldKeys!.filter((key) => hasProperty(after, key))
  const from = retainedKeys.findIndex((key, i) => key !== newKeys![i])
  return new Set(from < 0 ? [] : newKeys!.slice(from))
}

export const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === "object" &&
  value !== null &&
  !Array.isArray(value) &&
  !(value instanceof Table) &&
  !(value instanceof Uint8Array) &&
  !(value instanceof Date)

/** Trims the common prefix and suffix, because most commands append or change a single item. */
const diffArrays = (
  before: ReadonlyArray<unknown>,
  after: ReadonlyArray<unknown>,
  path: Path,
  patches: Array<Patch>
): void => {
  const shorter = Math.min(before.length, after.length)
  let from = 0
  while (from < shorter && Object.is(before[from], after[from])) from++
  let suffixLength = 0
  while (
    suffixLength < shorter - from &&
    Object.is(before.at(-1 - suffixLength), after.at(-1 - suffixLength))
  )
    suffixLength++
  const count = before.length - suffixLength - from
  const added = after.slice(from, after.length - suffixLength)
  if (count === 1 && added.length === 1)
    return diff(before[from], added[0], [...path, from], patches)
  patches.push({ splice: path, from, count, added })
}

const diffTables = (
  before: Table<unknown>,
  after: Table<unknown>,
  path: Path,
  patches: Array<Patch>
): void => {
  for (const [newEntry, oldEntry] of after.diff(before)) {
    if (newEntry === undefined) patches.push({ delete: [...path, oldEntry!.key] })
    else if (oldEntry === undefined || !isSameEntry(oldEntry, newEntry))
      patches.push({ set: [...path, newEntry.key], value: newEntry.value })
  }
}

const SPLICE_ITEMS_MAX = 10_000

/**
 * Returns a new state with the patches applied.
 * @throws Error if a patch's path does not exist in the state
 */
export const applyPatches = <State extends object>(
  state: State,
  changes: ReadonlyArray<Patch>
): State => {
  const { state: after, tables } = runOnDraft(
    state,
    (draft) => {
      for (const change of changes) {
        if ("splice" in change) {
          const list = resolvePath(draft, change.splice) as Array<unknown>
          // Freeze the items, so that later patches cannot mutate this patch's data.
          const added = change.added.map((item) => freeze(item))
          list.splice(change.from, change.count)
          // Insert in chunks, because the number of arguments to a call is limited.
          for (let i = 0; i < added.length; i += SPLICE_ITEMS_MAX)
            list.splice(change.from + i, 0, ...added.slice(i, i + SPLICE_ITEMS_MAX))
          continue
        }
        const path = [...("delete" in change ? change.delete : change.set)]
        const key = path.pop()!
        const parent = resolvePath(draft, path)
        if (Array.isArray(parent) && !(Number(key) < parent.length))
          throw new Error("patch does not match the state: array index out of range")
        if (parent instanceof Table) {
          if ("delete" in change) parent.delete(String(key))
          else parent.set(String(key), freeze(change.value))
        } else if ("delete" in change) Reflect.deleteProperty(parent, key)
        else Reflect.set(parent, key, freeze(change.value))
      }
    },
    []
  )
  packPages(tables)
  return after
}

/** Follows only own properties, so that a path from the log cannot cause prototype pollution. */
const resolvePath = (from: object, path: Path): object => {
  let current = from
  for (const key of path) {
    if (!Object.hasOwn(current, key))
      throw new Error("patch does not match the state: path not found")
    current = Reflect.get(current, key)
  }
  return current
}

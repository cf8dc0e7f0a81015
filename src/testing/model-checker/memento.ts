/**
 * Captures an object graph and restores it in place, which lets the model checker backtrack.
 *
 * An engine cannot be deep-copied, because its closures refer to the original objects. A memento
 * instead records the shallow contents of every reachable object, and restoring it writes those
 * contents back into the same objects. A class with private fields needs its own `ContainerOps`.
 */
import { isDate } from "../../base/realm.ts"
import { Table } from "../../state/Table.ts"

/** The shallow contents of one object at the time of capture. */
interface ObjectSnapshot {
  readonly target: object
  readonly kind: ContainerOps
  /** The object's elements, or its keys and values in alternation. */
  readonly contents: Contents
}
type Contents = ArrayLike<any>

/** Snapshots of all objects reachable from the root, and possibly of some unreachable ones. */
export type Memento = ReadonlyArray<ObjectSnapshot>

export class MementoStore {
  private readonly root: object
  private readonly fixed: ReadonlySet<object>
  /** The last memento captured or restored. The next capture reuses its unchanged snapshots. */
  private last: Memento = []

  /** @param fixed immutable objects, which are neither captured nor traversed */
  constructor(root: object, fixed: ReadonlySet<object>) {
    this.root = root
    this.fixed = fixed
  }

  capture(): Memento {
    const { last, fixed } = this
    const parts = last.length === 0 ? [makeObjectSnapshot(this.root)] : last.slice()
    const known = new Set<object>()
    for (const { target } of parts) known.add(target)
    // `parts` doubles as the work queue: newly discovered objects are appended during the loop.
    for (let at = 0; at < parts.length; at++) {
      const { target, kind, contents } = parts[at]!
      if (at < last.length && matches(kind, target, contents)) continue
      const changed = { target, kind, contents: kind.contents(target) }
      parts[at] = changed
      if (kind === BYTES) continue
      for (let i = 0; i < changed.contents.length; i++) {
        const child = changed.contents[i]
        if (typeof child !== "object" || child === null || known.has(child) || fixed.has(child))
          continue
        known.add(child)
        parts.push(makeObjectSnapshot(child))
      }
    }
    this.last = parts
    return parts
  }

  restore(memento: Memento): void {
    for (const { target, kind, contents } of memento)
      if (!matches(kind, target, contents)) kind.restore(target, contents)
    this.last = memento
  }

  /** Makes the next capture start from the root, which drops unreachable objects. */
  reset(): void {
    this.last = []
  }
}

interface ContainerOps {
  readonly contents: (it: any) => Contents
  /** Returns true if the object is unchanged. This runs for every object, so it must not copy. */
  readonly matches: (it: any, contents: Contents) => boolean
  readonly restore: (it: any, contents: Contents) => void
}

/** Names the common kinds, so that V8 can inline them. This is the model checker's hottest loop. */
const matches = (kind: ContainerOps, target: object, contents: Contents): boolean =>
  kind === FIELDS
    ? FIELDS.matches(target, contents)
    : kind === LIST
      ? LIST.matches(target, contents)
      : kind === MAP
        ? MAP.matches(target, contents)
        : kind.matches(target, contents)

const makeObjectSnapshot = (target: object): ObjectSnapshot => ({
  target,
  kind: getContainerOps(target),
  contents: []
})

const getContainerOps = (target: object): ContainerOps => {
  if (target instanceof Map) return MAP
  if (target instanceof Set) return SET
  if (target instanceof Uint8Array) return BYTES
  if (target instanceof Table) return TABLE
  if (isDate(target)) return DATE
  return Array.isArray(target) ? LIST : FIELDS
}

const MAP: ContainerOps = {
  contents: (it: Map<unknown, unknown>) => {
    const contents: Array<unknown> = []
    for (const [key, value] of it) contents.push(key, value)
    return contents
  },
  matches: (it: Map<unknown, unknown>, contents) => {
    if (2 * it.size !== contents.length) return false
    // Most collections are empty, and an iterator would dominate their cost.
    if (it.size === 0) return true
    let at = 0
    for (const [key, value] of it)
      if (key !== contents[at++] || value !== contents[at++]) return false
    return true
  },
  restore: (it: Map<unknown, unknown>, contents) => {
    it.clear()
    for (let i = 0; i < contents.length; i += 2) it.set(contents[i], contents[i + 1])
  }
}

const SET: ContainerOps = {
  contents: (it: Set<unknown>) => [...it],
  matches: (it: Set<unknown>, contents) => {
    if (it.size !== contents.length) return false
    if (it.size === 0) return true
    let at = 0
    for (const one of it) if (one !== contents[at++]) return false
    return true
  },
  restore: (it: Set<unknown>, contents) => {
    it.clear()
    for (let i = 0; i < contents.length; i++) it.add(contents[i])
  }
}

const BYTES: ContainerOps = {
  contents: (it: Uint8Array) => new Uint8Array(it),
  matches: (it: Uint8Array, contents) => {
    for (let at = 0; at < it.length; at++) if (it[at] !== contents[at]) return false
    return true
  },
  restore: (it: Uint8Array, contents) => it.set(contents)
}

const DATE: ContainerOps = {
  contents: (it) => [it.getTime()],
  matches: (it, contents) => Object.is(it.getTime(), contents[0]),
  restore: (it, contents) => it.setTime(contents[0])
}

const TABLE: ContainerOps = {
  contents: (it: Table<unknown>) => it.saveFields(),
  matches: (it: Table<unknown>, contents) => LIST.matches(it.saveFields(), contents),
  restore: (it, contents) => it.restoreFields(contents)
}

const LIST: ContainerOps = {
  contents: (it: Array<unknown>) => it.slice(),
  matches: (it: Array<unknown>, contents) => {
    if (it.length !== contents.length) return false
    for (let at = 0; at < it.length; at++) if (it[at] !== contents[at]) return false
    return true
  },
  restore: (it: Array<unknown>, contents) => {
    it.length = contents.length
    for (let i = 0; i < contents.length; i++) it[i] = contents[i]
  }
}

const FIELDS: ContainerOps = {
  contents: (it) => {
    const contents: Array<unknown> = []
    for (const key in it) contents.push(key, it[key])
    return contents
  },
  matches: (it, contents) => {
    let at = 0
    // V8 reads fields faster in this loop than in one over `Object.keys`.
    for (const key in it) if (key !== contents[at++] || it[key] !== contents[at++]) return false
    return at === contents.length
  },
  restore: (it, contents) => {
    let same = 0
    // Key order is observable, so delete the keys that are out of place and add them again below.
    for (const key in it)
      if (key === contents[same]) same += 2
      else delete it[key]
    for (let i = 0; i < contents.length; i += 2)
      if (i >= same || it[contents[i]] !== contents[i + 1])
        // An assignment would throw for a property that has only a getter. `Reflect.set` skips it.
        Reflect.set(it, contents[i], contents[i + 1])
  }
}

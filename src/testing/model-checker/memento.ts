/**
 * Brings an object, and all that it refers to, back to what it was. An engine cannot be copied,
 * because its functions hold on to its objects. So the objects stay, and get their old contents.
 */

/** An object as it was at some time. */
interface ObjectSnapshot {
  readonly target: object
  readonly kind: ContainerOps
  /** Its elements, or its keys and values in turn. */
  readonly contents: Contents
}
type Contents = ArrayLike<any>

/** A root and all that it referred to, perhaps with objects to which nothing refers any more. */
export type Memento = ReadonlyArray<ObjectSnapshot>

export class MementoStore {
  private readonly root: object
  private readonly fixed: ReadonlySet<object>
  /** The last one that was noted or brought back. The next one shares what has not changed. */
  private last: Memento = []

  /** @param fixed these never change, nor does what only they refer to */
  constructor(root: object, fixed: ReadonlySet<object>) {
    this.root = root
    this.fixed = fixed
  }

  capture(): Memento {
    const { last, fixed } = this
    const parts = last.length === 0 ? [makeObjectSnapshot(this.root)] : last.slice()
    const known = new Set<object>()
    for (const { target } of parts) known.add(target)
    // The loop comes to objects that it adds.
    for (let at = 0; at < parts.length; at++) {
      const { target, kind, contents } = parts[at]!
      if (at < last.length && kind.matches(target, contents)) continue
      const changed = { target, kind, contents: kind.contents(target) }
      parts[at] = changed
      if (kind === BYTES) continue
      for (let i = 0; i < changed.contents.length; i++) {
        const one = changed.contents[i]
        if (typeof one !== "object" || one === null || known.has(one) || fixed.has(one)) continue
        known.add(one)
        parts.push(makeObjectSnapshot(one))
      }
    }
    this.last = parts
    return parts
  }

  restore(memento: Memento): void {
    for (const { target, kind, contents } of memento)
      if (!kind.matches(target, contents)) kind.restore(target, contents)
    this.last = memento
  }

  /** The next memento leaves out all to which nothing refers any more. */
  reset(): void {
    this.last = []
  }
}

interface ContainerOps {
  readonly contents: (it: any) => Contents
  /** Returns true if nothing has changed. It makes no copy, because it runs for each object. */
  readonly matches: (it: any, contents: Contents) => boolean
  readonly restore: (it: any, contents: Contents) => void
}

const makeObjectSnapshot = (target: object): ObjectSnapshot => ({
  target,
  kind: getContainerOps(target),
  contents: []
})

const getContainerOps = (it: object): ContainerOps => {
  if (it instanceof Map) return MAP
  if (it instanceof Set) return SET
  if (it instanceof Uint8Array) return BYTES
  return Array.isArray(it) ? LIST : FIELDS
}

const MAP: ContainerOps = {
  contents: (it: Map<unknown, unknown>) => {
    const contents: Array<unknown> = []
    for (const [key, value] of it) contents.push(key, value)
    return contents
  },
  matches: (it: Map<unknown, unknown>, contents) => {
    if (2 * it.size !== contents.length) return false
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
  contents: (it: Uint8Array) => it.slice(),
  matches: (it: Uint8Array, contents) => {
    for (let at = 0; at < it.length; at++) if (it[at] !== contents[at]) return false
    return true
  },
  restore: (it: Uint8Array, contents) => it.set(contents)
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
    // An object also has its keys in order.
    for (const key in it)
      if (key === contents[same]) same += 2
      else delete it[key]
    for (let i = 0; i < contents.length; i += 2)
      if (i >= same || it[contents[i]] !== contents[i + 1])
        // Unlike an assignment, this leaves a property alone that has only a getter.
        Reflect.set(it, contents[i], contents[i + 1])
  }
}

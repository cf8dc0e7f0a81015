/**
 * States that never change. A command gets a draft, which looks like the state and can be changed.
 * The draft becomes a new state, which shares with the old one all that is the same.
 *
 * Objects of a state have no prototype. So a user with the name `constructor` is one like others.
 */
import { bytesEqual } from "../../../src/base/bytes.ts"
import { decodePlain, encodePlain, NotPlain } from "../../../src/state/stateCodec.ts"
import { Table } from "../../../src/state/Table.ts"
import { hasBytes, isInState, markInState, markWithBytes } from "./frozen.ts"
import { GONE, hasPart, LargeObject, objectWith, type Plain, partOf } from "./largeObject.ts"

/** Deeper data is refused, and thus every cycle. */
const DEPTH_MAX = 100

/**
 * Returns an entry of a table as a command sees it. A command that writes into one of the state
 * fails, also if the entry rests as bytes, of which each reader gets a value of his own. Bytes in
 * an entry cannot be frozen, so there a command gets a copy.
 */
const entryOf = (table: Table<unknown>, key: string, value: unknown): unknown => {
  if (typeof value !== "object" || value === null) return value
  if (isInState(value)) return hasBytes(value) ? freeze(decodePlain(encodePlain(value))) : value
  return table.rests(key) ? freeze(value) : value
}

interface Draft {
  readonly base: object
  /** Returns what the command has made of it; unused for an {@link ObjectDraft}. */
  readonly now: () => object
  /** A draft may stand in several places in the end. */
  next?: object | undefined
  readonly end?: () => void
}
/** The lists, bytes and tables of one command, by the object that the command sees. */
class Drafts extends Map<object, Draft> {
  /** The command has ended. */
  isOver = false

  of(value: object): Draft | undefined {
    return this.get(value) ?? (Reflect.get(value, DRAFT) as Draft | undefined)
  }
}
/** An {@link ObjectDraft} answers with itself. */
const DRAFT = Symbol("draft")

/**
 * A state in an object of its own. So a state with many entries is the part of an object, too: see
 * largeObject.ts.
 */
export interface Box<State> {
  readonly state: State
}
/** Errors name the state, and not its box. */
const IN_BOX: Path = []

/** Puts a state into a box, as {@link freeze} returns it. */
export const boxed = <State>(state: State): Box<State> =>
  settle({ state }, new Drafts(), IN_BOX) as Box<State>

/** Runs a command as {@link run} does, on the state in a box. */
export const runIn = <State, Answer>(
  before: Box<State>,
  command: (draft: State, box: { state: State }) => Answer
): { readonly box: Box<State>; readonly answer: Answer } => {
  const { state: box, answer } = run(before, (draft) => command(draft.state, draft), IN_BOX)
  return { box, answer }
}

/**
 * Runs a command on a draft. The old state stays as it is, also if the command throws.
 * @throws NotPlain if the new state or the answer is no plain data
 */
export const run = <State, Answer>(
  state: State,
  command: (draft: State) => Answer,
  path: Path = ["state"]
): { readonly state: State; readonly answer: Answer } => {
  const drafts = new Drafts()
  origins.clear()
  try {
    const draft = draftOf(freeze(state) as object, drafts)
    const answer = command(draft as State)
    if (answer instanceof Promise) {
      // The command fails as soon as it looks at the draft again.
      answer.catch(() => {})
      throw new NotPlain("the answer is a promise: a command cannot be async")
    }
    return {
      state: plainOf(settle(draft, drafts, path)) as State,
      answer: plainOf(settle(answer, drafts, ["answer"])) as Answer
    }
  } finally {
    drafts.isOver = true
    for (const { end } of drafts.values()) end?.()
  }
}

/**
 * Returns plain data as states hold it.
 * @throws NotPlain for other data, such as classes, functions and maps
 */
export const freeze = <Value>(value: Value, name = "state"): Value =>
  plainOf(settle(value, new Drafts(), [name])) as Value

/** @param place where it stands */
const draftOf = (base: object, drafts: Drafts, place?: Place): object => {
  if (!(base instanceof Table || base instanceof Uint8Array || Array.isArray(base)))
    return new Proxy(Object.create(null), new ObjectDraft(base as Plain, drafts, place))
  place?.of.use(place.key)
  if (base instanceof Table) {
    const now = base.copy()
    now.get = (key) => entryOf(now, key, Table.prototype.get.call(now, key))
    now.entries = function* (range) {
      for (const [key, value] of Table.prototype.entries.call(now, range))
        yield [key, entryOf(now, key, value)]
    }
    const end = (): void => {
      Reflect.deleteProperty(now, "get")
      Reflect.deleteProperty(now, "entries")
      now.freeze()
    }
    drafts.set(now, { base, now: () => now, end })
    return now
  }
  if (base instanceof Uint8Array) {
    const now = new Uint8Array(base)
    drafts.set(now, { base, now: () => now, end: () => {} })
    return now
  }
  return draftOfList(base, drafts)
}

/** The object itself, for lists, tables and readers. */
export const plainOf = (value: unknown): unknown => {
  if (!(value instanceof LargeObject)) return value
  const made = value.plain
  if (hasBytes(value)) markWithBytes(made)
  return made
}

const draftOfList = (base: ReadonlyArray<unknown>, drafts: Drafts): object => {
  const now = [...base]
  const { proxy, revoke } = Proxy.revocable(now, {
    get: (target, key) => {
      const value = Reflect.get(target, key)
      if (!isInState(value)) return value
      const draft = draftOf(value, drafts)
      Reflect.set(target, key, draft)
      return draft
    }
  })
  drafts.set(proxy, { base, now: () => now, end: revoke })
  return proxy
}

/**
 * An object as a command sees it, and the entries that the command uses. Most commands change few
 * of many. A loop over all entries makes one of these for each, so they are small.
 */
class ObjectDraft implements Draft, ProxyHandler<object> {
  readonly base: Plain | LargeObject
  next: object | undefined
  private readonly drafts: Drafts
  private readonly place: Place | undefined
  /** False: the command has only read it, and all that is in it. */
  private isUsed = false
  /** Values of the command, or {@link GONE}. */
  private written: Map<PropertyKey, unknown> | undefined
  /** Keys that were gone for a while. One that comes again is the last. */
  private moved: Set<PropertyKey> | undefined
  /** The drafts of entries that the command has looked into. */
  private inner: Map<PropertyKey, object> | undefined
  /** The keys of those that it may have changed. */
  private used: Set<PropertyKey> | undefined

  constructor(base: Plain | LargeObject, drafts: Drafts, place: Place | undefined) {
    this.base = base
    this.drafts = drafts
    this.place = place
  }

  /** @param inner the key of a draft in it. Lists, bytes and tables do not tell who writes. */
  use(inner?: PropertyKey): void {
    this.used ??= new Set()
    if (inner !== undefined) this.used.add(inner)
    if (this.isUsed) return
    this.isUsed = true
    this.place?.of.use(this.place.key)
  }
  now(): object {
    return this.base
  }

  get(_: object, key: PropertyKey): unknown {
    if (key === DRAFT) return this
    if (this.drafts.isOver) throw new TypeError("the command has ended, and with it what it got")
    const known = this.inner?.get(key)
    if (known !== undefined) return known
    const isWritten = this.written?.has(key) === true
    const value = isWritten ? this.written!.get(key) : partOf(this.base, key)
    if (value === GONE) return undefined
    if (typeof value !== "object" || value === null || !isInState(value)) return value
    const draft = draftOf(value, this.drafts, { of: this, key })
    this.inner ??= new Map()
    this.inner.set(key, draft)
    return draft
  }
  set(_: object, key: PropertyKey, value: unknown): true {
    if (this.drafts.isOver)
      throw new TypeError("the command has ended, and changes nothing any more")
    this.use()
    this.written ??= new Map()
    if (this.written.get(key) === GONE) {
      this.written.delete(key)
      this.moved ??= new Set()
      this.moved.add(key)
    }
    this.inner?.delete(key)
    this.written.set(key, value)
    return true
  }
  has(_: object, key: PropertyKey): boolean {
    return this.written?.has(key) ? this.written.get(key) !== GONE : hasPart(this.base, key)
  }
  ownKeys(): Array<string | symbol> {
    const keys = Reflect.ownKeys(plainOf(this.base) as object)
    if (this.written === undefined) return keys
    const stay = keys.filter((key) => this.moved?.has(key) !== true)
    // An object has its keys in an order of its own.
    const all = Object.create(null)
    for (const key of [...stay, ...this.written.keys()]) if (this.has(all, key)) all[key] = true
    return Reflect.ownKeys(all)
  }
  getOwnPropertyDescriptor(of: object, key: PropertyKey): PropertyDescriptor | undefined {
    if (!this.has(of, key)) return undefined
    return { value: this.get(of, key), configurable: true, enumerable: true, writable: true }
  }
  defineProperty(of: object, key: PropertyKey, { value, get }: PropertyDescriptor): boolean {
    return this.set(of, key, get ? get() : value)
  }
  deleteProperty(of: object, key: PropertyKey): boolean {
    return this.set(of, key, GONE)
  }
  preventExtensions(): boolean {
    return false
  }

  /** Returns the object that it has become. Nobody looks at entries that nobody has used. */
  settled(inner: (item: unknown, at: string) => unknown): object {
    const { base, moved = NO_KEYS } = this
    if (!this.isUsed) return base
    const written = new Map(this.written)
    for (const key of this.used ?? []) {
      const draft = this.inner?.get(key)
      if (draft !== undefined) written.set(key, draft)
    }
    const changed: Array<readonly [string, unknown]> = []
    for (const [key, value] of written) {
      // Plain data has no symbols.
      if (typeof key !== "string") continue
      const next = value === GONE ? GONE : inner(value, `.${key}`)
      const before = hasPart(base, key) ? partOf(base, key) : GONE
      if (moved.has(key)) changed.push([key, GONE])
      else if (Object.is(next, before)) continue
      changed.push([key, next])
    }
    if (changed.length === 0) return base
    const next = objectWith(base, changed)
    origins.set(next, { base, keys: [...new Set(changed.map(([key]) => key))], moved })
    return next
  }
}
interface Place {
  readonly of: ObjectDraft
  readonly key: PropertyKey
}
const NO_KEYS: ReadonlySet<PropertyKey> = new Set()

/**
 * Tells for objects of the last command which ones it has made them of, and in which keys the two
 * differ.
 */
const origins = new Map<
  object,
  {
    readonly base: object
    readonly keys: ReadonlyArray<string>
    /** See {@link Entries.moved}. */
    readonly moved: ReadonlySet<PropertyKey>
  }
>()

/** Returns the keys that differ if `after` was made of `before`. So nobody looks at the others. */
export const keysChanged = (before: object, after: object): ReadonlyArray<string> | undefined => {
  const origin = origins.get(after)
  return origin?.base === before ? origin.keys : undefined
}

/** Returns the keys that a command has deleted and written again, if `after` comes of `before`. */
export const keysMoved = (before: object, after: object): ReadonlySet<PropertyKey> | undefined => {
  const origin = origins.get(after)
  return origin?.base === before ? origin.moved : undefined
}

type Path = ReadonlyArray<string>
const refuse = (path: Path, what: string): never => {
  throw new NotPlain(`${path.join("").replace(/^\./, "")} is ${what}`)
}

const settle = (value: unknown, drafts: Drafts, path: Path): unknown => {
  if (typeof value === "function" || typeof value === "symbol")
    return refuse(path, `a ${typeof value}`)
  if (typeof value !== "object" || value === null || isInState(value)) return value
  if (path.length > DEPTH_MAX) return refuse(path.slice(0, 3), `more than ${DEPTH_MAX} levels deep`)
  const draft = drafts.of(value)
  if (draft?.next !== undefined) return draft.next
  let holdsBytes = value instanceof Uint8Array || (draft !== undefined && hasBytes(draft.base))
  const inner = (item: unknown, at: string) => {
    const part = settle(item, drafts, [...path, at])
    holdsBytes ||= typeof part === "object" && part !== null && hasBytes(part)
    return part
  }
  let next: object
  if (draft instanceof ObjectDraft) next = draft.settled(inner)
  else {
    next = settledParts(draft?.now() ?? value, inner, path)
    if (draft !== undefined && isSame(draft.base, next)) next = draft.base
  }
  if (holdsBytes) markWithBytes(next)
  else markInState(next)
  if (draft !== undefined) draft.next = next
  return next
}

const settledParts = (
  value: object,
  inner: (item: unknown, at: string) => unknown,
  path: Path
): object => {
  // A `Buffer` would share its memory with the copy that `slice` makes.
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (value instanceof Table) {
    for (const [place] of value.comparedWith(value.base ?? new Table())) {
      // An entry that rests has been in a state before, so it is plain.
      const entry = place?.awake
      if (entry !== undefined) entry.value = plainOf(inner(entry.value, `.get(${entry.key})`))
    }
    return value.freeze()
  }
  if (Array.isArray(value)) {
    // `map` would skip holes.
    const list = Array.from(value, (item, i) => plainOf(inner(item, `[${i}]`)))
    markInState(list)
    return Object.freeze(list)
  }
  const prototype: unknown = Object.getPrototypeOf(value)
  if (prototype !== null && prototype !== Object.prototype) {
    const made = value as { readonly constructor?: { readonly name?: unknown } }
    const name = String(made.constructor?.name)
    return refuse(path, `of class ${name}: keep objects, lists, texts, numbers or bytes`)
  }
  const entries = Object.entries(value).map(([key, item]) => [key, inner(item, `.${key}`)] as const)
  return objectWith({}, entries)
}

const isSame = (a: object, b: object): boolean => {
  if (a instanceof Uint8Array) return bytesEqual(a, b as Uint8Array)
  if (a instanceof Table) return a.isCopyOf(b as Table<unknown>)
  const [one, other] = [a, b] as ReadonlyArray<ReadonlyArray<unknown>>
  return one!.length === other!.length && one!.every((item, i) => Object.is(item, other![i]))
}

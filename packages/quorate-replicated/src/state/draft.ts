/**
 * Immutable states with copy-on-write drafts.
 *
 * Commands are written as mutations, but the leader must be able to discard their effects, and
 * readers need stable snapshots. A command therefore receives a draft, a proxy that records writes.
 * Finalizing the draft produces a new state that shares all unchanged parts with the old state.
 *
 * Invariants:
 * - A command never modifies the state that it started from, even if it throws.
 * - A write to a draft takes effect or throws, even in sloppy mode. A command therefore never sees
 *   a frozen part of the state, but only drafts, and copies of dates and byte arrays.
 * - A state contains only plain data. validState.ts defines the remaining limits.
 * - Objects in a state have no prototype, so keys such as `constructor` are ordinary keys.
 */

import { Table } from "quorate"
import type { Path } from "../entry.ts"
import {
  bytesEqual,
  type Cursor,
  copyFields,
  INSPECT,
  isDate,
  isPlainObject,
  isThenable,
  packPages
} from "../internal/pure.ts"
import {
  describeSubclass,
  freezeDate,
  fromReaderView,
  holdsBytes,
  isInState,
  markHoldsBytes,
  markInState
} from "./frozen.ts"
import {
  applyWrites,
  DELETED,
  type FrozenRecord,
  getProperty,
  hasProperty,
  LargeObject
} from "./largeObject.ts"
import { toReaderView } from "./readerView.ts"
import { checkDepth, InvalidStateError, throwInvalid } from "./validState.ts"

interface Draft {
  readonly base: object
  /** Returns the working copy. It is unused for an {@link ObjectDraft}. */
  readonly current: () => object
  /** Caches the finalized value, because the new state may reference a draft more than once. */
  finalized?: object | undefined
  readonly revoke?: () => void
}
/** One command's drafts other than object drafts, keyed by the object that the command sees. */
class Drafts extends Map<object, Draft> {
  /** Whether the command has ended. */
  isRevoked = false
  /** The tables that the command has produced. */
  readonly tables: Array<Table<unknown>> = []
  /** Maps each new value to its frozen copy, so that a value stored many times is copied once. */
  readonly copies = new Map<object, object>()

  find(value: object): Draft | undefined {
    return this.get(value) ?? (Reflect.get(value, DRAFT) as Draft | undefined)
  }
}
const NO_DRAFTS = new Drafts()
/** Reading this key from an object's proxy returns its {@link ObjectDraft}. */
const DRAFT = Symbol("draft")

/**
 * Wraps the state in an object. An object with many properties is cheap to update only as a
 * `LargeObject` (see largeObject.ts), and application code must see a plain object. A parent
 * object makes that conversion in a getter, so the box serves as the parent of the state itself.
 */
export interface Box<State> {
  readonly state: State
}
/** The box's path is empty, so that paths start at `state`. */
const BOX_PATH: Path = []

/** Freezes a state as {@link freeze} does, and wraps it in a box. */
export const makeBox = <State>(state: State): Box<State> =>
  finalize({ state }, NO_DRAFTS, BOX_PATH) as Box<State>

/** Runs a command as {@link runOnDraft} does, on the state in a box. */
export const runInBox = <State, Result>(
  before: Box<State>,
  command: (draft: State, box: { state: State }) => Result
): Outcome<Result> & { readonly box: Box<State> } => {
  const run = (draft: Box<State>) => command(draft.state, draft)
  const { state: box, result, tables } = runOnDraft(before, run, BOX_PATH)
  return { box, result, tables }
}

interface Outcome<Result> {
  readonly result: Result
  /**
   * To keep the new state, pass these to `packPages`. Check the size of the changes first, because
   * packing encodes a value once for each row that shares it.
   */
  readonly tables: ReadonlyArray<Table<unknown>>
}

/**
 * Runs a command on a draft, and returns the new state and the frozen result.
 * @throws InvalidStateError if the new state or the result is not plain data
 */
export const runOnDraft = <State, Result>(
  state: State,
  command: (draft: State) => Result,
  path: Path = ["state"]
): Outcome<Result> & { readonly state: State } => {
  const drafts = new Drafts()
  origins.clear()
  try {
    const draft = createDraft(freeze(state) as object, drafts)
    const result = command(draft as State)
    if (isThenable(result)) {
      // Suppress the rejection that occurs when the command next accesses its revoked draft.
      result.then(undefined, () => {})
      throw new InvalidStateError("command returned a promise: commands must be synchronous")
    }
    return {
      state: materialize(finalize(draft, drafts, path)) as State,
      result: materialize(finalize(result, drafts, ["result"])) as Result,
      tables: drafts.tables
    }
  } catch (error) {
    if ((error as Error | undefined)?.name !== "DataCloneError") throw error
    const problem = "structuredClone cannot copy a draft or a Table"
    throw new InvalidStateError(`${problem}: use snapshot(value) alone, which copies deeply`)
  } finally {
    drafts.isRevoked = true
    for (const { revoke } of drafts.values()) revoke?.()
  }
}

/**
 * Converts plain data to the deeply frozen form that states contain.
 * @throws InvalidStateError for other data, such as class instances, functions and maps
 */
export const freeze = <Value>(value: Value, name = "state"): Value =>
  materialize(finalize(value, NO_DRAFTS, [name])) as Value

/**
 * The target of every object draft's proxy. The traps ignore it, but `console.log` bypasses the
 * traps: it looks up this method on the target, and calls it on the proxy.
 */
const PROXY_TARGET: object = Object.assign(Object.create(null), {
  [INSPECT](this: { readonly [DRAFT]?: ObjectDraft }) {
    return this[DRAFT]?.drafts.isRevoked ? "[expired draft: see snapshot()]" : copyFields(this)
  }
})

/** @param parent the draft that contains this draft, and the key within it */
const createDraft = (base: object, drafts: Drafts, parent?: ParentRef): object => {
  const isLeaf = base instanceof Uint8Array || base instanceof Date
  if (!(isLeaf || base instanceof Table || Array.isArray(base)))
    return new Proxy(PROXY_TARGET, new ObjectDraft(base as FrozenRecord, drafts, parent))
  // The other kinds of draft do not report writes, so assume that they will be modified.
  parent?.draft.markDirty(parent.key)
  if (base instanceof Table) return createTableDraft(base, drafts)
  if (Array.isArray(base)) return createArrayDraft(base, drafts)
  const copy = base instanceof Uint8Array ? new Uint8Array(base) : new Date(base)
  drafts.set(copy, { base, current: () => copy })
  if (copy instanceof Date) return copy
  return Object.preventExtensions(Object.setPrototypeOf(copy, BYTES_DRAFT_PROTOTYPE))
}

/**
 * Intercepts a write to a named property of a byte array. Searching for such a property afterward
 * would list every index. Loops read `length` often, so it bypasses the proxy.
 */
const BYTES_DRAFT_PROTOTYPE: object = Object.create(
  new Proxy(Object.create(Uint8Array.prototype), {
    set: (_, key) => {
      throw new InvalidStateError(`invalid byte array index ${JSON.stringify(String(key))}`)
    }
  }),
  {
    length: Object.getOwnPropertyDescriptor(Object.getPrototypeOf(Uint8Array.prototype), "length")!
  }
)

/** Converts a {@link LargeObject} to a plain frozen object. Other values are returned unchanged. */
export const materialize = (value: unknown): unknown =>
  value instanceof LargeObject ? value.materialized : value

/**
 * Creates the draft of a table. A command can copy that table, and the copies then share the drafts
 * of their entries, just as copies of an ordinary table share their values.
 */
const createTableDraft = (base: Table<unknown>, drafts: Drafts): Table<unknown> => {
  const tables: Array<Table<unknown>> = []
  const entryDrafts = new Map<string, { readonly entry: unknown; readonly draft: object }>()
  const onRead = (cursor: Cursor<unknown>): unknown => {
    const { key, decoded: entry } = cursor
    const known = entryDrafts.get(key)
    if (known !== undefined && known.entry === entry) return known.draft
    const value = fromReaderView(cursor.value)
    if (typeof value !== "object" || value === null) return value
    if (entry !== undefined && !isInState(value)) return value
    // A packed entry is decoded anew on each read, so its value is not frozen yet.
    const frozen = freeze(value)
    let draft: object | undefined
    let isDirty = false
    // Storing a draft copies a page of the table, so wait until the draft may have changed.
    const markDirty = (): void => {
      isDirty = true
      if (draft === undefined) return
      for (const table of tables) {
        const current = table.find(key)
        if (current !== undefined && current.decoded === entry) table.set(key, draft)
      }
    }
    draft = createDraft(frozen, drafts, { draft: { markDirty }, key })
    if (isDirty) markDirty()
    entryDrafts.set(key, { entry, draft })
    return draft
  }
  const track = (table: Table<unknown>): Table<unknown> => {
    tables.push(table)
    table.swapDraftHooks({ onRead, onCopy: track })
    // A copy that the command made stays writable.
    const revoke = () => (table === tables[0] ? table.freeze() : table.swapDraftHooks(undefined))
    drafts.set(table, { base, current: () => table, revoke })
    return table
  }
  return track(base.copy())
}

const isArrayKey = (key: PropertyKey): boolean =>
  key === "length" ||
  (typeof key === "string" && key === String(Number(key) >>> 0) && key !== "4294967295")

const createArrayDraft = (base: ReadonlyArray<unknown>, drafts: Drafts): object => {
  const copy = [...base]
  const get = (target: Array<unknown>, key: PropertyKey): unknown => {
    const value = fromReaderView(Reflect.get(target, key))
    if (!isInState(value)) return value
    const draft = createDraft(value as object, drafts)
    Reflect.set(target, key, draft)
    return draft
  }
  const checkKey = (key: PropertyKey): PropertyKey => {
    if (isArrayKey(key)) return key
    throw new InvalidStateError(`invalid array index ${JSON.stringify(String(key))}`)
  }
  const { proxy, revoke } = Proxy.revocable(copy, {
    get,
    getOwnPropertyDescriptor: (target, key) => {
      get(target, key)
      return Reflect.getOwnPropertyDescriptor(target, key)
    },
    set: (target, key, value) => Reflect.set(target, checkKey(key), value),
    defineProperty: (target, key, field) => Reflect.defineProperty(target, checkKey(key), field)
  })
  drafts.set(proxy, { base, current: () => copy, revoke })
  return proxy
}

/**
 * The proxy handler of an object draft. It records only the properties that the command accesses,
 * because most commands touch few of many. A loop over a collection creates one handler per entry,
 * so the maps and sets are allocated lazily.
 */
class ObjectDraft implements Draft, ProxyHandler<object> {
  readonly base: FrozenRecord | LargeObject
  finalized: object | undefined
  readonly drafts: Drafts
  private readonly parent: ParentRef | undefined
  /** False while the command has only read this object and its descendants. */
  private isDirty = false
  /** The values that the command has assigned, or {@link DELETED}. */
  private written: Map<PropertyKey, unknown> | undefined
  /** The keys that were deleted and then reinserted, which moves them to the end. */
  private moved: Set<PropertyKey> | undefined
  /** The drafts of the nested values that the command has read. */
  private children: Map<PropertyKey, object> | undefined
  /** The keys of the child drafts that may have changed. */
  private dirtyKeys: Set<PropertyKey> | undefined

  constructor(base: FrozenRecord | LargeObject, drafts: Drafts, parent: ParentRef | undefined) {
    this.base = base
    this.drafts = drafts
    this.parent = parent
  }

  /** Marks this draft and its ancestors as dirty. `childKey` identifies the dirty child, if any. */
  markDirty(childKey?: PropertyKey): void {
    this.dirtyKeys ??= new Set()
    if (childKey !== undefined) this.dirtyKeys.add(childKey)
    if (this.isDirty) return
    this.isDirty = true
    this.parent?.draft.markDirty(this.parent.key)
  }
  current(): object {
    return this.base
  }

  get(_: object, key: PropertyKey): unknown {
    if (key === DRAFT) return this
    if (this.drafts.isRevoked)
      throw new TypeError(
        "cannot read the state draft after its command has returned; copy it with snapshot()"
      )
    const known = this.children?.get(key)
    if (known !== undefined) return known
    const isWritten = this.written?.has(key) === true
    const value = isWritten ? fromReaderView(this.written!.get(key)) : getProperty(this.base, key)
    if (value === DELETED) return undefined
    if (typeof value !== "object" || value === null || !isInState(value)) return value
    const draft = createDraft(value, this.drafts, { draft: this, key })
    this.children ??= new Map()
    this.children.set(key, draft)
    return draft
  }
  set(_: object, key: PropertyKey, value: unknown): true {
    if (this.drafts.isRevoked)
      throw new TypeError("cannot modify the state draft after its command has returned")
    if (typeof key === "symbol")
      throw new InvalidStateError("a key in the state cannot be a symbol")
    this.markDirty()
    this.written ??= new Map()
    if (this.written.get(key) === DELETED) {
      this.written.delete(key)
      this.moved ??= new Set()
      this.moved.add(key)
    }
    this.children?.delete(key)
    this.written.set(key, value)
    return true
  }
  has(_: object, key: PropertyKey): boolean {
    return this.written?.has(key) ? this.written.get(key) !== DELETED : hasProperty(this.base, key)
  }
  ownKeys(): Array<string | symbol> {
    const keys = Object.keys(materialize(this.base) as object)
    if (this.written === undefined) return keys
    const unmovedKeys = keys.filter((key) => this.moved?.has(key) !== true)
    // Insert the keys into an object to get JavaScript's order, in which integer keys come first.
    const ordered = Object.create(null)
    for (const key of [...unmovedKeys, ...this.written.keys()])
      if (this.has(ordered, key)) ordered[key] = true
    return Reflect.ownKeys(ordered)
  }
  getOwnPropertyDescriptor(target: object, key: PropertyKey): PropertyDescriptor | undefined {
    if (!this.has(target, key)) return undefined
    return { value: this.get(target, key), configurable: true, enumerable: true, writable: true }
  }
  defineProperty(target: object, key: PropertyKey, field: PropertyDescriptor): boolean {
    const { value, get } = { value: this.get(target, key), ...field }
    return this.set(target, key, get ? get() : value)
  }
  deleteProperty(target: object, key: PropertyKey): boolean {
    return this.set(target, key, DELETED)
  }
  preventExtensions(): boolean {
    return false
  }
  setPrototypeOf(): boolean {
    return false
  }

  /** Returns the resulting immutable object, visiting only written keys and dirty children. */
  finalize(finalizeChild: (item: unknown, at: string) => unknown): object {
    const { base, moved = NO_KEYS } = this
    if (!this.isDirty) return base
    const written = new Map(this.written)
    for (const key of this.dirtyKeys ?? []) {
      const draft = this.children?.get(key)
      if (draft !== undefined) written.set(key, draft)
    }
    const changed: Array<readonly [string, unknown]> = []
    for (const [key, value] of written as Map<string, unknown>) {
      const next = value === DELETED ? DELETED : finalizeChild(value, key)
      const before = hasProperty(base, key) ? getProperty(base, key) : DELETED
      if (moved.has(key)) changed.push([key, DELETED])
      else if (Object.is(next, before)) continue
      changed.push([key, next])
    }
    if (changed.length === 0) return base
    const next = applyWrites(base, changed)
    origins.set(next, { base, keys: [...new Set(changed.map(([key]) => key))], moved })
    return next
  }
}
interface ParentRef {
  readonly draft: Pick<ObjectDraft, "markDirty">
  readonly key: PropertyKey
}
const NO_KEYS: ReadonlySet<PropertyKey> = new Set()

/**
 * Maps each object that the last command produced to its original and to the changed keys, so that
 * diffing the two objects need not compare every key.
 */
const origins = new Map<
  object,
  {
    readonly base: object
    readonly keys: ReadonlyArray<string>
    /** See {@link ObjectDraft.moved}. */
    readonly moved: ReadonlySet<PropertyKey>
  }
>()

/** Compares packed entries by their content, because each read decodes a new value. */
export const isSameEntry = (a: Cursor<unknown>, b: Cursor<unknown>): boolean => {
  if (a.decoded && b.decoded) return Object.is(a.value, b.value)
  if (!a.decoded && !b.decoded) return bytesEqual(a.bytes!, b.bytes!)
  const [packed, { value }] = a.decoded ? [b, a] : [a, b]
  // Any other object is one that a running command has written, and may be a draft.
  return (Object(value) !== value || isInState(value)) && isDeepEqual(packed.value, value)
}

/** Stops at the first difference, since `other` may be far larger than the decoded value. */
const isDeepEqual = (decoded: unknown, other: unknown): boolean => {
  if (Object(decoded) !== decoded || Object(other) !== other) return Object.is(decoded, other)
  if (decoded instanceof Uint8Array)
    return other instanceof Uint8Array && bytesEqual(decoded, other)
  if (decoded instanceof Date) return other instanceof Date && Object.is(+decoded, +other)
  if (Array.isArray(decoded))
    return (
      Array.isArray(other) &&
      other.length === decoded.length &&
      decoded.every((item, i) => isDeepEqual(item, other[i]))
    )
  if (!isPlainObject(decoded) || !isPlainObject(other)) return false
  const [keys, otherKeys] = [Object.keys(decoded), Object.keys(other)]
  return (
    keys.length === otherKeys.length &&
    keys.every((key, i) => key === otherKeys[i] && isDeepEqual(decoded[key], other[key]))
  )
}

/** Returns the changed keys if the last command derived `after` from `before`. */
export const getChangedKeys = (
  before: object,
  after: object
): ReadonlyArray<string> | undefined => {
  const origin = origins.get(after)
  return origin?.base === before ? origin.keys : undefined
}

/** Returns the deleted and reinserted keys if the last command derived `after` from `before`. */
export const getReinsertedKeys = (
  before: object,
  after: object
): ReadonlySet<PropertyKey> | undefined => {
  const origin = origins.get(after)
  return origin?.base === before ? origin.moved : undefined
}

const finalize = (value: unknown, drafts: Drafts, path: Path): unknown => {
  if (typeof value === "function" || typeof value === "symbol")
    return throwInvalid(path, `a ${typeof value}`)
  if (typeof value !== "object" || value === null || isInState(value)) return value
  // This check also ends the recursion through cyclic data.
  checkDepth(path)
  const draft = drafts.find(value)
  const known = draft === undefined ? drafts.copies.get(value) : draft.finalized
  if (known !== undefined) return known
  // The parts that have not changed are not visited.
  let hasBytes = holdsBytes(value instanceof Table ? value.getBase() : draft?.base)
  const finalizeChild = (item: unknown, at: string | number) => {
    if (typeof item === "string" || typeof item === "number") return item
    const child = finalize(item, drafts, [...path, at])
    hasBytes ||= holdsBytes(child)
    return child
  }
  let next: object
  if (draft instanceof ObjectDraft) next = draft.finalize(finalizeChild)
  else {
    if (drafts !== NO_DRAFTS && path[0] !== "result") checkLostWrites(value, draft, path)
    next = finalizeChildren(draft?.current() ?? value, finalizeChild, path)
    if (draft !== undefined && isShallowEqual(draft.base, next)) next = draft.base
  }
  markInState(next)
  if (hasBytes || next instanceof Uint8Array) markHoldsBytes(next)
  if (next instanceof Table) {
    next.setView(toEntryView)
    if (drafts === NO_DRAFTS) packPages([next])
    else drafts.tables.push(next)
  }
  if (draft !== undefined) draft.finalized = next
  else if (drafts !== NO_DRAFTS) drafts.copies.set(value, next)
  return next
}

/** A reader must not be able to tell from an entry whether its table is large. */
const toEntryView = <Value>(value: Value, wasPacked: boolean): Value =>
  toReaderView(wasPacked ? freeze(value) : value)

const TABLE_FIELDS: ReadonlySet<PropertyKey> = new Set(Reflect.ownKeys(new Table()))

/** Rejects the writes that no proxy could intercept, and that the state would not retain. */
const checkLostWrites = (value: object, draft: Draft | undefined, path: Path): void => {
  let extra: PropertyKey | undefined
  if (value instanceof Table) {
    if (draft !== undefined && value.isFrozen) throwInvalid(path, "a draft that has been frozen")
    extra = Reflect.ownKeys(value).find((key) => !TABLE_FIELDS.has(key))
  } else if (Array.isArray(value))
    extra = draft ? undefined : Object.keys(value).findLast((key) => !isArrayKey(key))
  else if (isDate(value)) extra = Object.keys(value)[0]
  else extra = Object.getOwnPropertySymbols(value).find((key) => key !== INSPECT)
  if (extra === undefined) return
  const hint = value instanceof Table ? ": use set(key, value)" : ""
  throwInvalid([...path, String(extra)], `a property that the state cannot store${hint}`)
}

const finalizeChildren = (
  value: object,
  finalizeChild: (item: unknown, at: string | number) => unknown,
  path: Path
): object => {
  const subclass = describeSubclass(value)
  if (subclass !== undefined) return throwInvalid(path, subclass)
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (value instanceof Table) {
    // The application can freeze a table too, but only a state's entries have been checked.
    const base = value.getBase()
    const changed = [...value.diff(isInState(base) ? base! : new Table())]
    // A packed entry needs no check, because it has already been part of a state.
    const entries = changed.flatMap(([cursor]) => cursor?.decoded ?? [])
    // The entries may be shared with a table that the application keeps, so replace them.
    const table = value.isFrozen ? value.copy() : value
    for (const { key, value: item } of entries)
      table.set(key, materialize(finalizeChild(item, key)))
    return table.freeze()
  }
  if (Array.isArray(value)) {
    // Filling the holes instead would let `list[4e9] = 1` exhaust the memory.
    const list = Array.from(value, (item, i) =>
      item === undefined && !(i in value)
        ? throwInvalid([...path, i], "a hole in an array")
        : materialize(finalizeChild(item, i))
    )
    markInState(list)
    return Object.freeze(list)
  }
  if (!isPlainObject(value)) {
    if (isDate(value)) return freezeDate(value)
    const instance = value as { readonly constructor?: { readonly name?: unknown } }
    const name = String(instance.constructor?.name)
    return throwInvalid(
      path,
      `an instance of ${name}: use plain objects, arrays, strings, numbers, Date or Uint8Array`
    )
  }
  const entries = Object.keys(value).map((key) => [key, finalizeChild(value[key], key)] as const)
  return applyWrites({}, entries)
}

const isShallowEqual = (a: object, b: object): boolean => {
  if (a instanceof Uint8Array) return bytesEqual(a, b as Uint8Array)
  if (a instanceof Date) return Object.is(a.getTime(), (b as Date).getTime())
  if (a instanceof Table) {
    // Reading an entry that contains an array, a date or bytes has stored that entry again.
    for (const [before, after] of a.diff(b as Table<unknown>))
      if (before === undefined || after === undefined || !isSameEntry(before, after)) return false
    return true
  }
  const [left, right] = [a, b] as ReadonlyArray<ReadonlyArray<unknown>>
  return left!.length === right!.length && left!.every((item, i) => Object.is(item, right![i]))
}

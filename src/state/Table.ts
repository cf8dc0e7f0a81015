/**
 * A container for large replicated state, which can be snapshotted without pausing the node.
 *
 * Start reading src/state here. The modules form a pipeline from live data to a state transfer:
 * 1. Table.ts stores entries in the leaves, or *pages*, of a copy-on-write B+ tree.
 * 2. stateCodec.ts encodes plain data, including tables, to canonical bytes. It caches the encoding
 *    of each page, so a snapshot encodes only the pages that have changed.
 * 3. blob.ts splits those bytes into content-defined chunks, and identifies them by a digest that
 *    replicas can compare and verify.
 *
 * In addition, journal.ts undoes changes.
 *
 * Millions of small objects would slow down the garbage collector, so a large table *packs* its
 * entries: it stores them as encoded bytes, which the collector does not have to trace. A write
 * stores its entry as an ordinary (*decoded*) object and marks the page as dirty. `packPages` in
 * stateCodec.ts packs that entry later.
 *
 * Invariants:
 * - A write never affects a copy of the table. Each tree node records the *owner token* of the
 *   table that created it, and a table modifies only the nodes that carry its current token. It
 *   copies any other node first, along with the path from the root. `copy` gives both tables new
 *   tokens, so that neither table owns the nodes that they share.
 * - No page or branch is empty.
 * - The tree's shape never influences the encoding. Underfull nodes are not merged, so two tables
 *   with equal entries can have different shapes, yet they must encode to the same bytes.
 */

import { isPlainObject } from "../base/realm.ts"
import { type ChangedEntry, recordedChanges } from "./journal.ts"

/** The key of the method that Node.js calls to print an object. */
const INSPECT: unique symbol = Symbol.for("nodejs.util.inspect.custom")

/**
 * A table's fields are private, so that a mistaken `table.count = 1` cannot corrupt it. The root is
 * keyed by a symbol instead, because deep comparisons ignore private fields.
 */
const ROOT = Symbol("root")
/** The error of `structuredClone` quotes this description. */
const CLONE_GUARD = Symbol("a Table, which has a copy() method,")

/**
 * A sorted map with string keys, for large replicated state. It is a copy-on-write B+ tree: `copy`
 * takes O(1) time, and `get`, `set` and `delete` take O(log n). A snapshot encodes only the parts
 * of the table that have changed since the previous snapshot, and a node can roll back the changes
 * of commands that it executed before they were decided.
 *
 * Values must be plain data. Treat them as immutable and replace them with `set`, because the table
 * does not detect a mutation in place.
 *
 * @example
 * ```ts
 * import { Table } from "quorate"
 *
 * const jobs = new Table<{ tries: number }>()
 * jobs.set("job/1", { tries: 0 })
 * jobs.set("job/1", { tries: jobs.get("job/1")!.tries + 1 })
 *
 * for (const [key, job] of jobs.entries({ from: "job/", limit: 10 })) console.log(key, job.tries)
 * ```
 */
export class Table<Value> {
  /** The root of the tree, or `undefined` if the table is empty. */
  private [ROOT]: TreeNode<Value> | undefined
  #count = 0
  /** Marks the tree nodes that no other table shares. */
  #ownerToken: object = {}
  /** The pages whose newly written entries have yet to be packed. */
  #dirtyPages: Set<Page<Value>> | undefined
  /**
   * Makes `structuredClone` throw. It would otherwise return an object without any entries.
   * @internal
   */
  readonly cloneGuard = CLONE_GUARD
  /** Incremented whenever entries may have moved, so that iterators know to seek again. */
  #layoutVersion = 0

  /**
   * Returns every mutable field, for the model checker, which cannot enumerate private ones.
   * @internal
   */
  saveFields() {
    return [
      this[ROOT],
      this.#count,
      this.#ownerToken,
      this.#dirtyPages,
      this.#layoutVersion
    ] as const
  }
  /** @internal */
  restoreFields(fields: ReturnType<this["saveFields"]>): void {
    ;[this[ROOT], this.#count, this.#ownerToken, this.#dirtyPages, this.#layoutVersion] = fields
  }

  /** The number of entries. */
  get size(): number {
    return this.#count
  }
  /**
   * Returns all pages in key order, by traversing the whole tree.
   * @internal
   */
  listPages(): ReadonlyArray<Page<Value>> {
    return this[ROOT] === undefined ? [] : collectPages([this[ROOT]])
  }

  /**
   * Returns the value for a key, or `undefined` if there is none. A table with 8,192 or more
   * entries stores its values encoded, so it may return a new object on each call.
   */
  get(key: string): Value | undefined {
    const page = this.findPage(key)
    const at = page?.indexOf(key) ?? -1
    return at < 0 ? undefined : page!.valueAt(at)
  }

  /** Returns true if the table contains the key. */
  has(key: string): boolean {
    return (this.findPage(key)?.indexOf(key) ?? -1) >= 0
  }

  /**
   * Inserts or replaces the value for a key, and returns the table.
   *
   * @throws TypeError if the key is not a string
   */
  set(key: string, value: Value): this {
    if (typeof key !== "string")
      throw new TypeError(`invalid table key: expected a string, but got ${typeof key}`)
    this[ROOT] ??= new Page<Value>(this.#ownerToken, [])
    const page = this.getWritablePage(key)
    const at = page.search(key)
    const after = { key, value }
    if (page.keyAt(at) === key) {
      recordedChanges?.push({ table: this, key, before: page.entryAt(at), after })
      page.write(at, after)
      return this
    }
    recordedChanges?.push({ table: this, key, before: undefined, after })
    page.insert(at, after)
    this.#count++
    this.#layoutVersion++
    if (page.size > FANOUT_MAX) {
      const next = page.split()
      this.insertAfter(page, next, this.listAncestors(page))
      if (this.#dirtyPages?.has(page)) this.#dirtyPages.add(next)
    }
    return this
  }

  /** Removes a key. Returns false if the table did not contain it. */
  delete(key: string): boolean {
    const at = this.findPage(key)?.indexOf(key) ?? -1
    if (at < 0) return false
    const page = this.getWritablePage(key)
    recordedChanges?.push({ table: this, key, before: page.entryAt(at), after: undefined })
    if (page.size > 1) page.remove(at)
    else {
      this.remove(page, this.listAncestors(page))
      this.#dirtyPages?.delete(page)
    }
    this.#count--
    this.#layoutVersion++
    return true
  }

  /**
   * Appends a page of entries, for bulk loading. Returns `undefined` unless their keys are strictly
   * ascending and above all existing keys.
   * @internal
   */
  appendPage(entries: Array<Entry<Value>>): Page<Value> | undefined {
    const lastPage = this.findPage()
    let last = lastPage?.keyAt(lastPage.size - 1)
    for (const { key } of entries) {
      if (last !== undefined && key <= last) return undefined
      last = key
    }
    const page = new Page(this.#ownerToken, entries)
    this.#count += page.size
    if (lastPage === undefined) this[ROOT] = page
    else this.insertAfter(lastPage, page, this.listAncestors(this.getWritablePage(page.first)))
    return page
  }

  /** Returns an independent copy in O(1) time. The values themselves are not cloned. */
  copy(): Table<Value> {
    const copy = new Table<Value>()
    copy[ROOT] = this[ROOT]
    copy.#count = this.#count
    this.#ownerToken = {}
    return copy
  }

  /**
   * Iterates over the entries in key order, comparing keys by UTF-16 code unit. You may modify the
   * table during iteration, which then resumes after the last key that it returned.
   *
   * @param range the keys to include; a string is shorthand for `{ from }`. Defaults to all keys.
   */
  *entries(range: string | KeyRange = ""): Generator<readonly [key: string, value: Value], void> {
    const { from = "", to, reverse, limit } = typeof range === "string" ? { from: range } : range
    const step = reverse === true ? -1 : 1
    let [page, at] = reverse === true ? this.seekBackward(to) : this.seekForward(from)
    for (let left = limit ?? Number.POSITIVE_INFINITY; left > 0; left--) {
      if (page !== undefined && (at < 0 || at === page.size)) {
        page = findAdjacentPage(this[ROOT], page.first, step)
        at = step < 0 ? (page?.size ?? 0) - 1 : 0
      }
      const key = page?.keyAt(at)
      if (key === undefined || (step < 0 ? key < from : to !== undefined && key > to)) return
      const layoutVersion = this.#layoutVersion
      yield [key, page!.valueAt(at)]
      if (layoutVersion === this.#layoutVersion) at += step
      else {
        ;[page, at] = this.seekForward(key)
        // If the key was deleted, the position already refers to its successor.
        if (step < 0 || page?.keyAt(at) === key) at += step
      }
    }
  }

  /** Returns the entries as an object, which is what `JSON.stringify` writes for a table. */
  toJSON(): Record<string, Value> {
    return Object.fromEntries(this.entries())
  }

  /**
   * Prints the table like a `Map`. A table can be huge, so only the printed entries are read.
   * @internal
   */
  [INSPECT](
    depth: number | null,
    options: { readonly maxArrayLength?: number | null },
    inspect: (value: unknown, options: object) => string
  ): string {
    if (depth !== null && depth < 0) return "[Table]"
    const shown = new Map(this.entries({ limit: options.maxArrayLength ?? undefined }))
    const text = inspect(shown, { ...options, depth }).replace(/^Map\S*/, `Table(${this.size})`)
    const omitted = this.size - shown.size
    return omitted === 0 ? text : text.replace(/(\s*)}$/, `,$1  ... ${omitted} more$1}`)
  }

  /** Finds the first key that is at least `key`. The index may be one past the end of the page. */
  private seekForward(key: string): [page: Page<Value> | undefined, at: number] {
    const page = this.findPage(key)
    return [page, page?.search(key) ?? 0]
  }
  /** Finds the last key that is at most `key`. The index may be -1. */
  private seekBackward(key?: string): [page: Page<Value> | undefined, at: number] {
    if (key === undefined) {
      const last = this.findPage()
      return [last, (last?.size ?? 0) - 1]
    }
    const [page, at] = this.seekForward(key)
    return [page, page?.keyAt(at) === key ? at : at - 1]
  }

  /**
   * Returns the pages that have entries to pack, and marks them as clean.
   * @internal
   */
  takeDirtyPages(): ReadonlyArray<Page<Value>> {
    if (this.#dirtyPages === undefined) return NO_PAGES
    const pages = [...this.#dirtyPages]
    this.#dirtyPages = undefined
    return pages
  }

  /** Returns the page for a key, after copying it and its ancestors if they are shared. */
  private getWritablePage(key: string): Page<Value> {
    let node = (this[ROOT] = this.makeWritable(this[ROOT]!))
    while (node instanceof Branch) {
      const at = node.search(key)
      node = node.children[at] = this.makeWritable(node.children[at]!)
    }
    if (this.#count >= PACKED_SIZE_MIN || node.packed !== undefined) {
      this.#dirtyPages ??= new Set()
      this.#dirtyPages.add(node)
    }
    return node
  }
  /** Returns the branches above a page, root first. */
  private listAncestors({ first }: Page<Value>): Array<Branch<Value>> {
    const ancestors: Array<Branch<Value>> = []
    for (let node = this[ROOT]; node instanceof Branch; node = node.children[node.search(first)])
      ancestors.push(node)
    return ancestors
  }
  private makeWritable(node: TreeNode<Value>): TreeNode<Value> {
    if (node.owner === this.#ownerToken) return node
    const copy = node.copy(this.#ownerToken)
    if (node instanceof Page) this.#dirtyPages?.delete(node)
    this.#layoutVersion++
    return copy
  }

  /** Inserts a right sibling of `node`, splitting its ancestors (root first) if they overflow. */
  private insertAfter(
    node: TreeNode<Value>,
    next: TreeNode<Value>,
    ancestors: Array<Branch<Value>>
  ): void {
    const branch = ancestors.pop()
    if (branch === undefined) {
      this[ROOT] = new Branch(this.#ownerToken, [node, next])
      return
    }
    branch.children.splice(branch.children.indexOf(node) + 1, 0, next)
    if (branch.children.length > FANOUT_MAX) this.insertAfter(branch, branch.split(), ancestors)
  }
  private remove(node: TreeNode<Value>, ancestors: Array<Branch<Value>>): void {
    const branch = ancestors.pop()
    branch?.children.splice(branch.children.indexOf(node), 1)
    if (branch === undefined) this[ROOT] = undefined
    else if (branch.children.length === 0) this.remove(branch, ancestors)
  }

  /** Returns the only page that can contain the key, or the last page if no key is given. */
  private findPage(key?: string): Page<Value> | undefined {
    let node = this[ROOT]
    while (node instanceof Branch)
      node = node.children[key === undefined ? node.children.length - 1 : node.search(key)]
    return node
  }
}

/**
 * A range of keys for `Table.entries`. Both bounds are inclusive.
 * @inline
 */
interface KeyRange {
  /**
   * The lowest key to include.
   *
   * @defaultValue no lower bound
   */
  readonly from?: string | undefined
  /**
   * The highest key to include.
   *
   * @defaultValue no upper bound
   */
  readonly to?: string | undefined
  /**
   * Iterates in descending key order, from `to` down to `from`.
   *
   * @defaultValue false
   */
  readonly reverse?: boolean | undefined
  /**
   * The maximum number of entries to return.
   *
   * @defaultValue no limit
   */
  readonly limit?: number | undefined
}

interface Entry<Value> {
  readonly key: string
  readonly value: Value
}
/** The encoded entries of a page, addressed by byte offset. stateCodec.ts implements it. */
export interface PackedEntries {
  /** Appends an entry and returns its offset, unless `size` would then exceed `sizeMax`. */
  readonly add: (entry: Entry<unknown>, sizeMax: number) => number | undefined
  readonly keyAt: (offset: number) => string
  /** Returns true if the key at this offset sorts before `key`. */
  readonly isKeyBelow: (offset: number, key: string) => boolean
  readonly valueAt: (offset: number) => unknown
  readonly bytesAt: (offset: number) => Uint8Array
  /** The bytes appended so far, including obsolete entries and those of the page's copies. */
  readonly size: number
}

class PackedEntry implements ChangedEntry {
  private readonly packed: PackedEntries
  private readonly offset: number

  constructor(packed: PackedEntries, offset: number) {
    this.packed = packed
    this.offset = offset
  }
  get value(): unknown {
    return this.packed.valueAt(this.offset)
  }
  get bytes(): Uint8Array {
    return this.packed.bytesAt(this.offset)
  }
}

type TreeNode<Value> = Page<Value> | Branch<Value>

/** An internal node of the tree. It stores no separator keys, and uses each child's first key. */
class Branch<Value> {
  readonly owner: object
  /** The children in key order. */
  readonly children: Array<TreeNode<Value>>

  constructor(owner: object, children: Array<TreeNode<Value>>) {
    this.owner = owner
    this.children = children
  }
  get first(): string {
    return this.children[0]!.first
  }
  /** Returns the index of the only child that can contain the key. */
  search(key: string): number {
    let [low, high] = [1, this.children.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.children[middle]!.first <= key) low = middle + 1
      else high = middle
    }
    return low - 1
  }
  /** Moves the upper half of the children to a new branch, and returns that branch. */
  split(): Branch<Value> {
    return new Branch(this.owner, this.children.splice(this.children.length / 2))
  }
  copy(owner: object): Branch<Value> {
    return new Branch(owner, [...this.children])
  }
}

/**
 * A leaf of the tree, which holds a sorted run of entries. Each entry is either decoded or packed.
 * Reading a packed value decodes a new object every time.
 */
export class Page<Value> {
  readonly owner: object
  /**
   * The cached encoding of the entries, as byte arrays to be concatenated. A write resets it to
   * `undefined`.
   */
  bytes: ReadonlyArray<Uint8Array> | undefined
  packed: PackedEntries | undefined
  /** The bytes of `packed` that this page uses. A split resets it, to have both halves repacked. */
  packedBytes = 0
  /** The first key. */
  first: string
  /** The entries in key order. A packed entry is represented by its offset in `packed`. */
  private items: Array<Entry<Value> | number>

  constructor(owner: object, items: Array<Entry<Value> | number>, packed?: PackedEntries) {
    this.owner = owner
    this.items = items
    this.packed = packed
    this.first = this.keyAt(0) ?? ""
  }

  get size(): number {
    return this.items.length
  }
  /** Returns `undefined` if the index is out of range. */
  keyAt(at: number): string | undefined {
    const item = this.items[at]
    return typeof item === "number" ? this.packed!.keyAt(item) : item?.key
  }
  valueAt(at: number): Value {
    const item = this.items[at]!
    return typeof item === "number" ? (this.packed!.valueAt(item) as Value) : item.value
  }
  /** Returns an entry that outlives later writes, without decoding it. */
  entryAt(at: number): ChangedEntry {
    const item = this.items[at]!
    return typeof item === "number" ? new PackedEntry(this.packed!, item) : item
  }
  /** Returns an entry's encoding, or `undefined` if the entry is not packed. */
  bytesAt(at: number): Uint8Array | undefined {
    const item = this.items[at]
    return typeof item === "number" ? this.packed!.bytesAt(item) : undefined
  }
  /** Returns the index of the first entry whose key is at least `key`. */
  search(key: string): number {
    const { items, packed } = this
    let [low, high] = [0, items.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      const item = items[middle]!
      if (typeof item === "number" ? packed!.isKeyBelow(item, key) : item.key < key)
        low = middle + 1
      else high = middle
    }
    return low
  }
  /** Returns the entry object, or `undefined` if the entry is packed. */
  decodedAt(at: number): Entry<Value> | undefined {
    const item = this.items[at]
    return typeof item === "number" ? undefined : item
  }

  write(at: number, entry: Entry<Value>): void {
    this.drop(at)
    this.items[at] = entry
  }
  insert(at: number, entry: Entry<Value>): void {
    this.bytes = undefined
    this.items.splice(at, 0, entry)
    if (at === 0) this.first = entry.key
  }
  remove(at: number): void {
    this.drop(at)
    this.items.splice(at, 1)
    if (at === 0) this.first = this.keyAt(0) ?? ""
  }
  private drop(at: number): void {
    this.bytes = undefined
    const item = this.items[at]
    if (typeof item === "number") this.packedBytes -= this.packed!.bytesAt(item).length
  }
  /** Moves the upper half of the entries to a new page, and returns that page. */
  split(): Page<Value> {
    this.packedBytes = 0
    return new Page(this.owner, this.items.splice(this.items.length / 2), this.packed)
  }
  copy(owner: object): Page<Value> {
    const copy = new Page(owner, [...this.items], this.packed)
    copy.packedBytes = this.packedBytes
    return copy
  }

  /** Returns true if any decoded value satisfies the predicate. */
  hasDecoded(predicate: (value: Value) => boolean): boolean {
    return this.items.some((item) => typeof item !== "number" && predicate(item.value))
  }
  /**
   * Packs the decoded entries by appending them to the page's existing buffer. Returns false if
   * the buffer would exceed twice the bytes in use. The bound also covers a copy of the page that
   * is later discarded, whose entries stay in the buffer of the original.
   */
  pack(packed: PackedEntries): boolean {
    const sizeMax = 2 * this.packedBytes
    if (packed.size > sizeMax) return false
    const { items } = this
    for (let at = 0; at < items.length; at++) {
      const item = items[at]!
      if (typeof item === "number") continue
      const offset = packed.add(item, sizeMax)
      if (offset === undefined) return false
      items[at] = offset
      this.packedBytes += packed.size - offset
    }
    return true
  }
  /** Replaces all entries with their offsets in a new buffer. */
  setPacked(packed: PackedEntries, offsets: Array<number>): void {
    this.packed = packed
    this.packedBytes = packed.size
    this.items = offsets
  }

  /** Returns the position of a key, or -1 if the page does not contain it. */
  indexOf(key: string): number {
    const at = this.search(key)
    return at < this.size && this.keyAt(at) === key ? at : -1
  }
}
/** The maximum number of entries in a page, and of children in a branch. */
const FANOUT_MAX = 128
const NO_PAGES: ReadonlyArray<never> = []

type TreeNodes<Value> = ReadonlyArray<TreeNode<Value>>
/** Replaces each branch with its children. `flatMap` would be several times slower. */
const descend = <Value>(nodes: TreeNodes<Value>): TreeNodes<Value> => {
  const below: Array<TreeNode<Value>> = []
  for (const node of nodes) {
    if (node instanceof Page) below.push(node)
    else for (const child of node.children) below.push(child)
  }
  return below
}
const arePages = <Value>(nodes: TreeNodes<Value>): nodes is ReadonlyArray<Page<Value>> =>
  nodes.every((part) => part instanceof Page)
const collectPages = <Value>(nodes: TreeNodes<Value>): ReadonlyArray<Page<Value>> =>
  arePages(nodes) ? nodes : collectPages(descend(nodes))

/** Returns the successor (1) or predecessor (-1) of the page whose first key is `first`. */
const findAdjacentPage = <Value>(
  node: TreeNode<Value> | undefined,
  first: string,
  step: 1 | -1
): Page<Value> | undefined => {
  if (node instanceof Page) return node.first === first ? undefined : node
  for (let at = node?.search(first) ?? 0; node?.children[at] !== undefined; at += step) {
    const found = findAdjacentPage(node.children[at], first, step)
    if (found !== undefined) return found
  }
  return undefined
}

/** The minimum number of entries at which a table starts to pack its entries. */
export const PACKED_SIZE_MIN = 8_192

/** Returns true if a state has only tables and primitives, so that a journal sees every change. */
export const isMadeOfTables = (state: unknown): boolean =>
  state instanceof Table ||
  (isPlainObject(state) &&
    Object.values(state).every((part) => part instanceof Table || Object(part) !== part))

/** Returns the state itself if it is a table, and any of its direct properties that are tables. */
export const getTables = (state: unknown): ReadonlyArray<Table<unknown>> =>
  [state, ...Object.values(state ?? {})].filter((part) => part instanceof Table)

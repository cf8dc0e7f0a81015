/**
 * The transactions of a replicated service, which also keep its size and its deadlines.
 *
 * Invariants:
 * - A transaction changes the state completely or not at all.
 * - Whatever a transaction stores can be encoded, so that a snapshot never fails.
 * - Entries expire only in the log, by the agreed time, and no application code runs then.
 */
import { type Change, type ChangedEntry, Journal } from "../../state/journal.ts"
import { isSimpleData, measureEntry } from "../../state/stateCodec.ts"
import { Table } from "../../state/Table.ts"
import { isOwnField, type State } from "./state.ts"

/** Returns a key that sorts by time, and that is above every key for an earlier time. */
export const toTimeKey = (timeMs: number, name: string): string =>
  Math.floor(timeMs).toString(36).padStart(TIME_LENGTH, "0") + name
/** Enough digits for any safe integer. */
export const TIME_LENGTH = 11

/** Iterates over the entries of a table with time keys whose time has come. */
export const listDue = <Value>(table: Table<Value>, timeMs: number, limit?: number) =>
  table.entries({ to: toTimeKey(timeMs + 1, ""), limit })

/** Returns true if an entry has expired by this time. */
export const isDue = (state: Readonly<State>, timeMs: number): boolean =>
  state["~deadlines"].size > 0 && !listDue(state["~deadlines"], timeMs, 1).next().done

/** The entries that one batch of calls deletes, which takes about 100 ms. */
export const EXPIRED_MAX = 16_384

/** Deletes the entries that have expired, oldest first. Call it in a transaction. */
export const expireEntries = (state: State, timeMs: number): void => {
  // The calls of a batch have the same time.
  if (state["~postponedMs"] === timeMs) return
  let left = EXPIRED_MAX
  for (const [, [table, key]] of listDue(state["~deadlines"], timeMs, left)) {
    getTable(state, table).delete(key)
    if (--left === 0) state["~postponedMs"] = timeMs
  }
}

const getTable = (state: State, name: string): Table<unknown> => {
  const table = state[name]
  if (table instanceof Table) return table
  throw new TypeError(`the state has no table "${name}"`)
}

export class Transaction {
  private readonly state: State
  private readonly isMeasured: boolean
  private readonly journal: Journal
  private expiring: Map<Change | undefined, number> | undefined

  /** @param isMeasured whether the application's fields count toward `~bytes` */
  constructor(state: State, isMeasured: boolean) {
    this.state = state
    this.isMeasured = isMeasured
    this.journal = new Journal(state)
  }

  /**
   * Runs `change`, updates the size and the deadlines, and runs `check`. If any of them throws,
   * everything is undone.
   */
  run<A>(change: () => A, check?: () => void): A {
    return this.journal.record(() => {
      const result = change()
      const growth = this.settleFields() + this.settleTables()
      this.state["~bytes"] += growth
      check?.()
      return result
    })
  }

  setUntil(table: string, key: string, value: unknown, expiresMs: number): void {
    const roundedMs = Math.max(0, Math.ceil(expiresMs))
    if (!Number.isSafeInteger(roundedMs)) throw new TypeError(`invalid expiry time: ${expiresMs}`)
    getTable(this.state, table).set(key, value)
    this.expiring ??= new Map()
    this.expiring.set(this.journal.changes.at(-1), roundedMs)
  }

  /** Returns the growth of the fields that are not tables. */
  private settleFields(): number {
    const { state } = this
    const { fields } = this.journal
    let growth = 0
    // Counting the fields is several times as fast as looking each of them up in the other object.
    let deleted = 0
    for (const _ in fields) deleted++
    for (const name in state) {
      const value = state[name]
      const before = fields[name]
      const existed = before !== undefined || name in fields
      if (existed) deleted--
      if (existed && value === before) continue
      // Counters change in most transactions, and need no check unless they are measured.
      if (!this.isMeasured && typeof value === "number" && typeof before === "number") continue
      growth += this.settleField(name, existed ? { value: before } : undefined, { value })
    }
    for (const name in deleted > 0 ? fields : undefined) {
      if (!(name in state)) growth += this.settleField(name, { value: fields[name] }, undefined)
    }
    return growth
  }

  private settleField(name: string, before?: ChangedEntry, after?: ChangedEntry): number {
    if (before?.value instanceof Table || after?.value instanceof Table)
      throw new TypeError(`cannot replace the table "${name}"; change its entries instead`)
    return this.getGrowth(undefined, name, before, after)
  }

  /** Returns the growth of the tables. It appends to the journal, and so covers its own changes. */
  private settleTables(): number {
    let growth = 0
    for (const change of this.journal.changes) {
      const name = this.findName(change.table)
      if (name === undefined) continue
      growth += this.getGrowth(name, change.key, change.before, change.after)
      if (!isOwnField(name)) this.setExpiry(name, change.key, this.expiring?.get(change))
    }
    return growth
  }

  /** Returns `undefined` for a table that is nested or is not in the state at all. */
  private findName(table: unknown): string | undefined {
    const { state } = this
    for (const name in state) if (state[name] === table) return name
    return undefined
  }

  private getGrowth(
    table: string | undefined,
    key: string,
    before: ChangedEntry | undefined,
    after: ChangedEntry | undefined
  ): number {
    if (this.isMeasured || isOwnField(table ?? ""))
      return measure(table, key, after) - measure(table, key, before)
    // Measuring also shows that the value can be encoded.
    if (!isSimpleChange(before?.value, after?.value)) measure(table, key, after)
    return 0
  }

  private setExpiry(table: string, key: string, expiresMs: number | undefined): void {
    const { "~expiries": expiries, "~deadlines": deadlines } = this.state
    if (expiresMs === undefined && expiries.size === 0) return
    const name = `${table.length} ${table} ${key}`
    const previousMs = expiries.get(name)
    if (previousMs !== undefined) deadlines.delete(toTimeKey(previousMs, name))
    if (expiresMs === undefined) return void expiries.delete(name)
    expiries.set(name, expiresMs)
    deadlines.set(toTimeKey(expiresMs, name), [table, key])
  }
}

/** Appending to a list is common, and its earlier items were checked when they were stored. */
const isSimpleChange = (before: unknown, after: unknown): boolean => {
  if (!Array.isArray(before) || !Array.isArray(after) || before === after)
    return isSimpleData(after)
  for (let i = 0; i < after.length; i++) {
    const item = after[i]
    if (item === undefined || (item !== before[i] && !isSimpleData(item))) return false
  }
  return true
}

const measure = (table: string | undefined, key: string, entry: ChangedEntry | undefined) =>
  entry === undefined ? 0 : (entry.bytes?.length ?? measureEntry(table, key, entry.value))

/**
 * Records the changes to a state, so that they can be undone or examined.
 *
 * A journal sees every write to any `Table`, and every assignment to a field of the state itself.
 * It does not see a mutation inside a field's or an entry's value.
 */
import { isPlainObject } from "../base/realm.ts"

/** One `set` or `delete`. An entry is `undefined` if the table does not contain the key. */
export interface Change {
  readonly table: ChangedTable
  readonly key: string
  readonly before: ChangedEntry | undefined
  readonly after: ChangedEntry | undefined
}
interface ChangedTable {
  set(key: string, value: unknown): unknown
  delete(key: string): unknown
}
export interface ChangedEntry {
  readonly value: unknown
  /** The encoding of the key and the value, if the table stores the entry in that form. */
  readonly bytes?: Uint8Array
}

/** The changes of the innermost journal that is recording. Tables append to it. */
export let recordedChanges: Array<Change> | undefined

export class Journal {
  /** The changes to tables, oldest first. */
  readonly changes: Array<Change> = []
  /** The fields of the state as they were when the journal was created. */
  readonly fields: Readonly<Record<string, unknown>>
  private readonly state: Record<string, unknown>

  constructor(state: unknown) {
    this.state = isPlainObject(state) ? state : {}
    this.fields = { ...this.state }
  }

  /** Records the changes of `run`, and undoes them if it throws. Journals can be nested. */
  record<A>(run: () => A): A {
    const outer = recordedChanges
    recordedChanges = this.changes
    try {
      const result = run()
      if (outer !== undefined) for (const change of this.changes) outer.push(change)
      return result
    } catch (thrown) {
      recordedChanges = undefined
      this.undo()
      throw thrown
    } finally {
      recordedChanges = outer
    }
  }

  /** Undoes the recorded changes. Any later changes must have been undone already. */
  undo(): void {
    for (const { table, key, before } of this.changes.splice(0).reverse()) {
      if (before === undefined) table.delete(key)
      else table.set(key, before.value)
    }
    const { state, fields } = this
    // Snapshots depend on the order of the fields, so restore that too.
    if (Object.keys(state).join() !== Object.keys(fields).join())
      for (const name in state) delete state[name]
    Object.assign(state, fields)
  }
}

/**
 * The state of a replicated service, and its form in a snapshot.
 *
 * Invariants:
 * - A snapshot does not depend on the empty tables and unused methods that the service defines, so
 *   replicas still agree while a rolling upgrade adds one.
 * - A state shows which methods and tables have shaped it, so that a version which lacks one of
 *   them can reject the state.
 */
import type { DescService } from "@bufbuild/protobuf"
import { toHex } from "../../base/bytes.ts"
import { sha256 } from "../../base/sha256.ts"
import type { Features } from "../../server/engine/types/protocol.ts"
import { encodeState } from "../../state/stateCodec.ts"
import { Table } from "../../state/Table.ts"

/**
 * Our own fields lie beside the application's, because the engine packs only top-level tables. They
 * are tables or primitives, as tentative execution requires.
 */
export interface State {
  [field: string]: unknown
  /** The service's name, and a digest of its initial state. */
  readonly "~origin": string
  /** The encoded size of the state. If the application defines `size`, only of our own tables. */
  "~bytes": number
  /** The name of every write that has succeeded. */
  readonly "~writes": Table<0>
  /** The time at which an entry expires, by the entry's name. */
  readonly "~expiries": Table<number>
  /** The table and the key of each entry that expires, in order of time. */
  readonly "~deadlines": Table<readonly [table: string, key: string]>
  /** The last time at which too many entries had expired to delete them all. */
  "~postponedMs": number
  /** The calls with an idempotency key. See idempotency.ts. */
  readonly "~outcomes": Table<readonly [digest: Uint8Array, content: Uint8Array]>
  /** The keys of `~outcomes`, in order of time. */
  readonly "~outcomeTimes": Table<0>
  "~outcomeBytes": number
  /** The clock by which outcomes age. */
  "~clockMs": number
  /** The agreed time of that clock's last step. */
  "~steppedMs": number
}

export const isOwnField = (name: string): boolean => name.startsWith("~")

/** @param isMeasured whether the application's fields count toward `~bytes` */
export const makeState = (service: string, fields: object, isMeasured: boolean): State => {
  const encoded = encodeState(toSnapshot(fields))
  return {
    ...fields,
    "~origin": `${service} (initial state ${toHex(sha256(encoded)).slice(0, 8)})`,
    "~bytes": isMeasured ? encoded.length : 0,
    "~writes": new Table(),
    "~expiries": new Table(),
    "~deadlines": new Table(),
    "~postponedMs": -1,
    "~outcomes": new Table(),
    "~outcomeTimes": new Table(),
    "~outcomeBytes": 0,
    "~clockMs": 0,
    "~steppedMs": 0
  }
}

/** Omits the empty tables, and sorts the other fields. */
export const toSnapshot = (state: object): object =>
  Object.fromEntries(
    Object.entries(state)
      .filter(([, value]) => !(value instanceof Table && value.size === 0))
      .sort(([a], [b]) => (a < b ? -1 : 1))
  )

/** @throws Error if the snapshot belongs to another service, or to another initial state */
export const fromSnapshot = (snapshot: Partial<State>, initial: State): State => {
  const [found, expected] = [snapshot["~origin"], initial["~origin"]]
  if (found !== expected)
    throw new Error(
      `the stored state belongs to ${found}, but this node runs ${expected}; ` +
        'an upgrade may add only empty tables to "initial"'
    )
  const tables = Object.keys(initial).filter((name) => initial[name] instanceof Table)
  return { ...Object.fromEntries(tables.map((name) => [name, new Table()])), ...snapshot } as State
}

/** Lists the methods and tables that a service defines, and those that a state uses. */
export const makeFeatures = ({ methods }: DescService, fields: object): Features => ({
  defined: new Set([...methods.map(({ name }) => `method ${name}`), ...listTables(fields)]),
  listUsed: (state: State) => [
    ...Array.from(state["~writes"].entries(), ([name]) => `method ${name}`),
    ...listTables(toSnapshot(state))
  ]
})

const listTables = (fields: object): Array<string> =>
  Object.entries(fields)
    .filter(([name, value]) => value instanceof Table && !isOwnField(name))
    .map(([name]) => `table "${name}"`)

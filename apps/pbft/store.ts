/** A string key-value store, which the `pbft` command replicates with `--app store`. */
import { type ReadOnly, type StateMachine, Table } from "quorate"
import {
  type StoreOperation,
  StoreOperationSchema,
  StoreResultSchema
} from "../../gen/pbft/v1/applications_pb.ts"

interface State {
  readonly items: Table<string>
  /**
   * Holds the total size under the key "bytes". A plain number would not work, because undoing a
   * tentative execution rolls back only changes to tables.
   */
  readonly totals: Table<number>
}

/** The bytes that an item occupies in addition to its key and value. */
const ITEM_BYTES = 16
const getItemBytes = (key: string, value: string | undefined): number =>
  value === undefined ? 0 : ITEM_BYTES + Buffer.byteLength(key) + Buffer.byteLength(value)

const size = ({ totals }: ReadOnly<State>): number => totals.get("bytes")!

const growth = ({ items }: ReadOnly<State>, { operation }: StoreOperation): number => {
  if (operation.case === "delete") return -getItemBytes(operation.value, items.get(operation.value))
  if (operation.case !== "put") return 0
  const { key, value } = operation.value
  return getItemBytes(key, value) - getItemBytes(key, items.get(key))
}

export const store: StateMachine.StateMachine<
  State,
  typeof StoreOperationSchema,
  typeof StoreResultSchema
> = {
  operation: StoreOperationSchema,
  result: StoreResultSchema,
  initial: () => ({ items: new Table(), totals: new Table<number>().set("bytes", 0) }),
  tentative: true,
  size,
  growth,
  apply: (state, message) => {
    const { items, totals } = state
    const { operation } = message
    if (operation.case === "get") return toResult(items.get(operation.value))
    totals.set("bytes", size(state) + growth(state, message))
    if (operation.case === "put") items.set(operation.value.key, operation.value.value)
    if (operation.case === "delete") items.delete(operation.value)
    return {}
  },
  read: ({ items }, { operation }) =>
    operation.case === "get" ? toResult(items.get(operation.value)) : {}
}

const toResult = (value: string | undefined) => (value === undefined ? {} : { value })

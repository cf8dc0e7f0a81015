/** A key-value store. */
import { type Application, Table } from "quorate"
import { StoreOperationSchema, StoreResultSchema } from "../../gen/pbft/v1/applications_pb.ts"

export const store: Application.Application<
  Table<string>,
  typeof StoreOperationSchema,
  typeof StoreResultSchema
> = {
  operation: StoreOperationSchema,
  result: StoreResultSchema,
  initial: () => new Table(),
  tentative: true,
  apply: (state, { operation }) => {
    if (operation.case === "get") return found(state.get(operation.value))
    if (operation.case === "put") state.set(operation.value.key, operation.value.value)
    if (operation.case === "delete") state.delete(operation.value)
    return {}
  },
  read: (state, { operation }) =>
    operation.case === "get" ? found(state.get(operation.value)) : {}
}

const found = (value: string | undefined) => (value === undefined ? {} : { value })

import { StateMachine, Table } from "quorate"
import { RequestSchema, ResponseSchema } from "./gen/names/v1/names_pb.ts"

type State = Table<{ readonly owner: string; readonly address: string }>
type Names = StateMachine.StateMachine<State, typeof RequestSchema, typeof ResponseSchema>

/** An upper bound on the size of an entry, which `validate` guarantees. */
const ENTRY_BYTES = 1_024

export const names: Names = {
  operation: RequestSchema,
  result: ResponseSchema,
  initial: () => new Table(),
  validate: ({ name, address = "" }) => {
    if (!/^[a-z0-9-]{1,63}$/.test(name)) return "invalid name: expected 1 to 63 of a-z, 0-9 and -"
    return address.length > 255 ? "address is too long (limit: 255 characters)" : undefined
  },
  apply: (state, { name, address }, { clientKey }) => {
    const entry = state.get(name)
    if (address === undefined) return { address: entry?.address }
    const caller = Buffer.from(clientKey).toString("hex")
    if (entry !== undefined && entry.owner !== caller) {
      const message = `"${name}" belongs to another client`
      throw new StateMachine.OperationRejectedError(message, { code: "permission_denied" })
    }
    state.set(name, { owner: caller, address })
    return { address }
  },
  read: (state, { name }) => ({ address: state.get(name)?.address }),
  size: (state) => state.size * ENTRY_BYTES,
  growth: (state, { name, address }) => (address === undefined || state.has(name) ? 0 : ENTRY_BYTES)
}

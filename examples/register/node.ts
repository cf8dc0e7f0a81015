/** A node of the register: it keeps the newest value that it has heard of. */
import { create } from "@bufbuild/protobuf"
import { Register, type Stamped, StampedSchema } from "./gen/register/v1/register_quorate.ts"

export const isNewer = (a: Stamped, b: Stamped): boolean =>
  a.number > b.number || (a.number === b.number && a.tie > b.tie)

interface State {
  newest: Stamped
}

export const RegisterNode = Register.protocol(
  {
    state: (): State => ({ newest: create(StampedSchema) }),
    record: StampedSchema,
    evolve: (state, stored) => {
      state.newest = stored
    }
  },
  {
    query: ({ state, reply }) => reply(state.newest),
    update: ({ message, state, persist, reply }) =>
      isNewer(message, state.newest) ? [persist(message), reply({})] : reply({})
  }
)

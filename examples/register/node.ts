/** A replica of the register, which stores the value with the highest timestamp. */
import { create } from "@bufbuild/protobuf"
import {
  Register,
  type TaggedValue,
  TaggedValueSchema
} from "./gen/register/v1/register_quorate.ts"

export const isNewer = (a: TaggedValue, b: TaggedValue): boolean =>
  a.number > b.number || (a.number === b.number && a.tiebreaker > b.tiebreaker)

export const RegisterNode = Register.protocol(
  { state: () => ({ newest: create(TaggedValueSchema) }) },
  {
    query: ({ state, reply }) => reply(state.newest),
    update: ({ message, state, persist, reply }) =>
      isNewer(message, state.newest) ? [persist.newest(message), reply({})] : reply({})
  }
)

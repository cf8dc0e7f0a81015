/**
 * Two versions of a replicated service. The newer one changes the behavior of `Confirm` by adding a
 * method and a table, as docs/guides/state-machine-replication.md shows.
 */
import { clone, create, createFileRegistry, setExtension } from "@bufbuild/protobuf"
import type { GenService } from "@bufbuild/protobuf/codegenv2"
import { FileDescriptorProtoSchema, MethodOptionsSchema } from "@bufbuild/protobuf/wkt"
import { Code, ConnectError } from "@connectrpc/connect"
import { StateMachine, Table } from "quorate"
import { Seats as OldSeats, type Seat } from "../../../examples/seats/gen/seats/v1/seats_pb.ts"
import { max_bytes } from "../../../gen/quorate/v1/options_pb.ts"

const file = clone(FileDescriptorProtoSchema, OldSeats.file.proto)
file.service[0]!.method.push({ ...OldSeats.method.confirm.proto, name: "ConfirmV2" })
// Lets clients bundle their holds.
const options = (file.service[0]!.method[0]!.options = create(MethodOptionsSchema))
setExtension(options, max_bytes, 1_024)

type Method = Pick<typeof OldSeats.method.confirm, "methodKind" | "input" | "output">
export const Seats = createFileRegistry(file, () => undefined).getService(
  OldSeats.typeName
) as GenService<{ hold: Method; confirm: Method; confirmV2: Method; get: Method }>

const HOLD_MS = 600_000

type State = { users: Table<string> }

const hold = (
  { users }: State,
  { seat, user }: Seat,
  { timeMs, setUntil }: StateMachine.WriteContext<State>
) => {
  if (users.has(seat)) throw new ConnectError(`${seat} is taken`, Code.AlreadyExists)
  setUntil("users", seat, user, timeMs + HOLD_MS)
  return { seat, user }
}

const confirm = ({ users }: State, { seat, user }: Seat) => {
  if (users.get(seat) !== user) throw new ConnectError("no such hold", Code.NotFound)
  users.set(seat, user)
  return { seat, user }
}

const get = ({ users }: StateMachine.Immutable<State>, { seat }: Seat) => ({
  seat,
  user: users.get(seat) ?? ""
})

export const oldSeats = StateMachine.make(OldSeats, {
  initial: () => ({ users: new Table<string>() }),
  writes: { hold, confirm },
  reads: { get },
  tentative: true
})

export const newSeats = StateMachine.make(Seats, {
  initial: () => ({ users: new Table<string>(), bookings: new Table<string>() }),
  writes: {
    hold,
    confirm: (state, request) => {
      // Only ConfirmV2 fills this table, so no earlier call is affected.
      if (state.bookings.size > 0) throw new ConnectError("use ConfirmV2", Code.Unimplemented)
      return confirm(state, request)
    },
    confirmV2: (state, request) => {
      const booked = state.bookings.get(request.user) ?? request.seat
      if (booked !== request.seat) throw new ConnectError("one seat per user", Code.AlreadyExists)
      state.bookings.set(request.user, request.seat)
      return confirm(state, request)
    }
  },
  reads: { get },
  tentative: true
})

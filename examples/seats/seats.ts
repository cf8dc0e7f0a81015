import { Code, ConnectError } from "@connectrpc/connect"
import { StateMachine, Table } from "quorate"
import { Seats } from "./gen/seats/v1/seats_pb.ts"

const HOLD_MS = 10_000

export const seats = StateMachine.make(Seats, {
  initial: () => ({ users: new Table<string>() }),
  writes: {
    hold: ({ users }, { seat, user }, { timeMs, setUntil }) => {
      if (user === "") throw new ConnectError("missing user", Code.InvalidArgument)
      if (users.has(seat)) throw new ConnectError(`${seat} is taken`, Code.AlreadyExists)
      setUntil("users", seat, user, timeMs + HOLD_MS)
      return { seat, user }
    },
    confirm: ({ users }, { seat, user }) => {
      if (users.get(seat) !== user) throw new ConnectError("no such hold", Code.NotFound)
      // Setting the entry again cancels its expiry.
      users.set(seat, user)
      return { seat, user }
    }
  },
  reads: {
    get: ({ users }, { seat }) => ({ seat, user: users.get(seat) ?? "" })
  }
})

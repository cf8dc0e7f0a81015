/** A seat booking service. Any replica accepts bookings, and no seat is sold twice. */
import { RejectedError, replicated } from "quorate-replicated"

export const seats = replicated({
  name: "seats",
  state: () => ({ owners: {} as Record<string, string>, bookings: 0 }),
  commands: {
    book: (state, { seat, user }: { seat: string; user: string }) => {
      if (seat in state.owners) throw new RejectedError(`${seat} is taken`)
      state.owners[seat] = user
      return { seat, number: ++state.bookings }
    }
  }
})

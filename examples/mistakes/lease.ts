/**
 * A counter that is protected by a lease. Node 1 stores the total and grants one-second leases. The
 * leaseholder increments the total and writes it back, with the lease number as a fencing token.
 * @source Gray and Cheriton, Leases, 1989; Burrows, The Chubby lock service, 2006, section 2.4
 */
import { Account } from "./gen/mistakes/v1/mistakes_quorate.ts"

const BANK = 1

export const Leases = Account.protocol(
  {
    state: () => ({ number: 0, total: 0 }),
    volatile: () => ({ leased: false }),
    timers: {
      // The lease expires here, but a slow leaseholder may still send its write.
      lease: ({ update }) => update.leased(false)
    }
  },
  {
    add: ({ forward }) => forward.acquire({}, { to: BANK }),
    acquire: {
      each: ({
        state: { number, total, leased },
        author,
        persist,
        update,
        forward,
        setTimer,
        wait
      }) =>
        leased
          ? wait
          : [
              persist.number(number + 1),
              update.leased(true),
              forward.grant({ number: number + 1, total }, { to: author }),
              setTimer("lease", 1000)
            ]
    },
    grant: {
      each: ({ message: { number, total }, forward }) =>
        forward.write({ number, total: total + 1 }, { to: BANK })
    },
    write: {
      each: ({ message: { number, total }, state, persist, reply, ignore }) =>
        number < state.number
          ? ignore("stale fencing token")
          : [persist.total(total), reply({ total })]
    }
  }
)

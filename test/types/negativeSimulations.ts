/** Type tests for simulations whose nodes have different roles or versions. */
import { Effect, Layer } from "effect"
import { Simulation } from "quorate/testing"
import { NewBooking, OldBooking } from "../sim/bookingService.ts"
import { Audit, idle, is, Ledger } from "./assertions.ts"

const phases = { vote: idle, commit: idle }
const Bank = OldBooking.protocol({
  ...phases,
  submit: ({ reply }) =>
    Effect.as(
      Ledger.use(({ ok }) => ok),
      reply({})
    )
})
const Auditor = OldBooking.protocol({
  ...phases,
  submit: ({ reply }) =>
    Effect.as(
      Audit.use(({ ok }) => ok),
      reply({})
    )
})
const Nesting = OldBooking.protocol({
  ...phases,
  submit: ({ reply }) => Effect.as(OldBooking, reply({}))
})
const Newest = NewBooking.protocol({
  ...phases,
  submit: idle,
  refund: idle,
  audit: idle,
  seal: idle
})

declare const ledger: Layer.Layer<Ledger>
declare const audit: Layer.Layer<Audit>
const calls = { submit: [{ cents: 1 }] }
const roles = (node: number) => (node === 1 ? { Auditor } : { Bank })

// A check requires the services of every role, unless the stubs provide them.
const bare = Simulation.check(Newest, { calls, protocols: roles })
is<Effect.Services<typeof bare>, Ledger | Audit>(true)
const partial = Simulation.check(Bank, {
  calls,
  protocols: (node) => (node === 1 ? { Auditor } : {}),
  stubs: () => ({ layer: ledger })
})
is<Effect.Services<typeof partial>, Audit>(true)
// @ts-expect-error no stub provides the auditor's service
Effect.runPromise(partial)
const complete = Simulation.check(Bank, {
  calls,
  protocols: roles,
  stubs: () => ({ layer: Layer.merge(ledger, audit) })
})
is<Effect.Services<typeof complete>, never>(true)

// Versions have different service classes, and each version's handlers have their own client.
const mixed = Simulation.check(
  Newest,
  {
    calls: { refund: [{ memo: "new" }] },
    protocols: () => ({ v1: Nesting, v2: Newest }),
    stubs: () => ({ layer: Layer.empty, state: [1] })
  },
  (run) => {
    is<typeof run.stubsWithGaps, ReadonlyMap<number, Array<number>>>(true)
    return run.agreement("refund", ({ memo }) => memo)
  }
)
is<Effect.Services<typeof mixed>, never>(true)

// @ts-expect-error a protocol needs a name
Simulation.check(Bank, { calls, protocols: () => Bank })
// @ts-expect-error a service class is not a protocol
Simulation.check(Bank, { calls, protocols: () => ({ v1: OldBooking }) })

import { Effect, Layer, Random } from "effect"
import { Ledger, Sanctions, Unavailable } from "./services.ts"

/** Takes up to 100 ms of virtual time, and fails one time in ten. */
const roundTrip = Effect.gen(function* () {
  yield* Effect.sleep(yield* Random.nextIntBetween(1, 100))
  if ((yield* Random.next) < 0.1) yield* new Unavailable({ cause: "connection reset" })
})

export const makeStubs =
  ({ hasUniqueKey = true } = {}) =>
  (node: number) => {
    const rows: Array<string> = []
    const sanctions = Layer.succeed(Sanctions, {
      // All companies reject Mallory, but only company 1 rejects Bob.
      isClear: (payee) => Effect.as(roundTrip, payee === "ann" || (payee === "bob" && node !== 1))
    })
    const ledger = Layer.succeed(Ledger, {
      book: (key, { payee }) =>
        Effect.map(roundTrip, () => {
          const isBooked = rows.some((row) => row.startsWith(`${key} `))
          if (!(hasUniqueKey && isBooked)) rows.push(`${key} ${payee}`)
        })
    })
    return { layer: Layer.merge(sanctions, ledger), state: rows }
  }

export const options = {
  nodes: 4,
  byzantine: 1,
  calls: { submit: ["ann", "bob", "mallory"].map((payee) => ({ payee, cents: 100 })) },
  stubs: makeStubs(),
  // A split vote or a failed screening rightly leaves a payment undecided.
  allowBlocking: true
}

/** Every correct company books the same payments, once each, and none that all of them reject. */
export const ledgersAgree = (run: { stubs: ReadonlyMap<number, ReadonlyArray<string>> }) =>
  [...new Set([...run.stubs.values()].flat())].flatMap((row) =>
    [...run.stubs].map(([node, rows]) => {
      const count = rows.filter((it) => it === row).length
      const expected = row.endsWith("mallory") ? 0 : 1
      return { holds: count === expected, reason: `ledger: node ${node} has ${count} of ${row}` }
    })
  )

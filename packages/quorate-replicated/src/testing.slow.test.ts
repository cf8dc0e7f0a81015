import { assert, describe, it } from "vitest"
import { seats } from "../../../examples/booking/seats.ts"
import { RejectedError, replicated } from "./index.ts"
import { checkReplicated } from "./testing.ts"

const message = (checked: Promise<unknown>): Promise<string> =>
  checked.then(
    () => assert.fail("nothing was found"),
    (error: Error) => error.message
  )

const book = (draw: <const T>(...items: ReadonlyArray<T>) => T) => ({
  seat: draw("A1", "A2", "A3"),
  user: draw("ann", "bob")
})

describe("checkReplicated", () => {
  it("names a command that loops forever", async () => {
    const endless = replicated({
      name: "endless",
      state: () => ({ count: 0 }),
      commands: {
        loop: (state) => {
          while (true) state.count++
        }
      }
    })
    const real = Date
    const found = await message(checkReplicated(endless, { loop: () => undefined }))
    assert.match(found, /^command "loop" exceeded its CPU time limit of 300 ms/)
    assert.strictEqual(Date, real)
  })

  it("reports an invariant violation with a short, reproducible counterexample", async () => {
    const twice = replicated({
      name: "seats",
      state: () => ({ owners: {} as Record<string, string>, bookings: 0 }),
      commands: {
        book: (state, { seat, user }: { seat: string; user: string }) => {
          // Bug: the command does not check whether the seat is free.
          state.owners[seat] = user
          return ++state.bookings
        }
      }
    })
    const invariant = ({ owners, bookings }: { owners: object; bookings: number }) =>
      Object.keys(owners).length === bookings
    const found = await message(checkReplicated(twice, { book }, { invariant }))
    assert.match(found, /^invariant violated in state \{"owners":.*"bookings":[23]\}\n/)
    assert.match(found, /^Last command applied: book → [23] \(index \d+\)$/m)
    assert.match(found, /\{ invariant, seed: \d+, runs: 1 \}$/)
    const pasted = new Function("invariant", `return ${found.split("\n").at(-1)}`)(invariant)
    assert.strictEqual(await message(checkReplicated(twice, { book }, pasted)), found)
  })

  it("reports a command that throws an error other than RejectedError", async () => {
    const broken = replicated({
      name: "broken",
      state: () => ({ lists: {} as Record<string, Array<number>> }),
      commands: { push: ({ lists }, name: string) => lists[name]!.push(1) }
    })
    const found = await message(checkReplicated(broken, { push: () => "a" }))
    assert.match(found, /^push\("a"\) threw TypeError/)
  })

  it("reports why a command failed if it stored a value that is not plain data", async () => {
    const invalid = replicated({
      name: "invalid",
      state: () => ({ at: undefined as unknown }),
      commands: { touch: (state, _: null) => void (state.at = /a/) }
    })
    assert.match(await message(checkReplicated(invalid, { touch: () => null })), /at is .*RegExp/)
  })

  it("calls a command named read, and does not mistake it for a linearizable read", async () => {
    const mail = replicated({
      name: "mail",
      state: () => ({ unread: 2 }),
      commands: { read: (state) => --state.unread }
    })
    const invariant = ({ unread }: { unread: number }) => unread >= 0
    const found = await message(checkReplicated(mail, { read: () => undefined }, { invariant }))
    assert.match(found, /^Last command applied: read → -\d/m)
  })

  it("reports a state that has changed its shape without a new version", async () => {
    const state = () => ({ ...seats.definition.state(), refunds: 0 })
    const changed = replicated({ name: "seats", state, commands: {} })
    const found = await message(checkReplicated(changed, {}, { previous: seats }))
    assert.match(found, /^stored state does not match .*: state.refunds is missing/)
  })

  it("upgrades the replicas, and detects a migration that breaks an invariant", async () => {
    const sold = (leftOf: (old: { readonly bookings: number }) => number) =>
      replicated({
        name: "seats",
        version: 2,
        previous: seats,
        migrate: (old) => ({ sold: old.bookings, left: leftOf(old) }),
        state: () => ({ sold: 0, left: 3 }),
        commands: {
          book: (state, _: { seat: string; user: string }) => {
            if (state.left === 0) throw new RejectedError("all are sold")
            state.left--
            return ++state.sold
          }
        }
      })
    const options = {
      runs: 1,
      invariant: (state: { sold: number; left: number }) => state.sold + state.left === 3
    }
    await checkReplicated(
      sold(({ bookings }) => 3 - bookings),
      { book },
      options
    )
    const found = await message(
      checkReplicated(
        sold(() => 3),
        { book },
        options
      )
    )
    assert.match(found, /^invariant violated in state \{"sold":/)
  })
})

/** Simulations in which the nodes have different roles or versions. */
import { describe, expect, it, vi } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import { ModelChecker, Simulation } from "quorate/testing"
import { OldBooking } from "../sim/bookingService.ts"
import { book, booksOnce, stubs, v1, v2, v3 } from "../sim/bookings.ts"
import { scaleSeeds } from "../support/seeds.ts"

const calls = { submit: [{ cents: 1 }, { cents: 20 }] }

describe("Simulation.check with roles", () => {
  class Fees extends Context.Service<Fees, { readonly cents: number }>()("Fees") {}

  /** Only the bank receives votes, and its commit decides the call. */
  const Shop = OldBooking.protocol({
    submit: ({ message, forward }) => forward.vote(message, { to: 1 }),
    vote: () => [],
    commit: ({ message, call, reply }) => Effect.map(book(call, "commit", message.cents), reply)
  })
  const Bank = OldBooking.protocol({
    submit: () => [],
    vote: { agreed: { oneCorrect: ({ votes, forward }) => forward.commit(votes.value) } },
    commit: ({ message, call, reply }) =>
      Fees.use((fee) => Effect.as(book(call, "commit", message.cents + fee.cents), reply(message)))
  })
  const makeOptions = (feeCents: number) => ({
    nodes: 3,
    runs: 2,
    calls,
    faults: { diskLoss: false },
    protocols: (node: number) => (node === 1 ? { Bank } : { Shop }),
    stubs: () => {
      const { layer, state } = stubs()
      return { layer: Layer.merge(layer, Layer.succeed(Fees, { cents: feeCents })), state }
    }
  })

  it.effect("counts each role's handlers, and excuses a phase that only others receive", () =>
    Effect.gen(function* () {
      using warn = vi.spyOn(console, "warn")
      const { coverage } = yield* Simulation.check(Shop, makeOptions(0), booksOnce)
      const unused = Object.keys(coverage.handlers).filter((it) => coverage.handlers[it] === 0)
      expect(Object.keys(coverage.handlers)).toHaveLength(6)
      expect(unused).toEqual(["Shop/vote"])
      expect(warn).not.toHaveBeenCalled()
    })
  )

  it.effect("warns about a handler that never ran in one role", () =>
    Effect.gen(function* () {
      using warn = vi.spyOn(console, "warn")
      const protocols = (node: number) => (node === 1 ? { v1 } : { v2 })
      yield* Simulation.check(v2, { nodes: 3, runs: 1, faults: "none", calls, stubs, protocols })
      expect(warn.mock.calls.join()).toMatch(/never ran: v2\/refund, v2\/audit\.agreed/)
    })
  )

  it.live("finds a bug in one role, names the roles, and reproduces the run", () =>
    Effect.gen(function* () {
      const options = makeOptions(1)
      const { seed, message } = yield* Effect.flip(Simulation.check(Shop, options, booksOnce))
      expect(message).toMatch(/ledger: node \d booked/)
      expect(message).toContain("Protocols:\n  node 1 ran Bank\n  node 2 ran Shop\n")
      expect(message).toContain("Injected faults: none")
      expect(message).toContain("Take `protocols` and `stubs` from your test.")
      const again = Simulation.check(Shop, { ...options, seed, runs: 1 }, booksOnce)
      expect((yield* Effect.flip(again)).message.split("\n", 3)).toEqual(message.split("\n", 3))
    })
  )

  it.live("steps through each node's own protocol in ModelChecker.replay", () =>
    Effect.gen(function* () {
      const url = yield* ModelChecker.replay(Shop, { ...makeOptions(0), seed: 1 }, (run) => ({
        holds: run.replies("submit").length === 0,
        reason: "a node has replied"
      }))
      const page = yield* Effect.promise(async () => (await fetch(url)).text())
      // Under `Shop` alone, no node would ever commit.
      expect(Number(/~(\d+)$/.exec(url)![1])).toBeLessThan(10)
      expect(page).toContain("a node has replied")
    })
  )
})

describe("Simulation.check with versions", () => {
  /** A careless upgrade, which books under a different idempotency key. */
  const rekeyed = OldBooking.protocol({
    submit: ({ message, forward }) => forward.vote(message),
    vote: { agreed: ({ votes, forward }) => forward.commit(votes.value) },
    commit: {
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.commit(votes.value),
        quorum: ({ votes, call, reply }) =>
          book(call, "other", votes.value.cents).pipe(
            // A restart must fall between the booking and the end of the Effect.
            Effect.repeat({ times: 3 }),
            Effect.map(reply)
          )
      }
    }
  })

  it.effect.each([{ nodes: 3 }, { nodes: 4, byzantine: 1 }])(
    "completes every call during an upgrade that defines a phase before it is used: %j",
    (size) =>
      Effect.gen(function* () {
        const group = { ...size, runs: scaleSeeds(2) }
        const options = { ...group, calls, stubs, protocols: () => ({ v1, v2 }) }
        yield* Simulation.check(v2, options, booksOnce)
        yield* Simulation.check(v3, { ...options, protocols: () => ({ v2, v3 }) }, booksOnce)
      })
  )

  it.effect("shows a property the stubs of a node that reported a gap", () =>
    Effect.gen(function* () {
      const protocols = (node: number) => (node === 3 ? { v1 } : { v3 })
      const options = { nodes: 3, runs: 1, faults: "none", stubs, protocols } as const
      let seen: unknown
      yield* Simulation.check(v3, { ...options, calls: { submit: [{ cents: 500 }] } }, (run) => {
        seen = { complete: [...run.stubs.keys()], old: run.stubsWithGaps.get(3) }
        return booksOnce(run)
      })
      expect(seen).toEqual({ complete: [1, 2], old: [] })
    })
  )

  it.effect("finds and shrinks a bug that needs a change of version", () =>
    Effect.gen(function* () {
      const protocols = () => ({ v1, rekeyed })
      const faults = { delay: false, partition: false, lateTimers: false }
      const options = { nodes: 3, calls, faults, stubs, protocols }
      const { message } = yield* Effect.flip(Simulation.check(v1, options, booksOnce))
      expect(message).toMatch(/ledger: node \d booked \[(\d+),\1\]/)
      expect(message).toMatch(/node \d ran \w+, then \w+ from \d+ ms/)
      expect(message).toMatch(/ms: node \d was (upgraded to rekeyed|rolled back to v1)/)
      expect(message).toContain("Injected faults:\n")
    })
  )

  it.effect("rejects a version with a method that the protocol under test lacks", () =>
    Effect.gen(function* () {
      const check = Simulation.check(v1, { calls, stubs, protocols: () => ({ v1, v2 }) })
      const defect = yield* Effect.catchDefect(check, Effect.succeed)
      expect(String(defect)).toContain("v2 defines booking.Booking/Refund, which the protocol")
    })
  )

  it.effect("fails if one version blames another for a vote", () =>
    Effect.gen(function* () {
      const strict = OldBooking.protocol({
        submit: () => [],
        vote: { isValid: ({ message }) => message.cents < 10, each: () => [] },
        commit: ({ message, reply }) => reply(message)
      })
      const protocols = (node: number) => (node === 1 ? { strict } : { v1 })
      const check = Simulation.check(v1, { nodes: 3, calls, stubs, protocols })
      expect((yield* Effect.flip(check)).reason).toMatch(/node 1 penalized correct node \d/)
    })
  )
})

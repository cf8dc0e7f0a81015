import { pbkdf2, pbkdf2Sync } from "node:crypto"
import { readFile } from "node:fs/promises"
import { Socket } from "node:net"
import { describe, expect, it } from "@effect/vitest"
import { Effect, Layer, Random } from "effect"
import { HandlerError } from "quorate"
import { ModelChecker, Simulation } from "quorate/testing"
import { Approval, screen } from "../../../examples/approval/approval.ts"
import {
  ApprovalService,
  type Verdict
} from "../../../examples/approval/gen/approval/v1/approval_quorate.ts"
import { Ledger, Sanctions } from "../../../examples/approval/services.ts"
import { ledgersAgree, options } from "../../../examples/approval/stubs.ts"
import { CommandSchema, Slots } from "../../support/golden/ts/slots/v1/slots_quorate.ts"

const book = (key: string, { payment, approved }: Pick<Verdict, "payment" | "approved">) =>
  Ledger.use((ledger) => (approved && payment ? ledger.book(key, payment) : Effect.void))

const findFailure = <R>(check: Effect.Effect<unknown, { readonly reason: string }, R>) =>
  Effect.map(Effect.flip(check), ({ reason }) => reason)

/** Performs `work` both before and after the vote. */
const around = <R>(
  work: (self: number, payee: string) => Effect.Effect<unknown, HandlerError, R>
) =>
  ApprovalService.protocol({
    submit: ({ self, message, forward }) => Effect.as(work(self, message.payee), forward.vote({})),
    vote: { agreed: ({ reply }) => Effect.as(work(0, ""), reply({ approved: true })) },
    commit: () => []
  })
const calls = { submit: [{ payee: "ann" }] }
const CALM = { nodes: 3, runs: 1, faults: "none", calls } as const

/** It is corked, so that a write to it starts no other work. */
const connection = new Socket()
connection.cork()

describe("Simulation.check with Effects", () => {
  it.effect("finds a missing commit phase without any property", () =>
    Effect.gen(function* () {
      const protocol = ApprovalService.protocol({
        submit: ({ message: payment, forward }) =>
          Effect.map(screen(payment.payee), (approved) => forward.vote({ payment, approved })),
        vote: {
          agreed: ({ votes, call, reply }) => Effect.as(book(call.key, votes.value), reply({}))
        },
        commit: () => []
      })
      expect(yield* findFailure(Simulation.check(protocol, options))).toContain("totality:")
    })
  )

  it.effect("finds a booking that is made before the quorum", () =>
    Effect.gen(function* () {
      const protocol = ApprovalService.protocol({
        submit: ({ message: payment, call, forward }) =>
          screen(payment.payee).pipe(
            Effect.tap((approved) => Effect.eventually(book(call.key, { payment, approved }))),
            Effect.map((approved) => forward.vote({ payment, approved }))
          ),
        vote: { agreed: ({ votes, forward }) => forward.commit(votes.value) },
        commit: {
          agreed: {
            oneCorrect: ({ votes, forward }) => forward.commit(votes.value),
            quorum: ({ reply }) => reply({})
          }
        }
      })
      const check = Simulation.check(protocol, options, ledgersAgree)
      expect(yield* findFailure(check)).toContain("ledger:")
    })
  )

  it.effect.each([
    { epochs: 2, seed: 2000 },
    { durable: false },
    { limits: { clientsBytesMax: 400_000 } }
  ])("passes the approval example with %j", (more) =>
    Simulation.check(Approval, { ...options, ...more, runs: 3 }, ledgersAgree)
  )

  it.effect("runs the final step on a node whose call handler always fails", () => {
    const down = Effect.fail(new HandlerError({ code: "unavailable", detail: "down" }))
    const protocol = around((self) => (self === 1 ? down : Effect.void))
    return Simulation.check(protocol, CALM, (run) => run.replied("submit", 3))
  })

  it.effect.each(["submit", "vote"])("finds a node that leaves the call in %s", (step) =>
    Effect.gen(function* () {
      const protocol = ApprovalService.protocol({
        submit: ({ self, forward, reply }) =>
          self === 1 && step === "submit" ? reply({}) : forward.vote({}),
        vote: {
          agreed: ({ self, forward, fail }) =>
            Effect.succeed(self === 1 ? fail("internal", "key revoked") : forward.commit({}))
        },
        commit: { agreed: ({ reply }) => Effect.succeed(reply({})) }
      })
      const reason = yield* findFailure(Simulation.check(protocol, CALM))
      expect(reason).toMatch(/totality: .* but node 1 ended it earlier/)
    })
  )

  it.effect("reproduces promises, races and logging from the seed, in concurrent checks", () =>
    Effect.gen(function* () {
      // biome-ignore lint/nursery/noJsRestrictedProperties: the time is virtual
      const nap = Effect.flatMap(Random.nextIntBetween(1, 50), Effect.sleep)
      const query = Effect.promise(async () =>
        console.log(await Promise.resolve(pbkdf2Sync("", "", 1, 1, "sha256")))
      )
      const protocol = around(() => Effect.race(Effect.andThen(query, nap), Effect.tap(nap, query)))
      const check = Simulation.check(protocol, { nodes: 3, runs: 3, calls, mayLag: true })
      const [first, second] = yield* Effect.all([check, check], { concurrency: 2 })
      expect(second).toEqual(first)
    })
  )

  it.effect("runs nested calls", () => {
    const nested = Effect.orDie(ApprovalService.use((it) => it.submit({ payee: "inner" })))
    const protocol = around((_, payee) => (payee === "ann" ? nested : Effect.void))
    return Simulation.check(protocol, CALM, (run) => ({
      holds: run.calls.some(
        ({ input, outcome }) => input.payee === "inner" && outcome.kind === "ok"
      ),
      reason: "no nested call completed"
    }))
  })

  it.effect.each([
    ["a thread", () => new Promise((resolve) => pbkdf2("", "", 1, 1, "sha256", resolve))],
    ["an open connection", async () => connection.write("query")],
    ["a file", () => readFile(import.meta.filename)],
    // biome-ignore lint/style/noRestrictedGlobals: the simulator must reject this timer
    ["a timer", () => new Promise((resolve) => setTimeout(resolve))]
  ] as const)("names the handler that waits for %s behind a timeout", ([, io]) =>
    Effect.gen(function* () {
      const work = Effect.promise(() => Promise.resolve().then<unknown>(io))
      const protocol = around((self) => (self > 0 ? Effect.void : Effect.timeoutOption(work, 10)))
      const reason = yield* findFailure(Simulation.check(protocol, CALM))
      expect(reason).toMatch(/real I\/O: the handler vote.agreed.quorum on node \d .* `stubs`/)
    })
  )

  it.effect("shows the error of an Effect that never succeeds", () =>
    Effect.gen(function* () {
      const protocol = around((self) => (self > 0 ? Effect.void : Effect.die("no such table")))
      const reason = yield* findFailure(Simulation.check(protocol, CALM))
      expect(reason).toMatch(/never succeeded .* no such table/)
    })
  )
})

it.effect("Simulation.check runs a state machine whose apply waits for a promise", () => {
  const protocol = Slots.protocol(
    {
      volatile: () => ({ next: 1 }),
      lanes: { slots: { window: 8 } },
      stateMachine: {
        command: CommandSchema,
        initial: (): Array<string> => [],
        apply: (_, { text }) =>
          Effect.promise(async () => (log: Array<string>) => ({ slot: log.push(text) }))
      }
    },
    {
      submit: ({ message, call, state: { next }, update, forward }) => [
        update.next(next + 1),
        forward.accept({ slot: next, command: message, call })
      ],
      accept: { lane: "slots", index: (m) => m.slot, each: (it) => it.forward.learn(it.message) },
      learn: {
        lane: "slots",
        index: (m) => m.slot,
        each: ({ message: { command, call }, apply }) => apply(command ?? {}, { call })
      }
    }
  )
  return Simulation.check(protocol, { ...CALM, nodes: 1, calls: { submit: [{ text: "a" }] } })
})

describe("Simulation.measure with Effects", () => {
  const call = ApprovalService.use((it) => it.submit({}))
  const costs = { nodes: 3, costUs: { message: 0 }, inflight: 1, warmupSeconds: 0, seconds: 1 }

  it.effect("includes their sleeps in the latency, even after a promise", () =>
    Effect.gen(function* () {
      const query = Effect.promise(async () => {})
      // biome-ignore lint/nursery/noJsRestrictedProperties: the time is virtual
      const protocol = around(() => Effect.andThen(query, Effect.sleep(50)))
      const { p50Us } = yield* Simulation.measure(protocol, call, costs)
      expect(p50Us / 100_000).toBeCloseTo(1, 1)
    })
  )

  it.effect("shows the error of an Effect that never succeeds", () =>
    Effect.gen(function* () {
      const protocol = around((self) => (self > 0 ? Effect.void : Effect.die("no such table")))
      const exit = yield* Effect.exit(Simulation.measure(protocol, call, costs))
      expect(String(exit)).toMatch(/no call succeeded: .* no such table/)
    })
  )

  it.effect("names the handler that performs real I/O", () =>
    Effect.gen(function* () {
      const protocol = around(() => Effect.promise(() => readFile(import.meta.filename)))
      const exit = yield* Effect.exit(Simulation.measure(protocol, call, costs))
      expect(String(exit)).toContain("real I/O: the handler submit on node")
    })
  )
})

describe("ModelChecker.check with Effects", () => {
  it.effect("completes the approval example on all nodes despite a crash", () =>
    Effect.gen(function* () {
      const layer = Layer.merge(
        Layer.succeed(Sanctions, { isClear: () => Effect.succeed(true) }),
        Layer.succeed(Ledger, { book: () => Effect.void })
      )
      const { isComplete } = yield* ModelChecker.check(
        Approval,
        { nodes: 2, crashes: 1, calls, stubs: () => ({ layer }), cpuSecondsMax: 120 },
        (group) => group.agreement("submit", ({ approved }) => approved),
        (group) => ({ holds: group.replies("submit").length === 2, reason: "a node is silent" })
      )
      expect(isComplete).toBe(true)
    })
  )

  it.effect("rejects a promise even behind a timeout", () =>
    Effect.gen(function* () {
      const protocol = around(() =>
        Effect.timeoutOption(
          Effect.promise(async () => {}),
          10
        )
      )
      const check = ModelChecker.check(protocol, { nodes: 1, calls })
      expect(yield* findFailure(check)).toContain("needs synchronous `stubs`")
    })
  )

  it.effect("finds a race between the Effects of two calls", () =>
    Effect.gen(function* () {
      const protocol = ApprovalService.protocol(
        { volatile: () => ({ hasVoted: false }) },
        {
          submit: ({ state, update, reply }) =>
            Effect.succeed([update.hasVoted(true), reply({ approved: !state.hasVoted })]),
          vote: () => [],
          commit: () => []
        }
      )
      const { trace } = yield* Effect.flip(
        ModelChecker.check(protocol, { nodes: 1, calls: { submit: [{}, {}] } }, (group) => ({
          holds: group.replies("submit").filter(({ message }) => message.approved).length < 2,
          reason: "two approvals"
        }))
      )
      expect(trace.at(-1)).toContain("the Effect of submit completes")
    })
  )
})

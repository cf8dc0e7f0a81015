/** The time that applications get is right, although the first primary lies about it. */
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { Simulation } from "quorate/testing"
import { makeClient } from "../../../apps/pbft/client.ts"
import { ledger } from "../../../apps/pbft/ledger.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { START_MS } from "../../../src/testing/simulator/network/world.ts"
import { mutateProposals, overrideHandlers, withSmallWindow } from "./byzantine.ts"

const HOUR_MS = 3_600_000
const bank = makeClient(ledger)

const saver = (name: string) =>
  Effect.gen(function* () {
    yield* bank.submit({ operation: { case: "open", value: name } })
    const { changedMs } = yield* bank.submit({ operation: { case: "balance", value: name } })
    assert.isBelow(Math.abs(changedMs - START_MS), HOUR_MS / 2)
  })

/** Proposes its batches with another time. */
const lying = (aheadMs: number) =>
  mutateProposals(
    (batch) => ({ ...batch, timeMs: batch.timeMs + aheadMs }),
    withSmallWindow(pbft(ledger))
  )

const check = (protocol: ReturnType<typeof pbft>, aheadMs: number) =>
  Simulation.check(
    protocol,
    {
      nodes: 4,
      runs: 5,
      faults: "none",
      clients: ["a", "b"].map(saver),
      mayLag: true,
      byzantine: { nodes: [1], faultyProtocol: lying(aheadMs) }
    },
    (run) => run.replied("submit", 3)
  )

it.effect.each([HOUR_MS, -HOUR_MS])("a clock that is %d ms ahead", (aheadMs) =>
  check(withSmallWindow(pbft(ledger)), aheadMs)
)

it.effect("the check finds nodes that believe any time", () =>
  Effect.gen(function* () {
    const believing = overrideHandlers(
      {
        prePrepare: ({ message, clock, state, ...same }, _, handler) => {
          const { timeMs = clock.nowMs } = message.batch ?? {}
          const trusting = { clock: { nowMs: timeMs }, state: { ...state, time: undefined } }
          return handler({ ...same, message, ...trusting })
        }
      },
      withSmallWindow(pbft(ledger))
    )
    const { message } = yield* Effect.flip(check(believing, HOUR_MS))
    assert.match(message, /AssertionError/)
  })
)

/** Checks that applications see the correct time even if the primary forges batch timestamps. */
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { Simulation } from "quorate/testing"
import { ledger } from "../../../apps/pbft/ledger.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { START_MS } from "../../../src/testing/simulator/network/world.ts"
import { mutateProposals, overrideHandlers, withSmallWindow } from "./byzantine.ts"

const HOUR_MS = 3_600_000
const bank = StateMachine.client(Ledger, Pbft)

const saver = (name: string) =>
  Effect.gen(function* () {
    yield* bank.open({ name })
    const { changedMs } = yield* bank.getBalance({ name })
    assert.isBelow(Math.abs(changedMs - START_MS), HOUR_MS / 2)
  })

/** Returns a protocol that shifts the timestamp of each proposed batch by `aheadMs`. */
const withSkewedTimestamps = (aheadMs: number) =>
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
      byzantine: { nodes: [1], faultyProtocol: withSkewedTimestamps(aheadMs) }
    },
    (run) => run.replied("submit", 3)
  )

it.effect.each([HOUR_MS, -HOUR_MS])("PBFT rejects timestamps that are off by %d ms", (aheadMs) =>
  check(withSmallWindow(pbft(ledger)), aheadMs)
)

it.effect("simulation detects backups that accept any timestamp", () =>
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

import { Code } from "@connectrpc/connect"
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { Simulation } from "quorate/testing"
import { Ledger } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { ledger, OPENING_TOKENS, TOKENS } from "./ledger.ts"
import { pbft } from "./protocol.ts"

const bank = StateMachine.client(Ledger, Pbft)
/** Returns the code with which the ledger rejects a transfer. */
const getRejection = (from: string, to: string, tokens: number) =>
  bank.transfer({ from, to, tokens }).pipe(
    Effect.as(undefined),
    Effect.catchTag("ConnectError", ({ code }) => Effect.succeed(code))
  )

const owner = (name: string, other: string) =>
  Effect.gen(function* () {
    yield* bank.open({ name })
    const overdraft = yield* getRejection(name, other, OPENING_TOKENS + 1_000)
    assert.strictEqual(overdraft, Code.FailedPrecondition)
    assert.oneOf(yield* getRejection(other, name, 1), [Code.PermissionDenied, Code.NotFound])
    // The debit precedes the failure, and must be undone.
    assert.strictEqual(yield* getRejection(name, "nobody", 10), Code.NotFound)
    assert.oneOf(yield* getRejection(name, other, 10), [undefined, Code.NotFound])
    assert.strictEqual((yield* bank.getTotal({})).tokens, TOKENS)
  })

it.effect("the ledger conserves tokens and rejects theft with one Byzantine replica", () =>
  Simulation.check(
    pbft(ledger),
    {
      nodes: 4,
      byzantine: 1,
      runs: 10,
      clients: [owner("ann", "bob"), owner("bob", "ann")],
      mayLag: true
    },
    (run) => run.replied("submit", 1)
  )
)

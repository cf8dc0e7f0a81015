import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Kv as KvDescriptor } from "../../../test/support/golden/ts/kv/v1/kv_pb.ts"
import type { CallPort } from "../../client/callTypes.ts"
import type { CallError } from "../../client/effect/CallError.ts"
import type { CallOptions } from "../../protocol/call.ts"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import * as Interceptor from "../Interceptor.ts"
import { makeClient } from "./callFunctions.ts"

/** Returns a client whose calls all fail, and whose group replaces node 1 after the first call. */
const makeFailingClient = () => {
  const called: Array<ReadonlyArray<number>> = []
  const [before, after] = [makeQuorumSystem([1, 2], "crash"), makeQuorumSystem([2, 3], "crash")]
  const port: CallPort = {
    get system() {
      return called.length === 0 ? before : after
    },
    nodes: () => [],
    start: ({ targets, done }) => {
      called.push(targets)
      done({ ok: false, code: "unavailable", needed: 1, received: 0, outcomes: [] })
      return () => {}
    }
  }
  const { put } = makeClient(KvDescriptor, port) as {
    readonly put: (request: object, options?: CallOptions) => Effect.Effect<unknown, CallError>
  }
  return { put, called }
}
const retryOnce = Interceptor.around((call, next) => Effect.retry(next(call), { times: 1 }))

it.effect("an interceptor's retry of a call to all members follows a membership change", () =>
  Effect.gen(function* () {
    const { put, called } = makeFailingClient()
    yield* Effect.flip(retryOnce(put({})))
    expect(called).toEqual([
      [1, 2],
      [2, 3]
    ])
  })
)

it.effect("a malformed timeout has the same error with and without interceptors", () =>
  Effect.gen(function* () {
    const call = Effect.flip(makeFailingClient().put({}, { timeout: "2 sec" as never }))
    const { detail } = yield* call
    expect(detail).toMatch(/^invalid timeout "2 sec"/)
    expect((yield* retryOnce(call)).detail).toBe(detail)
  })
)

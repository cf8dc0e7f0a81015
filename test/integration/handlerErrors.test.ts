/** Clients never retry a call that a handler has failed with an error. */

import { ConnectError, createClient } from "@connectrpc/connect"
import { codeToString } from "@connectrpc/connect/protocol-connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { describe, expect, it } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import { type Code, HandlerError } from "../../src/index.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** Starts a node that fails with the code in the request's key, and records each execution. */
const start = Effect.fnUntraced(function* () {
  const executions: Array<string> = []
  const protocol = Kv.protocol({
    ...unusedHandlers,
    plain: ({ message: { key }, refuse, reply }) =>
      Effect.suspend(() => {
        executions.push(key)
        if (key !== "overloaded") return new HandlerError({ code: key as Code, detail: key })
        return Effect.succeed(executions.length === 1 ? refuse.overloaded() : reply({}))
      })
  })
  const group = yield* SocketGroup.effect({ size: 1, f: 0 })
  yield* Layer.build(group.node(1, protocol))
  const kv = Context.get(yield* Layer.build(Layer.provide(Kv.layer, group.client)), Kv)
  const baseUrl = `http://${group.config.nodes[0]!.address}`
  const connect = createClient(KvDescriptor, createConnectTransport({ baseUrl, httpVersion: "2" }))
  return { executions, kv, connect }
})

/** The code that a handler fails with, and the code that the client receives. */
const CODES = [
  ["unavailable", "unavailable"],
  ["aborted", "aborted"],
  // Clients retry this code if it comes from Quorate.
  ["resource_exhausted", "resource_exhausted"],
  // This is not a Connect code, so the handler throws.
  ["not_ready", "internal"]
] as const
const KEYS = CODES.map(([key]) => key)

describe("a Quorate client", () => {
  it.live("does not retry a handler's error, whatever its code", () =>
    Effect.gen(function* () {
      const { executions, kv } = yield* start()
      for (const [key, code] of CODES) {
        const error = yield* Effect.flip(kv.plain(1, { key }, LONG_TIMEOUT))
        expect([error.code, error.isRetryable, error.tookEffect]).toEqual([code, false, "maybe"])
      }
      expect(executions).toEqual(KEYS)
    }).pipe(Effect.scoped)
  )

  it.live("retries an attempt that the handler refuses", () =>
    Effect.gen(function* () {
      const { executions, kv } = yield* start()
      yield* kv.plain(1, { key: "overloaded" }, LONG_TIMEOUT)
      expect(executions).toEqual(["overloaded", "overloaded"])
    }).pipe(Effect.scoped)
  )
})

it.live("a node does not retry a handler's error on behalf of a Connect client", () =>
  Effect.gen(function* () {
    const { executions, connect } = yield* start()
    for (const [key, code] of CODES) {
      const call = Effect.tryPromise({
        try: () => connect.plain({ key }),
        catch: ConnectError.from
      })
      expect(codeToString((yield* Effect.flip(call)).code)).toBe(code)
    }
    expect(executions).toEqual(KEYS)
  }).pipe(Effect.scoped)
)

/** Runs the code samples on errors and response headers in the guides and the reference. */
import { DurationSchema } from "@bufbuild/protobuf/wkt"
import { expect, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { HandlerError } from "quorate"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const Busy = Kv.protocol({
  ...unusedHandlers,
  plain: ({ message, response }) =>
    Effect.gen(function* () {
      response.header("x-version", "7")
      response.trailer("x-cost", "12")
      return yield* new HandlerError({
        code: "resource_exhausted",
        detail: `${message.key} is over its quota`,
        details: [{ desc: DurationSchema, value: { seconds: 30n } }]
      })
    })
})

const secondsToWait = Kv.use((kv) => kv.plain(1, { key: "ann" }, LONG_TIMEOUT)).pipe(
  Effect.as(0n),
  Effect.catchTag("CallError", (error) => {
    const [wait] = error.findDetails(DurationSchema)
    return wait === undefined ? Effect.fail(error) : Effect.succeed(wait.seconds)
  })
)

it.live("a client reads the typed details of a handler's error", () =>
  Effect.gen(function* () {
    const { node, client } = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0 })
    yield* Layer.build(node(1, Busy))
    expect(yield* Effect.provide(secondsToWait, Layer.provide(Kv.layer, client))).toBe(30n)
  }).pipe(Effect.scoped)
)

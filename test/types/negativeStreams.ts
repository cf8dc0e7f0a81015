/** Type tests for server-streaming methods. */
import { Effect, Stream } from "effect"
import {
  type CallError,
  type Correctable,
  HandlerError,
  Interceptor,
  type Protocol,
  Quorum,
  type Vote
} from "quorate"
import { type Event, Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { ReliableBroadcast } from "../support/protocols/services.ts"
import { Audit, type DbError, idle, is, Ledger } from "./assertions.ts"

export const Node = Feed.protocol({
  // The protocol requires the services of both the stream and the Effect that creates it.
  watch: ({ message }) =>
    Effect.map(Audit, () =>
      Stream.fromEffect(
        Effect.as(
          Ledger.use(({ ok }) => ok),
          { text: message.name }
        )
      )
    ),
  follow: ({ self }) => Stream.make({ number: self }),
  total: idle
})
is<typeof Node, Protocol<Feed, Audit | Ledger>>(true)

declare const broken: Stream.Stream<{ number: number }, DbError>
export const Broken = Feed.protocol({
  // @ts-expect-error 'txt' does not exist in an Event
  watch: () => Stream.make({ txt: "a" }),
  // @ts-expect-error a stream may fail only with HandlerError
  follow: () => broken,
  total: idle
})
export const Single = Feed.protocol({
  watch: () => Stream.fail(new HandlerError({ code: "invalid_argument", detail: "a" })),
  // @ts-expect-error a streaming handler must return a stream instead of calling `reply`
  follow: ({ reply }) => reply({ text: "a" }),
  total: idle
})

export const client = Feed.use((feed) => {
  is<ReturnType<typeof feed.watch>, Stream.Stream<Vote<Event>, CallError>>(true)
  is<ReturnType<typeof feed.follow>, Stream.Stream<Event, CallError>>(true)
  const totals = feed.total.correctable({})
  is<typeof totals, Stream.Stream<Correctable<ReadonlyArray<Vote<Event>>>, CallError>>(true)
  // @ts-expect-error a streaming call does not accept a policy
  feed.watch({}, { policy: Quorum.all() })
  return Effect.void
})

// The error for an async handler says what to return instead.
const quiet = { watch: () => Stream.empty, follow: () => Stream.empty, total: idle }
// @ts-expect-error a handler cannot be async
Feed.protocol({ ...quiet, total: async ({ reply }) => reply({}) })
// @ts-expect-error a streaming handler cannot be async either
Feed.protocol({ ...quiet, follow: async () => Stream.empty })
// @ts-expect-error a phase handler cannot be async
ReliableBroadcast.protocol({ broadcast: idle, echo: async ({ wait }) => wait, ready: idle })

// Neither a handler nor an interceptor makes the protocol require a Scope.
const finalized = Effect.addFinalizer(() => Effect.void)
const Scoped = Feed.protocol({ ...quiet, total: ({ wait }) => Effect.as(finalized, wait) })
export const Intercepted: Protocol<Feed, Audit> = Interceptor.protocol(Scoped, (call, next) =>
  Effect.andThen(Effect.andThen(Audit, finalized), next(call))
)

// @ts-expect-error an interceptor cannot replace the result with a value of another type
Interceptor.around((call, next) => Effect.as(next(call), 42))
// @ts-expect-error an interceptor can fail only with HandlerError
Interceptor.around(() => Effect.fail("no"))
// @ts-expect-error the request of an arbitrary method has no known fields
Interceptor.around((call, next) => (call.request.name ? next(call) : next(call)))

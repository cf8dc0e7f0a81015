/** Type tests for server-streaming methods. */
import { Effect, Stream } from "effect"
import {
  type CallError,
  type Correctable,
  HandlerError,
  type Protocol,
  Quorum,
  type Vote
} from "quorate"
import { type Event, Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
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

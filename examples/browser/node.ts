/** The guestbook's handlers, which know the caller but nothing about HTTP or tokens. */
import { Context, Effect, Layer, Stream, SubscriptionRef } from "effect"
import { type Entry, Guestbook } from "./gen/guestbook/v1/guestbook_quorate.ts"

const ENTRIES_MAX = 100

/** One node's latest entries, in memory. */
export class Book extends Context.Service<
  Book,
  SubscriptionRef.SubscriptionRef<ReadonlyArray<Entry>>
>()("Book") {
  static readonly layer = Layer.effect(Book, SubscriptionRef.make<ReadonlyArray<Entry>>([]))
}

const append = (entry: Entry) =>
  Book.use(SubscriptionRef.update((entries) => [...entries, entry].slice(-ENTRIES_MAX)))

export const GuestbookNode = Guestbook.protocol({
  sign: ({ call, message, forward, fail }) => {
    const user = call.identity?.values["user"]
    if (user === undefined) return fail("permission_denied", "only users can sign the guestbook")
    // Phases do not receive the identity, so the message carries the user.
    return forward.echo({ user, text: message.text })
  },
  echo: { agreed: ({ votes, reply }) => Effect.as(append(votes.value), reply(votes.value)) },
  watch: () =>
    Stream.unwrap(Effect.map(Book, SubscriptionRef.changes)).pipe(
      // A slow client skips to the latest entries, so that no backlog accumulates.
      Stream.buffer({ capacity: 1, strategy: "sliding" }),
      Stream.map((entries) => ({ entries: [...entries] }))
    )
})

/** The guestbook's handlers, which know the caller but nothing about HTTP or tokens. */
import { Stream } from "effect"
import { type Entry, EntrySchema, Guestbook } from "./gen/guestbook/v1/guestbook_quorate.ts"

const ENTRIES_MAX = 100

export const GuestbookNode = Guestbook.protocol(
  {
    state: () => ({ entries: [] as Entry[] }),
    record: EntrySchema,
    evolve: ({ entries }, entry) => {
      if (entries.push(entry) > ENTRIES_MAX) entries.shift()
    }
  },
  {
    sign: ({ call, message, forward, fail }) => {
      const user = call.identity?.values["user"]
      if (user === undefined) return fail("permission_denied", "only users can sign the guestbook")
      // Phases do not receive the identity, so the message carries the user.
      return forward.echo({ user, text: message.text })
    },
    echo: { agreed: ({ votes, persist, reply }) => [persist(votes.value), reply(votes.value)] },
    list: ({ state }) => Stream.fromIterable([...state.entries])
  }
)

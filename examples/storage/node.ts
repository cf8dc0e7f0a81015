/** A node of a last-writer-wins key-value store, which keeps the newest entry for each key. */
import { Effect } from "effect"
import { HandlerError } from "quorate"
import { type Entry, EntrySchema, Storage } from "./gen/storage/v1/storage_quorate.ts"

type Entries = ReadonlyMap<string, Entry>

/** Returns the entry with the latest timestamp. */
export const newest = (entries: ReadonlyArray<Entry>): Entry =>
  entries.reduce((best, entry) => (entry.timeMs > best.timeMs ? entry : best))

const getEntry = (entries: Entries, key: string) => entries.get(key) ?? { key }
const isNewer = (entries: Entries, { key, timeMs }: Entry): boolean =>
  timeMs > (entries.get(key)?.timeMs ?? 0)

export const StorageNode = Storage.protocol(
  {
    state: () => ({ entries: new Map<string, Entry>() }),
    record: EntrySchema,
    evolve: ({ entries }, entry) => void entries.set(entry.key, entry)
  },
  {
    get: ({ message, state, reply }) => reply(getEntry(state.entries, message.key)),
    read: ({ message, state, reply }) => reply(getEntry(state.entries, message.key)),
    write: ({ message, state, persist, reply }) =>
      isNewer(state.entries, message) ? [persist(message), reply({})] : reply({}),
    notify: ({ message, state, persist }) =>
      isNewer(state.entries, message) ? persist(message) : [],
    notifyAll: ({ message, state, persist }) =>
      isNewer(state.entries, message) ? persist(message) : [],
    proxyRead: ({ message, reply }) =>
      Storage.use((storage) => storage.read(message)).pipe(
        Effect.map((replies) => reply(newest(replies.map((one) => one.message)))),
        Effect.mapError(HandlerError.from)
      )
  }
)

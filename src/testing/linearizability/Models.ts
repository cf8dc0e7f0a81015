/** Models of common objects. */

import { formatCanonical } from "./formatValue.ts"
import type { Model, ModelStep } from "./model.ts"

const read: ModelStep = (state) => ({ state, output: state })
const compareAndSet: ModelStep = (state, { expected, value }) =>
  formatCanonical(state) === formatCanonical(expected)
    ? { state: value, output: true }
    : { state, output: false }

/** One value that clients read and write. */
export const register = (initial: unknown = null): Model => ({
  initial,
  operations: { read, write: (_, value) => ({ state: value }), compareAndSet },
  isRead: ({ name }) => name === "read"
})

/** Values by key. @param unset the answer of `get` for a key without a value */
export const map = (unset: unknown = null): Model => ({
  initial: unset,
  operations: {
    get: read,
    put: (_, { value }) => ({ state: value }),
    append: (state, { value }) => ({ state: `${state ?? ""}${value}` }),
    compareAndSet,
    delete: () => ({ state: unset })
  },
  partitionKey: ({ input }) => input?.key,
  isRead: ({ name }) => name === "get"
})

/** First in, first out. */
export const queue: Model<ReadonlyArray<unknown>> = {
  initial: [],
  operations: {
    enqueue: (state, value) => ({ state: [...state, value] }),
    dequeue: ([first, ...rest]) => ({ state: rest, output: first })
  }
}

/** A lock that one client holds at a time. The state is this client. */
export const lock: Model<number | string | null> = {
  initial: null,
  operations: {
    acquire: (holder, _, { client }) =>
      holder === null ? { state: client, output: true } : { state: holder, output: false },
    release: (holder, _, { client }) =>
      holder === client ? { state: null, output: true } : { state: holder, output: false }
  }
}

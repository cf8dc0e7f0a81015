/** Type tests for `StateMachine.make` and `StateMachine.client`. */
import type { JsonObject } from "@bufbuild/protobuf"
import type { ListValue } from "@bufbuild/protobuf/wkt"
import { StateMachine, Table } from "quorate"
import { Paxos } from "quorate/paxos"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"

const initial = () => ({ items: new Table<{ value: string }>(), count: 0 })

StateMachine.make(Store, {
  initial,
  writes: {
    put: (state, { key, value }, { timeMs, setUntil }) => {
      state.count++
      setUntil("items", key, { value }, timeMs)
      // @ts-expect-error a mutation of a table's value could not be undone
      state.items.get(key)!.value = value
      // @ts-expect-error a table cannot be replaced
      state.items = new Table()
      // @ts-expect-error only the entries of a table expire
      setUntil("count", key, { value }, timeMs)
      // @ts-expect-error the value must have the table's type
      setUntil("items", key, value, timeMs)
      return {}
    }
  },
  reads: {
    get: (state, { key }) => {
      // @ts-expect-error a read cannot change a table
      state.items.delete(key)
      // @ts-expect-error a read cannot assign a field
      state.count++
      return undefined
    }
  }
})

StateMachine.make(Store, {
  initial,
  // @ts-expect-error only a read may return undefined
  writes: { put: () => undefined },
  // @ts-expect-error the response has no such field
  reads: { get: (_, { key }) => ({ text: key }) }
})

StateMachine.make(Store, {
  initial: () => ({
    lists: new Table<ListValue>(),
    buffers: new Table<Buffer>(),
    json: new Table<{ payload: JsonObject }>()
  }),
  writes: {
    put: ({ lists, buffers, json }, { key }) => {
      json.set(key, { payload: json.get(key)?.payload ?? { a: [[{ b: null }]] } })
      // @ts-expect-error a stored message is immutable at every depth
      lists.get(key)!.values.pop()
      // @ts-expect-error after a restart, the value is a plain byte array
      buffers.get(key)!.toString("hex")
      return {}
    }
  }
})

const client = StateMachine.client(Store, Paxos)
// @ts-expect-error the request has no such field
export const misspelled = client.get({ name: "a" })
// @ts-expect-error the service has no such method
export const unknown = client.list({})

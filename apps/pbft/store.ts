/** A string key-value store, which the `pbft` command replicates with `--app store`. */
import { StateMachine, Table } from "quorate"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"

export const definition: StateMachine.Definition<typeof Store, { items: Table<string> }> = {
  initial: () => ({ items: new Table() }),
  tentative: true,
  writes: {
    put: ({ items }, { key, value }) => {
      items.set(key, value)
      return {}
    },
    delete: ({ items }, { key }) => {
      items.delete(key)
      return {}
    }
  },
  reads: { get: ({ items }, { key }) => ({ value: items.get(key) }) }
}

export const store = StateMachine.make(Store, definition)

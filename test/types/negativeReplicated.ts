/** Replicated services that must not compile. */
import { Schema } from "effect"
import { command, type Replica, replicated, type Schema as Standard } from "quorate/replicated"
import { checkReplicated } from "quorate/replicated/testing"
import { is } from "./assertions.ts"

const Order = Schema.toStandardSchemaV1(Schema.Struct({ seat: Schema.String }))
const seats = replicated({
  name: "seats",
  state: () => ({ owners: {} as Record<string, string> }),
  commands: {
    book: (state, { seat }: { readonly seat: string }) => state.owners[seat] === undefined,
    free: command(Order, (state, { seat }) => {
      // @ts-expect-error the state has no such part
      return state.owner[seat]
    })
  }
})

type Commands = (typeof seats)["program"]["commands"]
export const use = async (node: Replica<{ readonly owners: Record<string, string> }, Commands>) => {
  is<Awaited<ReturnType<typeof node.book>>, boolean>(true)
  // @ts-expect-error a seat is a text
  await node.book({ seat: 7 })
  // @ts-expect-error the schema asks for a seat
  await node.free({})
  // @ts-expect-error only commands change the state
  node.state.owners = {}
}

declare const withDefault: Standard<{ readonly by?: number }, { readonly by: number }>
const counters = replicated({
  name: "counters",
  state: () => ({ n: 0 }),
  commands: { add: command(withDefault, (state: { n: number }, { by }) => (state.n += by)) }
})
/** A caller may leave out what the schema has a default for. */
export const add = async (node: Awaited<ReturnType<typeof counters.start>>) => await node.add({})

replicated({
  name: "late",
  state: () => ({ n: 0 }),
  // @ts-expect-error the draft ends with the command
  commands: { later: async (state) => state.n++ }
})

export const checked = checkReplicated(seats, {
  // @ts-expect-error the service has no such command
  sell: (draw) => ({ seat: draw("1A") })
})

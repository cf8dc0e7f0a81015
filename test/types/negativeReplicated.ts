/** Type tests for the commands and options of replicated services. */

import { Schema } from "effect"
import { command, type Replica, replicated, type StartOptions } from "quorate-replicated"
import { checkReplicated } from "quorate-replicated/testing"
import type { InputSchema as Standard } from "../../packages/quorate-replicated/src/runSchema.ts"
import { is } from "./assertions.ts"

const Order = Schema.toStandardSchemaV1(Schema.Struct({ seat: Schema.String }))
const seats = replicated({
  name: "seats",
  state: () => ({ owners: {} as Record<string, string> }),
  commands: {
    book: (state, { seat }: { readonly seat: string }) => state.owners[seat] === undefined,
    free: command(Order, (state, { seat }) => {
      // @ts-expect-error the state has no property `owner`
      return state.owner[seat]
    })
  }
})

type Commands = (typeof seats)["program"]["commands"]
export const use = async (node: Replica<{ readonly owners: Record<string, string> }, Commands>) => {
  is<Awaited<ReturnType<typeof node.commands.book>>, boolean>(true)
  // @ts-expect-error `seat` must be a string
  await node.commands.book({ seat: 7 })
  // @ts-expect-error the schema requires `seat`
  await node.commands.free({})
  // @ts-expect-error the state is read-only outside commands
  node.state.owners = {}
}

declare const withDefault: Standard<{ readonly by?: number }, { readonly by: number }>
const counters = replicated({
  name: "counters",
  state: () => ({ n: 0 }),
  commands: { add: command(withDefault, (state: { n: number }, { by }) => (state.n += by)) }
})
/** A caller may omit a field for which the schema has a default. */
export const add = async (node: Awaited<ReturnType<typeof counters.start>>) =>
  await node.commands.add({})

const tally = replicated({
  name: "tally",
  state: () => ({ n: 0 }),
  commands: { total: ({ n }) => n, add: (state, by: number) => (state.n += by) }
})
/** A caller may omit the input only if the command does not require it. */
export const omitInput = async (client: ReturnType<typeof tally.connect>) => {
  // @ts-expect-error `add` requires an input
  await client.commands.add()
  return (
    (await client.commands.total()) + (await client.commands.total(undefined, { timeoutMs: 500 }))
  )
}

replicated({
  name: "late",
  state: () => ({ n: 0 }),
  // @ts-expect-error a command cannot be async, because its draft is valid only until it returns
  commands: { later: async (state) => state.n++ }
})

const next = { name: "counters", version: 2, state: () => ({ total: 0 }), commands: {} }
const totals = replicated({ ...next, previous: counters, migrate: ({ n }) => ({ total: n }) })
// @ts-expect-error a migration must return the new state
replicated({ ...next, previous: counters, migrate: (old) => old })
// @ts-expect-error a migration receives the old state
replicated({ ...next, previous: counters, migrate: ({ total }) => ({ total }) })
const third = replicated({ ...next, version: 3, previous: totals, migrate: (old) => old })
export const readAnyVersion = ({ state }: Awaited<ReturnType<typeof third.start>>) => {
  // @ts-expect-error the state has an older shape until the upgrade is finalized
  void state.total
  return "total" in state ? state.total : state.n
}

export const checked = checkReplicated(seats, {
  // @ts-expect-error the service has no such command
  sell: (draw) => ({ seat: draw("1A") })
})

const dataDir = "data"
const nodes = "a:1,b:1,c:1"
const tls = { ca: "ca.pem", cert: "node.pem", key: "node.key" }
export const startOptions: ReadonlyArray<StartOptions> = [
  { dataDir },
  { dataDir, nodes, id: 1, secret: process.env["SECRET"], stateBytesMax: 2 ** 20 },
  { dataDir, nodes, tls },
  { dataDir, nodes, security: "plaintext" },
  // @ts-expect-error `secret` and `tls` are mutually exclusive
  { dataDir, secret: "s", tls },
  // @ts-expect-error `secret` and `security` are mutually exclusive
  { dataDir, secret: "s", security: "plaintext" },
  // @ts-expect-error `tls` and `security` are mutually exclusive
  { dataDir, tls, security: "plaintext" }
]

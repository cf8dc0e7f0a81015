/** Clients that swap the value of one key, each through another node, and their specification. */
import { Effect } from "effect"
import { linearizable, type Model, type Operation, operation } from "quorate/testing"
import { EPaxos } from "./gen/epaxos/v1/epaxos_quorate.ts"

/** Makes one node the command leader. If that node is down, the call fails. */
export const swap = (node: number, key: string, value: string) =>
  EPaxos.use((store) => store.swap({ key, value }, { to: [node] })).pipe(
    Effect.map((previous) => previous.value)
  )

const swapAndRecord = (node: number, value: string) =>
  Effect.ignore(operation("swap", value, Effect.timeout(swap(node, "x", value), "5 seconds")))

export const clients = [1, 2, 3].map((node) =>
  Effect.forEach([1, 2, 3, 4, 5, 6], (i) => swapAndRecord(node, `${node}.${i}`))
)

const register: Model<string> = {
  initial: "",
  operations: { swap: (previous, value) => ({ state: value, output: previous }) }
}

export const isLinearizable = (run: { readonly operations: ReadonlyArray<Operation> }) =>
  linearizable(run.operations, register)

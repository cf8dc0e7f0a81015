/**
 * A minimal protocol that exercises `wait` and per-call state in the simulator. A node learns of a
 * call only from the client, so the handler for a vote waits until the call's request has arrived.
 */
import type { SimulateOptions } from "../../src/testing/internal.ts"
import { jsonCodec } from "./sumProtocol.ts"

type Spec = SimulateOptions["spec"]

const shared = { input: jsonCodec, output: jsonCodec }

export const Waiting: Spec = {
  name: "sim.Waiting",
  methods: [
    {
      name: "ask",
      fullName: "sim.Waiting/ask",
      call: "multiparty",
      ...shared,
      forwards: ["vote"],
      replies: [],
      handler: ({ message, call, persist, forward }) => [
        persist({ key: call.key }),
        forward.vote(message)
      ]
    },
    {
      name: "vote",
      fullName: "sim.Waiting/vote",
      call: "phase",
      ...shared,
      forwards: [],
      replies: ["ask"],
      handler: {
        each: ({ message, author, call, state, system, persist, reply, wait }) => {
          const { key } = call
          const votes = state.votes.get(key)
          if (votes === undefined) return wait
          const record = persist({ key, author })
          return system.isQuorum([...votes, author]) ? [record, reply(message)] : record
        }
      }
    }
  ],
  stateful: {
    state: () => ({ votes: new Map<string, Set<number>>() }),
    record: jsonCodec,
    evolve: (state, { key, author }: { key: string; author?: number }) => {
      const votes = state.votes.get(key) ?? new Set<number>()
      if (author !== undefined) votes.add(author)
      state.votes.set(key, votes)
    }
  }
}

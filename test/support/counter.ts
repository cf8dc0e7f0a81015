import type { ProtocolSpec } from "../../src/server/types/protocol.ts"
import { json, protocolOf } from "./engines.ts"

/** A small replicated counter. Node 1 assigns slots, all nodes accept, and a quorum decides. */
export const counterOf = (window: number): ProtocolSpec =>
  protocolOf(
    "ctr",
    {
      add: [
        "multiparty",
        ({ message, call, state, self, lanes, forward, refuse, set }) =>
          self !== 1
            ? refuse.redirect(1)
            : state.pending.has(call.key)
              ? []
              : state.next > lanes.slots.last
                ? refuse.overloaded()
                : [
                    set.pending(new Set(state.pending).add(call.key)),
                    forward.accept({
                      slot: state.next,
                      by: message.by,
                      session: call.session,
                      index: call.index
                    })
                  ],
        { forwards: ["accept"] }
      ],
      accept: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          each: ({ message, store, forward }) => [
            store({ slot: message.slot }),
            forward.learn(message)
          ]
        }
      ],
      learn: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          agreed: ({ votes, apply }) =>
            apply(
              { by: votes.value.by, key: votes.value.index },
              {
                call: { session: votes.value.session, index: votes.value.index, method: "add" }
              }
            )
        }
      ]
    },
    {
      state: () => ({ next: 1 }),
      volatile: () => ({ pending: new Set<string>() }),
      record: json,
      evolve: (state, record) => {
        if (record.slot !== undefined) state.next = Math.max(state.next, record.slot + 1)
      },
      lanes: { slots: { window } },
      application: {
        command: json,
        initial: () => ({ total: 0, done: new Map<number, number>() }),
        apply: (state, command) => {
          if (!state.done.has(command.key)) state.done.set(command.key, (state.total += command.by))
          return { total: state.done.get(command.key) }
        }
      }
    }
  )

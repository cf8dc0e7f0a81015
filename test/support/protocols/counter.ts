import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { jsonCodec, makeProtocol } from "../stepped/jsonProtocol.ts"

/** A small replicated counter. Node 1 assigns slots, all nodes accept, and a quorum decides. */
export const makeCounter = (window: number): ProtocolSpec =>
  makeProtocol(
    "ctr",
    {
      add: [
        "multiparty",
        ({ message, call, state, self, lanes, forward, refuse, update }) =>
          self !== 1
            ? refuse.redirect(1)
            : state.pending.has(call.key)
              ? []
              : state.next > lanes.slots.last
                ? refuse.overloaded()
                : [
                    update.pending(new Set(state.pending).add(call.key)),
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
          each: ({ message, persist, forward }) => [
            persist({ slot: message.slot }),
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
      record: jsonCodec,
      evolve: (state, record) => {
        if (record.slot !== undefined) state.next = Math.max(state.next, record.slot + 1)
      },
      lanes: { slots: { window } },
      stateMachine: {
        command: jsonCodec,
        initial: () => ({ total: 0, done: new Map<number, number>() }),
        apply: (state, command) => {
          if (!state.done.has(command.key)) state.done.set(command.key, (state.total += command.by))
          return { total: state.done.get(command.key) }
        }
      }
    }
  )

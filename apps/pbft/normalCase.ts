/** PBFT's normal-case operation, without view changes: the first member is always the primary. */
import { Normal, OrderedSchema } from "../../gen/pbft/v1/normal_quorate.ts"

const slots = { lane: "slots", index: (m: { slot: number }) => m.slot } as const

export const NormalCase = Normal.protocol(
  {
    lanes: { slots: { window: 1024 } },
    stateMachine: {
      command: OrderedSchema,
      initial: () => ({ sum: 0 }),
      apply: (state, { amount }) => ({ sum: (state.sum += amount) })
    }
  },
  {
    add: ({ message: { amount }, call, self, system, lanes, forward, wait }) =>
      self === system.member(0)
        ? forward.prePrepare({ slot: lanes.slots.next, call, amount })
        : wait,
    prePrepare: {
      ...slots,
      isValid: ({ author, system }) => author === system.member(0),
      each: ({ message, forward }) => forward.prepare(message)
    },
    prepare: { ...slots, agreed: ({ votes, forward }) => forward.commit(votes.value) },
    commit: {
      ...slots,
      agreed: {
        // A replica stops voting in a slot that it has applied, and its peers may need its commit.
        oneCorrect: ({ votes, forward }) => forward.commit(votes.value),
        quorum: ({ votes, apply }) => apply(votes.value)
      }
    }
  }
)

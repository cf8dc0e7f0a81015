/** A replicated counter with a fixed leader: the first node assigns each call to a log slot. */
import { SimpleCounter, SlotSchema } from "./gen/counter/v1/simple_quorate.ts"

const slots = { lane: "slots", index: (m: { slot: number }) => m.slot } as const

export const SimpleNode = SimpleCounter.protocol(
  {
    lanes: { slots: { window: 1024 } },
    stateMachine: {
      command: SlotSchema,
      initial: () => ({ sum: 0 }),
      apply: (state, { amount }) => ({ sum: (state.sum += amount) })
    }
  },
  {
    add: ({ message: { amount }, call, self, system, lanes, forward, wait }) =>
      self === system.member(0) ? forward.accept({ slot: lanes.slots.next, call, amount }) : wait,
    accept: { ...slots, each: ({ message, forward }) => forward.accepted(message) },
    accepted: {
      ...slots,
      // The quorum may arrive before the proposal, and other nodes may still need this node's vote.
      agreed: ({ votes, forward, apply }) => [forward.accepted(votes.value), apply(votes.value)]
    }
  }
)

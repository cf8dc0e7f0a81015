/** Type tests for tentative replies and access to votes. */
import { Quorum } from "quorate"
import { type Message, ReliableBroadcast } from "../support/golden/ts/rb/v1/broadcast_quorate.ts"
import { type Proposal, Slots } from "../support/golden/ts/slots/v1/slots_quorate.ts"
import { idle, is } from "./assertions.ts"

// A multiparty call can receive tentative replies, which have the method's output type.
ReliableBroadcast.protocol({
  broadcast: ({ reply }) => reply.tentative({ text: "" }),
  echo: ({ call, reply }) => reply.tentative({ text: "" }, { call }),
  // @ts-expect-error 'txt' does not exist in type 'MessageInit<Delivery>'
  ready: ({ reply }) => reply.tentative({ txt: "" })
})
export const soon = Quorum.matching((m: Message) => m.text, { tentative: true })
// @ts-expect-error Type 'number' is not assignable to type 'boolean'
Quorum.matching((m: Message) => m.text, { tentative: 3 })

// A handler can inspect other phases. A rule that a quorum triggers has no single message.
ReliableBroadcast.protocol({
  broadcast: idle,
  echo: ({ seen, wait }) => {
    is<ReturnType<typeof seen<"ready">>["message"], Message | undefined>(true)
    // @ts-expect-error "redy" is not a phase
    return seen("redy").heard ? wait : []
  },
  ready: {
    agreed: {
      oneCorrect: ({ votes, forward }) => forward.ready(votes.value),
      // @ts-expect-error Property 'message' does not exist: a quorum triggers this rule
      quorum: [({ message, reply }) => reply({ text: message.text }), idle]
    }
  }
})

// The properties of `votes` are getters, which a copy does not include.
ReliableBroadcast.protocol({
  broadcast: ({ message, ...context }) => context.forward.echo(message),
  echo: {
    agreed: ({ votes: { agreed, value, ...others }, system, ...context }) => {
      // @ts-expect-error Property 'all' does not exist on type '{}'
      others.all
      return agreed(system.quorum) ? context.forward.ready(value) : context.wait
    }
  },
  ready: ({ wait }) => wait
})

// A tentative reply in a lane must identify its call.
const at = { lane: "slots", index: (m: Proposal) => m.slot } as const
Slots.protocol(
  { lanes: { slots: { window: 8 } } },
  {
    submit: idle,
    accept: { ...at, each: idle },
    learn: {
      ...at,
      // @ts-expect-error Expected 2 arguments, but got 1: the call is missing
      agreed: ({ reply }) => reply.tentative({})
    }
  }
)

/** Type tests for tentative replies, access to votes, and the `deliver` directive. */
import type { Protocol } from "quorate"
import { type CallIdentity, Quorum, type Service } from "quorate"
import {
  type Message,
  MessageSchema,
  ReliableBroadcast
} from "../support/golden/ts/rb/v1/broadcast_quorate.ts"
import {
  type Note,
  NoteSchema,
  type Proposal,
  Slots
} from "../support/golden/ts/slots/v1/slots_quorate.ts"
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

// Only phase handlers can deliver, and only messages of the declared type.
const deliver = {
  message: NoteSchema,
  to: (message: Note, { self, lane, index, call }: Service.Delivery) => {
    is<typeof call, CallIdentity | undefined>(true)
    return [message.next, self + index, lane]
  }
}
const inSession = ReliableBroadcast.protocol(
  { deliver },
  {
    broadcast: ({ message, forward, ...context }) => {
      // @ts-expect-error Property 'deliver' does not exist: an entry handler cannot deliver
      context.deliver
      return forward.echo(message)
    },
    echo: ({ message, author, forward, deliver }) =>
      author > 1 ? [deliver({ next: author }), forward.ready(message)] : [],
    ready: {
      agreeOn: (m) => m.text,
      agreed: ({ votes, call, deliver, reply }) => {
        is<typeof votes.value, string>(true)
        // @ts-expect-error 'nxt' does not exist in type 'MessageInit<Note>'
        deliver({ nxt: 1 })
        return [deliver({ next: call.index }), reply({ text: votes.value })]
      }
    }
  }
)
is<typeof inSession, Protocol<ReliableBroadcast, never>>(true)
const at = { lane: "slots", index: (m: Proposal) => m.slot } as const
Slots.protocol(
  { lanes: { slots: { window: 8 } }, deliver },
  {
    submit: idle,
    accept: { ...at, each: ({ index, deliver }) => deliver({ next: index }) },
    learn: {
      ...at,
      // @ts-expect-error Expected 2 arguments, but got 1: the call is missing
      agreed: ({ reply }) => reply.tentative({})
    }
  }
)
ReliableBroadcast.protocol(
  { state: () => 1 },
  // @ts-expect-error Property 'deliver' does not exist: the protocol does not declare it
  { broadcast: idle, echo: idle, ready: ({ deliver }) => deliver({}) }
)
ReliableBroadcast.protocol(
  // @ts-expect-error Property 'to' is missing
  { deliver: { message: MessageSchema } },
  { broadcast: idle, echo: idle, ready: idle }
)
ReliableBroadcast.protocol(
  // @ts-expect-error Type 'Note' is not assignable to type 'Message': `to` receives a Note
  { deliver: { message: NoteSchema, to: (message: Message) => message.text } },
  { broadcast: idle, echo: idle, ready: idle }
)

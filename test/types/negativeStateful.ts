/** Type tests for the state, records, lanes and state machine of a stateful protocol. */
import { create } from "@bufbuild/protobuf"
import { Effect } from "effect"
import type { CallIdentity, Protocol, Vote } from "quorate"
import { SlotSchema } from "../support/golden/ts/kv/v1/types_pb.ts"
import { ReliableBroadcast } from "../support/golden/ts/rb/v1/broadcast_quorate.ts"
import {
  type Command,
  CommandSchema,
  type Note,
  NoteSchema,
  type Proposal,
  Slots
} from "../support/golden/ts/slots/v1/slots_quorate.ts"
import { Audit, idle, is } from "./assertions.ts"

// The state and record types are inferred. Without lanes, each phase still belongs to a call.
export const withState = ReliableBroadcast.protocol(
  {
    state: ({ self, system }) => ({
      self,
      seen: new Map<string, number>([["", system.size]]),
      last: { slots: [create(SlotSchema)], bytes: new Uint8Array(1) }
    }),
    record: SlotSchema,
    evolve: (state, record) => {
      state.seen.set(record.parent?.above?.hint.case ?? "", record.slot)
      // @ts-expect-error Property 'txt' does not exist on type 'Slot'
      record.txt
      // @ts-expect-error Property 'sean' does not exist: the type is inferred from `state`
      state.sean
    }
  },
  {
    broadcast: ({ message, forward, state, persist, ...context }) => {
      is<(typeof state)["seen"], ReadonlyMap<string, number>>(true)
      is<(typeof state)["last"]["bytes"], Uint8Array<ArrayBuffer>>(true)
      // @ts-expect-error a handler cannot assign to the state
      state.self = 1
      // @ts-expect-error ReadonlyMap has no 'set'
      state.seen.set("", 1)
      // @ts-expect-error arrays in the state are read-only
      state.last.slots.push(create(SlotSchema))
      // @ts-expect-error messages in the state are read-only
      state.last.slots[0]!.slot = 1
      // @ts-expect-error 'slotx' does not exist in type 'MessageInit<Slot>'
      persist({ slotx: 1 })
      // @ts-expect-error Type 'bigint' is not assignable to type 'number'
      persist({ slot: 1n })
      // @ts-expect-error Property 'setTimer' does not exist
      context.setTimer
      const step = [persist({ slot: 1 }), persist({}), forward.echo(message)]
      return Effect.as(
        Audit.use((a) => a.ok),
        step
      )
    },
    echo: {
      agreeOn: (m) => m.text,
      agreed: ({ votes, state, forward, call }) =>
        state.seen.has(votes.value) || call.index > 1 ? forward.ready({ text: votes.value }) : []
    },
    ready: ({ message, reply, state }) => reply({ text: message.text + state.seen.size })
  }
)
is<typeof withState, Protocol<ReliableBroadcast, Audit>>(true)
const rest = { echo: idle, ready: idle }
ReliableBroadcast.protocol(
  { state: () => 1 },
  {
    // @ts-expect-error the protocol declares no record
    broadcast: ({ persist }) => persist({ a: 1 }),
    ...rest
  }
)
ReliableBroadcast.protocol(
  // @ts-expect-error the protocol declares no record
  { evolve: (_, record) => void record.slot },
  { broadcast: idle, ...rest }
)
// @ts-expect-error `record` must be a message schema
ReliableBroadcast.protocol({ record: {} }, { broadcast: idle, ...rest })

// In a protocol with lanes, every phase must specify its lane and its index.
const stateful = {
  state: () => ({ leading: 0, next: 1, pending: new Set<string>() }),
  record: NoteSchema,
  evolve: (state: { next: number }, record: Note) => {
    state.next = record.next
  },
  lanes: { slots: { window: 256 }, views: { window: 1, rounds: 8 } }
}
export const keyed = Slots.protocol(
  {
    ...stateful,
    stateMachine: {
      command: CommandSchema,
      initial: () => ({ log: [""] }),
      apply: (state, command, { index, lane, call }) => {
        is<typeof state, { log: Array<string> }>(true)
        is<typeof command, Command>(true)
        is<typeof call, CallIdentity | undefined>(true)
        state.log.push(`${lane}/${index} ${call?.key} ${command.text}`)
        return { slot: index }
      }
    }
  },
  {
    submit: ({ message, call, state, lanes, refuse, persist, forward, wait, ...context }) => {
      // @ts-expect-error Property 'slot' does not exist on type '{ readonly slots: LaneView, … }'
      lanes.slot
      // @ts-expect-error Expected 2 arguments, but got 1: a request handler must name the index
      context.apply({ text: "" })
      context.apply({ text: "" }, { index: 1 })
      if (state.pending.has(call.key)) return wait
      if (state.next > lanes.slots.last) return refuse.overloaded()
      const proposal = { ballot: state.leading, slot: state.next, command: message, call }
      return [persist({ next: state.next + 1 }), forward.accept(proposal)]
    },
    accept: {
      lane: "slots",
      index: (m) => m.slot,
      round: (m) => m.ballot,
      each: ({ message, author, index, round, forward, persist, ignore }) => {
        is<typeof message, Proposal>(true)
        return author + index + round < 0
          ? ignore("")
          : [persist({ next: 1 }), forward.learn(message)]
      }
    },
    learn: {
      lane: "slots",
      index: (m) => m.slot,
      round: (m) => m.ballot,
      agreeOn: (m) => m.ballot,
      agreed: ({ votes, index, round, system, reply, apply, wait, ...context }) => {
        is<typeof votes.value, number>(true)
        is<typeof votes.all, ReadonlyArray<Vote<Proposal>>>(true)
        // @ts-expect-error Property 'call' does not exist: a phase in a lane has no current call
        context.call
        // @ts-expect-error Expected 2 arguments, but got 1: the call is missing
        reply({ slot: index })
        // @ts-expect-error 'txt' does not exist in type 'MessageInit<Command>'
        apply({ txt: "" })
        const { command, call } = votes.message
        if (round < 0 && call !== undefined) return reply({ slot: 1 }, { call })
        return votes.agreed(system.quorum) ? apply(command ?? {}, { call }) : wait
      }
    }
  }
)
is<typeof keyed, Protocol<Slots, never>>(true)

const accept = { lane: "slots", index: (m: Proposal) => m.slot, each: idle } as const
const learn = { lane: "slots", index: (m: Proposal) => m.slot, agreed: idle } as const
Slots.protocol(stateful, { submit: idle, accept, learn })
// @ts-expect-error Property 'lane' is missing
Slots.protocol(stateful, { submit: idle, accept, learn: { index: (m) => m.slot, agreed: idle } })
// @ts-expect-error Property 'index' is missing
Slots.protocol(stateful, { submit: idle, accept, learn: { lane: "slots", agreed: idle } })
// @ts-expect-error Type '"slot"' is not assignable to type '"slots" | "views"'
Slots.protocol(stateful, { submit: idle, accept, learn: { ...learn, lane: "slot" } })
// @ts-expect-error a bare function cannot specify a lane
Slots.protocol(stateful, { submit: idle, accept, learn: idle })
Slots.protocol(stateful, { submit: idle, accept, learn: { ...learn, ...accept } })
Slots.protocol(stateful, { submit: idle, accept: { ...accept, agreeOn: () => 1 }, learn })
// @ts-expect-error Type 'string' is not assignable to type 'number'
Slots.protocol(stateful, { submit: idle, accept, learn: { ...learn, index: () => "1" } })
// @ts-expect-error Property 'sloth' does not exist on type 'Proposal'
Slots.protocol(stateful, { submit: idle, accept, learn: { ...learn, round: (m) => m.sloth } })
Slots.protocol(stateful, {
  submit: idle,
  // @ts-expect-error phase handlers are synchronous, so they cannot return an Effect
  accept: { ...accept, each: ({ wait }) => Effect.succeed(wait) },
  learn
})
// @ts-expect-error 'size' does not exist in type 'LaneSpec'
Slots.protocol({ lanes: { slots: { size: 1 } } }, { submit: idle, accept, learn })

const stateMachine = { command: CommandSchema, initial: () => 0, apply: () => undefined }
Slots.protocol({ ...stateful, stateMachine }, { submit: idle, accept, learn })
Slots.protocol(
  {
    ...stateful,
    // @ts-expect-error Type '{ slut: number }' is not assignable to type 'MessageInit<Result>'
    stateMachine: { ...stateMachine, apply: (_: number, command: Command) => ({ slut: command }) }
  },
  { submit: idle, accept, learn }
)
Slots.protocol(
  {
    ...stateful,
    // @ts-expect-error Property 'command' is missing
    stateMachine: { initial: () => 0, apply: () => undefined }
  },
  { submit: idle, accept, learn }
)

/** Type tests for lifecycle hooks and timers. */
import { Effect } from "effect"
import { ReliableBroadcast } from "../support/golden/ts/rb/v1/broadcast_quorate.ts"
import {
  type Note,
  NoteSchema,
  type Proposal,
  Slots
} from "../support/golden/ts/slots/v1/slots_quorate.ts"
import { idle, is } from "./assertions.ts"

const handlers = {
  submit: idle,
  accept: { lane: "slots", index: (m: Proposal) => m.slot, each: idle },
  learn: { lane: "slots", index: (m: Proposal) => m.slot, agreed: idle }
} as const

// A hook's context is inferred from the protocol's other declarations.
export const timed = Slots.protocol(
  {
    state: ({ self }) => ({ self, leading: 0 }),
    record: NoteSchema,
    evolve: (state, record) => {
      state.leading = record.next
    },
    lanes: { slots: { window: 256 } },
    onStart: ({ state, setTimer, persist, ...context }) => {
      is<typeof state, { readonly self: number; readonly leading: number }>(true)
      // @ts-expect-error "silenc" is not a declared timer
      setTimer("silenc", 500)
      // @ts-expect-error 'nest' does not exist in type 'MessageInit<Note>'
      persist({ nest: 1 })
      // @ts-expect-error a hook has no call of its own, so a reply must name one
      context.reply({})
      // @ts-expect-error a hook does not run again
      context.wait
      // @ts-expect-error this handler is not triggered by a message
      context.message
      return setTimer("silence", 500)
    },
    onLagging: ({ lane, lowWatermark, lanes, ignore }) =>
      lanes.slots.lowWatermark > lowWatermark + lane.length ? ignore("stale") : [],
    onTurnEnd: ({ forward, state, setTimer }) => [
      forward.accept({ slot: state.leading }),
      setTimer("silence", 1)
    ],
    timers: {
      silence: ({ state, forward, setTimer, lanes }) => {
        // @ts-expect-error `submit` is not a phase
        forward.submit({})
        return state.leading === 0
          ? setTimer("silence", 500)
          : forward.accept({ slot: lanes.slots.last })
      },
      other: () => []
    }
  },
  {
    ...handlers,
    submit: ({ setTimer, setLowWatermark }) => {
      // @ts-expect-error "slot" is not a declared lane
      setLowWatermark("slot", 1)
      // @ts-expect-error "silent" is not a declared timer
      setTimer("silent", 500)
      return setTimer("other", 1)
    }
  }
)

const evolve = (state: { next: number }, record: Note) => {
  state.next = record.next
}
export const base = { state: () => ({ next: 1 }), record: NoteSchema, evolve }
Slots.protocol(
  // @ts-expect-error hooks are synchronous, so they cannot return an Effect
  { ...base, lanes: { slots: { window: 4 } }, onStart: () => Effect.succeed([]) },
  handlers
)
// @ts-expect-error a timer handler must return a step
Slots.protocol({ ...base, lanes: { slots: { window: 4 } }, timers: { beat: () => 1 } }, handlers)
export const laneless = ReliableBroadcast.protocol(
  {
    timers: {
      // @ts-expect-error without lanes, a phase belongs to a call, and a timer has no call
      beat: ({ forward }) => forward.echo({ text: "a" })
    }
  },
  { broadcast: idle, echo: idle, ready: idle }
)

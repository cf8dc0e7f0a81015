/** Type tests for protocols that have a state machine. */
import { Effect } from "effect"
import type { Protocol } from "quorate"
import {
  type Command,
  CommandSchema,
  type Proposal,
  Slots
} from "../support/golden/ts/slots/v1/slots_quorate.ts"
import { Audit, idle, is } from "./assertions.ts"

const lanes = { slots: { window: 256 }, views: { window: 1 } }
const accept = { lane: "slots", index: (m: Proposal) => m.slot, each: idle } as const
const learn = { lane: "slots", index: (m: Proposal) => m.slot, agreed: idle } as const
const stateMachine = {
  command: CommandSchema,
  initial: (): Array<string> => [],
  apply: (log: Array<string>, command: Command) => ({ slot: log.push(command.text) })
}

// `apply` can return an Effect that succeeds with a state update. The protocol then requires the
// Effect's services.
const slow = Slots.protocol(
  {
    lanes,
    stateMachine: {
      command: CommandSchema,
      lane: "slots",
      initial: (): Array<string> => [],
      apply: (log, command) =>
        Effect.gen(function* () {
          yield* Audit
          is<typeof log, Array<string>>(true)
          return (state: Array<string>) => ({ slot: state.push(command.text) })
        }),
      read: (log, { below }: { below: number }) => ({ slot: log.slice(0, below).length })
    }
  },
  {
    submit: ({ read, recentSnapshot, offer, fetch, lanes, wait, call }) => {
      const snapshot = recentSnapshot(1)
      if (snapshot === undefined) return wait
      is<typeof snapshot.bytes, Uint8Array>(true)
      // @ts-expect-error Type 'string' is not assignable to type 'number'
      read({ below: "" })
      // @ts-expect-error Property 'digest' is missing: only a snapshot can be offered
      offer({ index: 1, bytes: new Uint8Array() })
      // @ts-expect-error Property 'from' is missing
      fetch({ index: 1, digest: new Uint8Array(), length: 1 })
      const { index, digest, length } = snapshot
      if (call.index === 3) return [offer(snapshot), fetch({ index, digest, length, from: 2 })]
      is<typeof lanes.slots.fetching, number>(true)
      return call.index === 2 ? read({ below: 1 }, { index: 7 }) : wait
    },
    accept: {
      ...accept,
      each: ({ message, apply }) =>
        apply([{ command: { text: "" }, call: message.call }], { tentative: true })
    },
    learn: {
      ...learn,
      // @ts-expect-error Property 'txt' does not exist in 'MessageInit<Command>'
      agreed: ({ apply }) => apply([{ command: { txt: "" } }])
    }
  }
)
is<typeof slow, Protocol<Slots, Audit>>(true)

Slots.protocol(
  {
    lanes,
    stateMachine,
    onTurnEnd: ({ apply }) => [1, 2].map((index) => apply([{ command: { text: "" } }], { index })),
    // @ts-expect-error Property 'index' is missing: a hook has no index of its own
    onStart: ({ apply }) => apply([], { checkpoint: true })
  },
  { submit: idle, accept, learn }
)
Slots.protocol(
  // @ts-expect-error Property 'apply' does not exist: the protocol has no state machine
  { lanes, onStart: ({ apply }) => apply([], { index: 1 }) },
  { submit: idle, accept, learn }
)
Slots.protocol(
  // @ts-expect-error Type '"slot"' is not assignable to type '"slots" | "views"'
  { lanes, stateMachine: { ...stateMachine, lane: "slot" } },
  { submit: idle, accept, learn }
)
Slots.protocol(
  {
    lanes,
    // @ts-expect-error the Effect must succeed with a function that updates the state
    stateMachine: { ...stateMachine, apply: () => Effect.succeed({ slot: 1 }) }
  },
  { submit: idle, accept, learn }
)
Slots.protocol(
  {
    lanes,
    // @ts-expect-error the Effect that `apply` returns must not fail
    stateMachine: { ...stateMachine, apply: () => Effect.fail("no") }
  },
  { submit: idle, accept, learn }
)
Slots.protocol(
  { lanes, stateMachine },
  {
    submit: ({ wait, ...context }) => {
      // @ts-expect-error the state machine does not define `read`
      context.read({ below: 1 })
      return wait
    },
    accept,
    learn
  }
)
Slots.protocol(
  { lanes },
  {
    submit: ({ wait, ...context }) => {
      // @ts-expect-error Property 'recentSnapshot' does not exist without a state machine
      context.recentSnapshot
      return wait
    },
    accept,
    learn
  }
)

// The durable field `position` types the position of a checkpoint.
Slots.protocol(
  {
    lanes,
    stateMachine,
    state: () => ({ position: { round: 0 } }),
    // @ts-expect-error Type 'string' is not assignable to type 'number'
    onStart: ({ apply }) => apply([], { index: 1, checkpoint: { round: "1" } }),
    onCheckpoint: ({ position }) => {
      is<typeof position, { readonly round: number } | undefined>(true)
      // @ts-expect-error 'position' is possibly 'undefined': an inherited state has none
      position.round
      // @ts-expect-error Property 'height' does not exist
      position?.height
      return []
    }
  },
  {
    submit: idle,
    accept: { ...accept, each: ({ apply, state }) => apply([], { checkpoint: state.position }) },
    learn: {
      ...learn,
      // @ts-expect-error Type 'true' is not assignable: the checkpoint needs a position
      agreed: ({ apply }) => apply([], { checkpoint: true })
    }
  }
)
Slots.protocol(
  {
    lanes,
    stateMachine,
    state: () => ({ round: 0 }),
    // @ts-expect-error the state has no field `position`
    onStart: ({ apply }) => apply([], { index: 1, checkpoint: { round: 1 } }),
    onCheckpoint: ({ position }) => {
      is<typeof position, undefined>(true)
      return []
    }
  },
  { submit: idle, accept, learn }
)

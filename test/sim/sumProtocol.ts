/**
 * A replicated sum without Protobuf. It is the simplest simulated protocol that uses a lane, which
 * is a numbered sequence of consensus instances (slots). Node 1 assigns each call a slot, every
 * node accepts the assignment, and a node applies the command once a quorum has accepted it.
 */
import type { SimulateOptions } from "../../src/testing/internal.ts"

type Spec = SimulateOptions["spec"]
type Method = Spec["methods"][number]

/** Encodes messages as JSON, so binary fields such as sessions must be converted to strings. */
export const jsonCodec = {
  encode: (message: object): Uint8Array => new TextEncoder().encode(JSON.stringify(message)),
  decode: (bytes: Uint8Array): object =>
    JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes))
}

/** A command and its slot. `session` and `index` identify the client's call. */
interface Accept {
  readonly slot: number
  readonly by: number
  readonly session: string
  readonly index: number
}
const formatSession = (session: Uint8Array): string => Buffer.from(session).toString("hex")
const toCallId = ({ session, index }: Accept) => ({
  session: Uint8Array.from(Buffer.from(session, "hex")),
  index,
  method: "add"
})
const toCallKey = ({ session, index }: Accept): string => `${session}/${index}`
const getSlot = (accept: Accept): number => accept.slot

const makeMethod = (
  name: string,
  call: Method["call"],
  handler: Method["handler"],
  forwards: ReadonlyArray<string> = []
): Method => ({
  name,
  fullName: `sim.Sum/${name}`,
  call,
  input: jsonCodec,
  output: jsonCodec,
  forwards,
  replies: call === "phase" ? ["add"] : [],
  handler
})

export const Sum: Spec = {
  name: "sim.Sum",
  methods: [
    makeMethod(
      "add",
      "multiparty",
      ({ message, call, state, self, lanes, forward, refuse, wait }) => {
        const session = formatSession(call.session)
        const accept: Accept = { slot: state.next, by: message.by, session, index: call.index }
        if (self !== 1 || state.slots.has(toCallKey(accept))) return wait
        return accept.slot > lanes.slots.last ? refuse.overloaded() : forward.accept(accept)
      },
      ["accept"]
    ),
    makeMethod(
      "accept",
      "phase",
      {
        lane: "slots",
        index: getSlot,
        each: ({ message, persist, forward }) => [persist(message), forward.learn(message)]
      },
      ["learn"]
    ),
    makeMethod("learn", "phase", {
      lane: "slots",
      index: getSlot,
      agreed: ({ votes, apply }) => apply(votes.value, { call: toCallId(votes.value) })
    })
  ],
  stateful: {
    state: () => ({ next: 1, slots: new Set<string>() }),
    record: jsonCodec,
    evolve: (state, accept: Accept) => {
      state.next = Math.max(state.next, accept.slot + 1)
      state.slots.add(toCallKey(accept))
    },
    lanes: { slots: { window: 16 } },
    stateMachine: {
      command: jsonCodec,
      initial: () => ({ total: 0 }),
      apply: (state, { by }: Accept) => ({ total: (state.total += by) })
    }
  }
}

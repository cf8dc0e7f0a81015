/** Type tests for protocols whose record is a `oneof` with several cases. */
import type { Message } from "@bufbuild/protobuf"
import type { GenMessage } from "@bufbuild/protobuf/codegenv2"
import { type Record, RecordSchema } from "../../examples/raft/gen/raft/v1/raft_quorate.ts"
import { Decree } from "../../examples/single-decree/gen/decree/v1/decree_quorate.ts"
import { idle } from "./assertions.ts"

const lane = { lane: "decree", index: () => 1 } as const
const [each, agreed] = [
  { ...lane, each: idle },
  { ...lane, agreed: idle }
]
const rest = { prepare: each, promise: agreed, accept: each, accepted: agreed }
const base = {
  state: () => ({ promised: 0 }),
  record: RecordSchema,
  lanes: { decree: { rounds: "latest" } }
} as const
const change = () => {}
const evolve = { currentTerm: change, entry: change, compacted: change }

Decree.protocol(
  {
    ...base,
    volatile: () => ({ asked: 0 }),
    evolve: {
      currentTerm: change,
      // @ts-expect-error Property 'trm' does not exist on type 'Entry'. Did you mean 'term'?
      entry: (state, entry) => void (state.promised = entry.trm),
      // @ts-expect-error Property 'asked' does not exist: evolve cannot access volatile state
      compacted: (state) => void state.asked
    }
  },
  {
    propose: ({ persist, update }) => {
      // @ts-expect-error Property 'promissed' does not exist. Did you mean 'promised'?
      persist.promissed(1)
      // @ts-expect-error Argument of type 'string' is not assignable to parameter of type 'number'
      update.asked("1")
      // @ts-expect-error Property 'promised' does not exist: update cannot write durable state
      update.promised(1)
      // @ts-expect-error This expression is not callable: persist has one function per case
      persist({ record: { case: "compacted", value: 1 } })
      // @ts-expect-error Property 'asked' does not exist: persist cannot write volatile state
      persist.asked(1)
      return [persist.promised(1), persist.entry({ term: 1 })]
    },
    ...rest
  }
)
Decree.protocol(
  // @ts-expect-error Property 'compacted' is missing: every case needs a reducer
  { ...base, evolve: { currentTerm: change, entry: change } },
  { propose: idle, ...rest }
)
// @ts-expect-error 'compactd' does not exist
Decree.protocol({ ...base, evolve: { ...evolve, compactd: idle } }, { propose: idle, ...rest })
Decree.protocol(
  // @ts-expect-error expected one function per case
  { ...base, evolve: (_, record) => void record.record },
  { propose: idle, ...rest }
)

// The state is also inferred from a function with a parameter, whichever form the reducers have.
Decree.protocol(
  {
    ...base,
    state: ({ system }) => ({ promised: system.size }),
    volatile: ({ self }) => ({ asked: self }),
    evolve: { ...evolve, entry: (state, { term }) => void (state.promised = term) }
  },
  { propose: ({ state, update }) => update.asked(state.promised + state.asked), ...rest }
)
const annotated = (state: { promised: number }) => void state.promised++
Decree.protocol(
  {
    ...base,
    state: ({ system }) => ({ promised: system.size }),
    evolve: { currentTerm: annotated, entry: annotated, compacted: annotated }
  },
  { propose: ({ state, persist }) => persist.promised(state.promised), ...rest }
)
Decree.protocol(
  {
    ...base,
    state: ({ self }) => ({ promised: self }),
    // @ts-expect-error Property 'compacted' is missing: every case needs a reducer
    evolve: { currentTerm: change, entry: change }
  },
  { propose: idle, ...rest }
)

// A record with two `oneof` fields has no single list of cases, so it is persisted as a whole.
type Choice = Record["record"]
declare const PairSchema: GenMessage<Message<"Pair"> & { left: Choice; right: Choice }>
Decree.protocol(
  { ...base, record: PairSchema, evolve: (_, { left, right }) => void [left.case, right.case] },
  { propose: ({ persist }) => persist({ left: { case: "compacted", value: 1 } }), ...rest }
)

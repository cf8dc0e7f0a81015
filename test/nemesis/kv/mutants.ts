/** Bugs that the `kv` scenario must detect: `npm run nemesis -- kv --mutant NAME`. */
import { fromBinary, toBinary } from "@bufbuild/protobuf"
import type { Query } from "../../../gen/paxos/v1/paxos_pb.ts"
import { CommandSchema, ResultSchema } from "../../../gen/paxos/v1/store_pb.ts"
import {
  type HandlerWrapper,
  wrapHandlers
} from "../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"

/** Overrides fields of the context that the `read` handler receives. */
const mutateRead =
  (change: (context: any) => object): HandlerWrapper =>
  (run, of) =>
    of.kind === "method" && of.method.name === "read"
      ? (context) => run({ ...context, ...change(context) })
      : run
/** Makes the node read its local state without any checks, as if it held a lease. */
const skipReadChecks = ({ message }: { message: Query }) => ({
  message: { ...message, leased: false, latest: false }
})

const EMPTY_STATE_SECONDS = 15

export const MUTANTS: { readonly [name: string]: (spec: ProtocolSpec) => ProtocolSpec } = {
  /** A former leader continues to serve leased reads locally after it has lost leadership. */
  "old-leader": (spec) => {
    let hasLed = false
    const wrap = mutateRead((context) => {
      hasLed ||= context.state.leading > 0
      return hasLed && context.message.leased ? skipReadChecks(context) : {}
    })
    return wrapHandlers(spec, wrap)
  },
  /** A new member serves reads from an empty state for a while after it starts. */
  "new-member": (spec) => {
    if (!process.argv.some((argument) => /epoch-\d+\.json$/.test(argument))) return spec
    const { stateMachine } = spec.stateful!
    const read = (state: unknown, query: unknown) =>
      stateMachine!.read!(
        process.uptime() < EMPTY_STATE_SECONDS ? stateMachine!.initial() : state,
        query
      )
    const mutated = { ...spec.stateful!, stateMachine: { ...stateMachine!, read } }
    return { ...wrapHandlers(spec, mutateRead(skipReadChecks)), stateful: mutated }
  },
  /** A watch receives only the first change of a batch, and then resumes after the last one. */
  watch: (spec) => {
    const { stateMachine } = spec.stateful!
    const read = (state: unknown, query: Query) => {
      const answer: any = stateMachine!.read!(state, query)
      const { operations } = fromBinary(CommandSchema, query.content)
      if (operations[0]?.operation.case !== "changes" || answer === undefined) return answer
      const result = fromBinary(ResultSchema, answer.content)
      for (const response of result.responses) response.items = response.items.slice(0, 1)
      return { content: toBinary(ResultSchema, result) }
    }
    return { ...spec, stateful: { ...spec.stateful!, stateMachine: { ...stateMachine!, read } } }
  }
}

/** Patches the store's protocol in this process. Call this before the program uses it. */
export const applyMutant = async (name: string): Promise<void> => {
  const { ReplicatedStore } = await import("../../../apps/paxos/kv/replicatedStore.ts")
  Object.assign(ReplicatedStore.spec, MUTANTS[name]!(ReplicatedStore.spec))
}

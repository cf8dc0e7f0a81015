/** Bugs that the `kv` scenario must detect: `npm run nemesis -- kv --mutant NAME`. */
import { fromBinary, toBinary } from "@bufbuild/protobuf"
import type { Query } from "../../../gen/paxos/v1/paxos_pb.ts"
import { CommandSchema, ResultSchema } from "../../../gen/paxos/v1/store_pb.ts"
import { type HandlerWrapper, wrapHandlers } from "../../../src/server/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../src/server/types/protocol.ts"

/** Changes what the handler `read` gets. */
const mutateRead =
  (change: (context: any) => object): HandlerWrapper =>
  (run, of) =>
    of.kind === "method" && of.method.name === "read"
      ? (context) => run({ ...context, ...change(context) })
      : run
/** The node answers from what it has, as if it had a lease. */
const skipReadChecks = ({ message }: { message: Query }) => ({
  message: { ...message, leased: false, latest: false }
})

const EMPTY_S = 15

export const MUTANTS: { readonly [name: string]: (spec: ProtocolSpec) => ProtocolSpec } = {
  /** A leader that was told to make room for another one goes on answering alone. */
  "old-leader": (spec) => {
    let hasLed = false
    const wrap = mutateRead((context) => {
      hasLed ||= context.state.leading > 0
      return hasLed && context.message.leased ? skipReadChecks(context) : {}
    })
    return wrapHandlers(spec, wrap)
  },
  /** A new member answers for a while as if nobody had written anything before it came. */
  "new-member": (spec) => {
    if (!process.argv.some((argument) => /epoch-\d+\.json$/.test(argument))) return spec
    const { stateMachine } = spec.stateful!
    const read = (state: unknown, asked: unknown) =>
      stateMachine!.read!(process.uptime() < EMPTY_S ? stateMachine!.initial() : state, asked)
    const planted = { ...spec.stateful!, stateMachine: { ...stateMachine!, read } }
    return { ...wrapHandlers(spec, mutateRead(skipReadChecks)), stateful: planted }
  },
  /** A watch gets the first one of several changes, and goes on after the last. */
  watch: (spec) => {
    const { stateMachine } = spec.stateful!
    const read = (state: unknown, asked: Query) => {
      const answer: any = stateMachine!.read!(state, asked)
      const { operations } = fromBinary(CommandSchema, asked.content)
      if (operations[0]?.operation.case !== "changes" || answer === undefined) return answer
      const result = fromBinary(ResultSchema, answer.content)
      for (const one of result.responses) one.items = one.items.slice(0, 1)
      return { content: toBinary(ResultSchema, result) }
    }
    return { ...spec, stateful: { ...spec.stateful!, stateMachine: { ...stateMachine!, read } } }
  }
}

/** Changes the protocol of this process, before its program uses it. */
export const applyMutant = async (name: string): Promise<void> => {
  const { ReplicatedStore } = await import("../../../apps/paxos/kv/replicatedStore.ts")
  Object.assign(ReplicatedStore.spec, MUTANTS[name]!(ReplicatedStore.spec))
}

/** Typed calls of the application that a group replicates. */
import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import { Quorum, StateMachine } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"

/** A client believes what a quorum of its learner tells. */
const LEARNER_QUORUM = Quorum.matching(({ content }: Result) => content, {
  quorum: (system) => system.quorum
})

export const makeClient = <State, Op extends DescMessage, Res extends DescMessage>(
  stateMachine: StateMachine.StateMachine<State, Op, Res>,
  options?: { readonly timeoutMs: number }
) => {
  const call = (method: "submit" | "read") => (operation: MessageInitShape<Op>) =>
    HetPaxos.use((hetpaxos) =>
      hetpaxos[method](
        StateMachine.encodeOperation(stateMachine, operation),
        LEARNER_QUORUM,
        options
      )
    ).pipe(Effect.map((result) => StateMachine.decodeResult(stateMachine, result)))
  return {
    /** Runs an operation once, in its place of the one order. */
    submit: call("submit"),
    /** Reads without a place in the order. It takes as long as nodes give different results. */
    read: call("read")
  }
}

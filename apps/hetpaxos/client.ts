/** The typed client of a state machine that is replicated with Heterogeneous Paxos. */
import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { Quorum, StateMachine } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { HetPaxos } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"

/** A client accepts a result only if a quorum of its learner returns it. */
const LEARNER_QUORUM = Quorum.matching(({ content }: Result) => content, {
  quorum: (system) => system.quorum
})

/**
 * Creates a typed client for a state machine that is replicated with `hetpaxos`. It accepts a
 * result only when a quorum of its learner returns the same result. Select the learner with the
 * `learner` option of `NodeGroup.layerFile`. The client's methods return Effects that require the
 * `HetPaxos` service and fail with `CallError`.
 *
 * @param stateMachine the state machine, whose schemas encode operations and decode results
 * @param options `timeout` is the timeout of each call, 5 seconds by default
 */
export const makeClient = <Op extends DescMessage, Res extends DescMessage>(
  stateMachine: Pick<StateMachine.StateMachine<never, Op, Res>, "operation" | "result">,
  options?: { readonly timeout: Duration.Input }
) => {
  const call = (method: "submit" | "read") => (operation: MessageInitShape<Op>) =>
    HetPaxos.use((hetpaxos) =>
      hetpaxos[method](StateMachine.encodeOperation(stateMachine, operation), {
        ...options,
        policy: LEARNER_QUORUM
      })
    ).pipe(Effect.map((result) => StateMachine.decodeResult(stateMachine, result)))
  return {
    /**
     * Commits an operation to the replicated log, executes it at most once and returns its result.
     */
    submit: call("submit"),
    /**
     * Executes a read-only operation without ordering it. It succeeds once a quorum returns the
     * same result, and does not fall back to `submit`.
     */
    read: call("read")
  }
}

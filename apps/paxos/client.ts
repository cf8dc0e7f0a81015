/** The typed client of a state machine that is replicated with Multi-Paxos. */
import { createRegistry, type DescMessage, equals, type MessageInitShape } from "@bufbuild/protobuf"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { type NodeId, Quorum, StateMachine } from "quorate"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"

/** Decoded messages store their extensions as unknown fields, which `equals` ignores by default. */
const WITH_EXTENSIONS = { registry: createRegistry(), unknown: true }

// An unexported alias, so that TypeScript expands it in a user's declarations.
/**
 * The options of one call to a Multi-Paxos group.
 * @inline
 */
type CallOptions = {
  /**
   * The time after which the call fails with `deadline_exceeded`.
   * @defaultValue `"5 seconds"`
   */
  readonly timeout?: Duration.Input
  /**
   * The time that `submit` waits for the leader before it also calls the other nodes. With 0, it
   * calls all nodes immediately. For a read, it is the time to wait for the nearest nodes.
   * @defaultValue for `submit`, 50 to 500 ms depending on recent latency; reads are not hedged
   */
  readonly hedge?: Duration.Input
  /**
   * The nodes to call.
   * @defaultValue all nodes; `submit` calls the leader first, as {@link hedge} describes
   */
  readonly to?: ReadonlyArray<NodeId>
}

/**
 * Creates a typed client for a state machine that is replicated with `paxos`. Its methods return
 * Effects that require the `Paxos` service and fail with `CallError`. Each method accepts an
 * operation and, optionally, `{ timeout, hedge, to }`.
 *
 * @param stateMachine the state machine, whose schemas encode operations and decode results
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { StateMachine } from "quorate"
 * import { makePaxosClient, Paxos } from "quorate/paxos"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 * import type { AmountSchema, TotalSchema } from "./gen/counter/v1/counter_pb.ts"
 *
 * declare const counter: StateMachine.StateMachine<
 *   { total: number },
 *   typeof AmountSchema,
 *   typeof TotalSchema
 * >
 *
 * const client = makePaxosClient(counter)
 *
 * client.submit({ amount: 2 }).pipe(
 *   Effect.tap(({ total }) => Effect.log(total)),
 *   Effect.provide(Paxos.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json")),
 *   runMain
 * )
 * ```
 */
export const makeClient = <Op extends DescMessage, Res extends DescMessage>(
  stateMachine: Pick<StateMachine.StateMachine<never, Op, Res>, "operation" | "result">
) => {
  const submit = (operation: MessageInitShape<Op>, options?: CallOptions) =>
    Paxos.use((paxos) =>
      paxos.submit(StateMachine.encodeOperation(stateMachine, operation), options)
    ).pipe(Effect.map((result) => StateMachine.decodeResult(stateMachine, result)))
  const readEach = (operation: MessageInitShape<Op>, options?: CallOptions) => {
    const query = StateMachine.encodeOperation(stateMachine, operation)
    return Paxos.use((paxos) =>
      paxos.read(query, { ...options, policy: Quorum.named("elect", "quorum") })
    ).pipe(
      Effect.map((votes) =>
        votes.map(({ message }) => StateMachine.decodeResult(stateMachine, message))
      )
    )
  }
  const read = (operation: MessageInitShape<Op>, options?: CallOptions) =>
    Effect.flatMap(readEach(operation, options), ([first, ...others]) =>
      others.every((other) => equals(stateMachine.result, other, first!, WITH_EXTENSIONS))
        ? Effect.succeed(first!)
        : submit(operation, options)
    )
  const readFirst = (
    operation: MessageInitShape<Op>,
    options?: CallOptions,
    consistency?: { readonly stale?: boolean; readonly leased?: boolean }
  ) => {
    const { stale = true, leased = false } = consistency ?? {}
    const query = { ...StateMachine.encodeOperation(stateMachine, operation), stale, leased }
    return Paxos.use((paxos) => paxos.read(query, { ...options, policy: Quorum.first() })).pipe(
      Effect.map((result) => StateMachine.decodeResult(stateMachine, result))
    )
  }
  return {
    /**
     * Commits an operation to the replicated log, executes it at most once and returns its result.
     */
    submit,
    /**
     * Performs a linearizable read. It takes one round trip if a quorum returns the same result. If
     * the results differ because of a concurrent write, it falls back to `submit`.
     */
    read,
    /**
     * Returns the result of a read-only operation from each node of an `"elect"` quorum, the kind
     * of quorum that elects a leader. At least one result reflects every write that was
     * acknowledged before the call.
     */
    readEach,
    /**
     * Returns the first reply to a read-only operation, which may be stale. If the third argument
     * is `{ leased: true }`, only a leader that holds a lease replies. With `{ stale: false }`, a
     * node first applies every slot that it has accepted.
     */
    readFirst
  }
}

/**
 * Turns a service and its methods into a state machine that any consensus protocol can run.
 *
 * Start reading src/protocol/stateMachine here. methods.ts parses an operation, and executor.ts
 * runs it in a transaction (transaction.ts) on the state (state.ts). idempotency.ts and backup.ts
 * add what every service needs. client.ts is the other end. encoding.ts and bundles.ts define the
 * bytes between the two.
 */
import type { DescService } from "@bufbuild/protobuf"
import {
  type Command,
  CommandSchema,
  type Operation
} from "../../../gen/quorate/v1/application_pb.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { isPlainObject } from "../../base/realm.ts"
import type { ApplyContext } from "../../server/engine/types/protocol.ts"
import type { Recovery } from "../../server/engine/types/walRecord.ts"
import { isMadeOfTables } from "../../state/Table.ts"
import { formatInvalid } from "../knownFields.ts"
import { decodeBundle } from "./bundles.ts"
import type { Definition, Query } from "./definition.ts"
import { formatMethod, isRead } from "./encoding.ts"
import { Executor } from "./executor.ts"
import { MethodTable } from "./methods.ts"
import {
  fromSnapshot,
  isOwnField,
  makeFeatures,
  makeState,
  type State,
  toSnapshot
} from "./state.ts"

/**
 * A replicated service. An application passes it to `paxos`, `pbft` or `hetpaxos`, and only the
 * author of a consensus protocol uses its properties.
 */
export interface StateMachine {
  /** The value for `stateMachine` in a protocol's declarations. Its state is opaque. */
  readonly spec: {
    /** The schema of commands. */
    readonly command: typeof CommandSchema
    /** Creates the initial state. */
    readonly initial: () => object
    /** Executes an ordered call. */
    readonly apply: (
      state: object,
      command: Command,
      context: ApplyContext<{ readonly key: string }>
    ) => { content: Uint8Array }
    /** Executes a read that is not ordered. */
    readonly read: (state: object, query: Query) => { content: Uint8Array } | undefined
    /** Whether the service allows tentative execution. */
    readonly tentative: boolean
  }
  /**
   * Returns the reason why this node rejects an operation, or `undefined` if it accepts it. Commit
   * only operations that a correct node has accepted, because a node halts if it cannot interpret
   * a committed operation.
   *
   * @param asRead whether the operation will bypass the log; false by default
   */
  readonly validate: (operation: Pick<Operation, "content">, asRead?: boolean) => string | undefined
  /** Identifies every method, field and enum value that this node can interpret. */
  readonly fieldIds: ReadonlyArray<number>
  /**
   * Returns the reason why a node that runs an older version would halt at an operation.
   *
   * @param lacking for each other node, the {@link fieldIds} that it does not know
   */
  readonly checkPeers: (
    operation: Pick<Operation, "content">,
    lacking: ReadonlyMap<NodeId, ReadonlySet<number>>
  ) => string | undefined
}

/**
 * Defines a replicated service, with one function for each method of a Protobuf service.
 *
 * @throws TypeError if a method streams, has no function or is in the wrong one of `writes` and
 * `reads`, or if the initial state is invalid
 * @example
 * ```ts
 * import { Code, ConnectError } from "@connectrpc/connect"
 * import { StateMachine, Table } from "quorate"
 * import { Seats } from "./gen/seats/v1/seats_pb.ts"
 *
 * export const seats = StateMachine.make(Seats, {
 *   initial: () => ({ users: new Table<string>() }),
 *   writes: {
 *     hold: ({ users }, { seat, user }, { timeMs, setUntil }) => {
 *       if (users.has(seat)) throw new ConnectError("seat is taken", Code.AlreadyExists)
 *       setUntil("users", seat, user, timeMs + 60_000)
 *       return { seat, user }
 *     },
 *     confirm: ({ users }, { seat, user }) => {
 *       if (users.get(seat) !== user) throw new ConnectError("no such hold", Code.NotFound)
 *       users.set(seat, user)
 *       return { seat, user }
 *     }
 *   },
 *   reads: { get: ({ users }, { seat }) => ({ seat, user: users.get(seat) ?? "" }) }
 * })
 * ```
 */
export const make = <Service extends DescService, Fields extends object>(
  service: Service,
  definition: Definition<Service, Fields>
): StateMachine => {
  const { initial, writes, reads, size, gauges, onRecovered, tentative = false } = definition
  checkInitial(initial(), tentative)
  const methods = new MethodTable(service, writes, reads)
  const executor = new Executor(methods, size)
  const makeInitial = () => makeState(service.typeName, initial(), size === undefined)
  const spec = {
    command: CommandSchema,
    initial: makeInitial,
    toSnapshot,
    fromSnapshot: (snapshot: State) => fromSnapshot(snapshot, makeInitial()),
    features: makeFeatures(service, initial()),
    apply: executor.apply.bind(executor),
    read: executor.read.bind(executor),
    size: executor.getSize.bind(executor),
    gauges,
    onRecovered: (state: State, recovery: Recovery) =>
      executor.begin(state).run(() => onRecovered?.(state as never, recovery)),
    tentative,
    reconfigurable: true,
    logsFailures: true,
    countOperations: ({ content }: Partial<Operation>) =>
      (content instanceof Uint8Array && decodeBundle(content)?.length) || 1
  }
  return {
    // The engine passes these functions only the states that `initial` has created.
    spec: spec as StateMachine["spec"],
    validate: ({ content }, asRead = false) => {
      const call = asRead ? methods.parse(content) : methods.findInvalid(content)
      if (typeof call === "string") return formatInvalid(call)
      return call && !isRead(call.desc) ? `${formatMethod(call.desc)} is not a read` : undefined
    },
    fieldIds: methods.listIds(),
    checkPeers: ({ content }, lacking) => {
      for (const [node, ids] of lacking) {
        const problem = methods.findInvalid(content, ids)
        if (problem !== undefined) return formatInvalid(`${problem} on node ${node}`)
      }
      return undefined
    }
  }
}

const checkInitial = (fields: object, tentative: boolean): void => {
  if (!isPlainObject(fields) || Object.keys(fields).some(isOwnField))
    throw new TypeError('"initial" must return a plain object, with no field that starts with "~"')
  if (tentative && !isMadeOfTables(fields))
    throw new TypeError('"tentative" requires a state whose fields are tables or primitives')
}

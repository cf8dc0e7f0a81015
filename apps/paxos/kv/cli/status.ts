/** `quorate-kv status`, which prints each node's role and progress. */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { type CallError, Group, StateMachine } from "quorate"
import { ReportedError } from "../../../../cli/shared/errors.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import { type NodeStatus, Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { type Result, Result_Outcome, Store } from "../../../../gen/paxos/v1/store_pb.ts"
import { formatCount } from "../../../../src/base/formatCount.ts"
import { withAddresses } from "../../../../src/base/withAddresses.ts"
import { SIZE_QUERY } from "../client.ts"
import { Json } from "./encoding.ts"
import { findNoQuorum } from "./noQuorum.ts"

/** Bounds the wait for nodes that are down or unresponsive. */
const REPLY_TIMEOUT_MS = 2_000
const UNKNOWN = "unknown"

export const STATUS = Command.make("status", {}, () =>
  Effect.gen(function* () {
    const { status, read } = yield* Paxos
    const json = yield* Json
    const stores = new Map<number, Result>()
    const { query } = Store.method
    yield* read
      .replies(StateMachine.encodeCall(query, SIZE_QUERY), { timeout: REPLY_TIMEOUT_MS })
      .pipe(
        Stream.runForEach(({ from, message }) =>
          Effect.sync(() => stores.set(from, StateMachine.decodeResult(query, message)))
        ),
        // The status call below reports the nodes that do not reply.
        Effect.ignore
      )
    const { addresses } = yield* Group
    const print = (node: number, reply: NodeStatus) =>
      Console.log(withAddresses(formatStatus(node, reply, stores.get(node), json), addresses))
    yield* status.replies({}, { timeout: REPLY_TIMEOUT_MS }).pipe(
      Stream.runForEach(({ from, message }) => print(from, message)),
      Effect.catchTag("CallError", reportMissingReplies)
    )
  })
).pipe(
  withHelp({
    summary: "Print each node's role, applied slots, store size and version.",
    examples: ["quorate-kv status --json"]
  })
)

const reportMissingReplies = Effect.fnUntraced(function* ({ outcomes }: CallError) {
  const { addresses } = yield* Group
  for (const { node, outcome, detail = "no reply" } of outcomes) {
    const name = withAddresses(`node ${node}`, addresses)
    if (outcome !== "replied") yield* Console.error(`${name}: ${UNKNOWN} (${detail})`)
  }
  const problem = yield* findNoQuorum
  if (problem !== undefined) yield* Console.error(problem)
  return yield* new ReportedError()
})

/**
 * Formats a node's status as text or JSON.
 * @param size the node's reply to the size query; `undefined` if it did not reply in time
 */
export const formatStatus = (
  node: number,
  { leader, accepted, applied, version }: Omit<NodeStatus, "$typeName">,
  size: Result | undefined,
  json: boolean
): string => {
  const store = getStoreStats(size)
  if (json) return JSON.stringify({ node, leader, accepted, applied, ...store, version })
  const role =
    leader === node ? "leader" : leader === 0 ? "no leader" : `follower of node ${leader}`
  const slots = `applied ${applied} of ${formatCount(accepted, "slot")}`
  const amounts = store && `${formatStat(store.keys, "key")}, ${formatStat(store.bytes, "byte")}`
  const data = store && `revision ${store.revision}, ${amounts}; `
  return `node ${node}: ${role}, ${slots}; ${data ?? ""}version ${version}`
}

const formatStat = (count: number | string, noun: string): string =>
  typeof count === "string" ? `${count} ${noun}s` : formatCount(count, noun)

/** Returns `undefined` if the client is not authorized to read the size of the store. */
const getStoreStats = (result: Result | undefined) => {
  if (result === undefined) return { revision: UNKNOWN, keys: UNKNOWN, bytes: UNKNOWN }
  if (result.outcome === Result_Outcome.DENIED) return undefined
  const { keys, bytes } = result.responses[0]!.size!
  return { revision: `${result.revision}`, keys, bytes }
}

/**
 * The key-value store's client. Writes go through the replicated log. Reads bypass the log, at one
 * of three levels: a quorum read, a lease read from the leader, or a stale read from any node.
 * Range scans and watches are built from repeated reads, so nodes keep no state between them.
 */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { CallError, type MethodError, Quorum, StateMachine } from "quorate"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { type Item, type Result, Result_Outcome, Store } from "../../../gen/paxos/v1/store_pb.ts"
import { type Data as Bytes, type CommandInit, get, makeCommand, toBytes } from "./commands.ts"

const client = StateMachine.client(Store, Paxos)
const { query } = Store.method

/** The options of a call, such as its `timeout` and a write's `idempotencyKey`. */
export type CallOptions = Omit<StateMachine.CallOptions, "stale">

/** A node that can only crash sends no malformed result, so the only error is the method's. */
const decode = (result: { readonly content: Uint8Array }) =>
  Effect.try({
    try: () => StateMachine.decodeResult(query, result),
    catch: (error) => error as MethodError
  })

/** Returns the result of each node of a quorum that could elect a leader. */
const readEach = (command: CommandInit, options?: CallOptions) =>
  Paxos.use((paxos) =>
    paxos.read(StateMachine.encodeCall(query, command), {
      ...options,
      policy: Quorum.named("elect", "quorum")
    })
  ).pipe(Effect.flatMap(Effect.forEach(({ message }) => decode(message))))

/** The client has no role that permits the command. The message explains how to obtain one. */
export class AccessDeniedError extends Data.TaggedError("AccessDeniedError")<{
  readonly message: string
}> {}

const isDenied = ({ outcome }: Result): boolean => outcome === Result_Outcome.DENIED

const QUERIES: ReadonlyArray<string | undefined> = ["get", "range", "changes", "roles"]
const mayReturnData = ({ operations = [], otherwise = [] }: CommandInit): boolean =>
  [...operations, ...otherwise].some(({ operation }) => QUERIES.includes(operation?.case))

/**
 * Executes a command atomically and at most once. Check the result's `outcome`, because a failed
 * comparison or a full store does not fail the Effect.
 *
 * The Effect fails with {@link AccessDeniedError} if no role permits the command, with
 * `ConnectError` if the command is invalid, and with `CallError` if the call times out. A command
 * that timed out may still have been executed.
 *
 * @param options the `timeout`, which defaults to 5 seconds, and the nodes to call
 */
export const submit = (command: CommandInit, options?: CallOptions) =>
  Effect.flatMap(
    (mayReturnData(command) ? client.execute : client.write)(command, options),
    (result) =>
      isDenied(result) ? new AccessDeniedError({ message: result.denied }) : Effect.succeed(result)
  )

/** Retries a denied read through the log, because a lagging node may not know of a new role yet. */
const resubmitIfDenied = (result: Result, command: CommandInit, options?: CallOptions) =>
  isDenied(result) ? submit(command, options) : Effect.succeed(result)

/**
 * Performs a linearizable read of a read-only command. It requires replies from enough nodes to
 * elect a leader (an "elect" quorum), but works even while there is no leader.
 */
export const read = (command: CommandInit, options?: CallOptions) =>
  Effect.flatMap(readEach(command, options), (results) =>
    resubmitIfDenied(selectResult(results), command, options)
  )

/**
 * Performs a linearizable read of one key. Returns its value decoded as UTF-8, or `undefined` if
 * the key does not exist. For a binary value, or for the key's revision, use {@link read}.
 */
export const readText = (key: Bytes, options?: CallOptions) =>
  Effect.map(read(get(key), options), ({ responses }) => {
    const item = responses[0]?.items[0]
    return item && Buffer.from(item.value).toString()
  })

export const SIZE_QUERY = makeCommand({ case: "size", value: {} })

/** Returns whether the same call may succeed later. */
export const isTransient = (error: unknown): error is CallError =>
  error instanceof CallError && error.isRetryable

/**
 * The time after which a lease read falls back to a quorum read. A partitioned leader can accept
 * the read under its lease, and then wait indefinitely for slots that it cannot commit.
 */
const LEASE_READ_TIMEOUT_MS = 500
/**
 * Like {@link read}, but served by the leader alone while it holds a lease. The read is
 * linearizable unless a machine is suspended or the nodes' clock rates differ by 33% or more.
 */
export const readLeased = (command: CommandInit) =>
  Paxos.use((paxos) =>
    paxos.read(
      { ...StateMachine.encodeCall(query, command), leased: true },
      { timeout: LEASE_READ_TIMEOUT_MS, policy: Quorum.first() }
    )
  ).pipe(
    Effect.flatMap(decode),
    Effect.flatMap((result) => resubmitIfDenied(result, command)),
    Effect.catchTag("CallError", () => read(command))
  )

const pickNewer = (a: Result, b: Result): Result => (a.revision < b.revision ? b : a)

/** Returns the result of a quorum read: a denial if there is any, and otherwise the newest. */
export const selectResult = (results: ReadonlyArray<Result>): Result =>
  results.find(isDenied) ?? results.reduce(pickNewer)

/** Reads from the first node that replies. The result may be stale. */
export const readStale = (command: CommandInit) =>
  Effect.flatMap(client.query(command, { stale: true }), (result) =>
    resubmitIfDenied(result, command)
  )

/** @inline */
interface KeyRange {
  /** The prefix of the keys. Strings are encoded as UTF-8. */
  readonly prefix?: Bytes | undefined
  /** The first key. */
  readonly start?: Bytes | undefined
  /** The key before which the range ends. */
  readonly end?: Bytes | undefined
  /** The maximum number of items across all pages, or per poll of a watch. 0 means no limit. */
  readonly limit?: number | undefined
}

const toRange = ({ prefix = "", start = "", end = "", limit = 0 }: KeyRange) => ({
  prefix: toBytes(prefix),
  start: toBytes(start),
  end: toBytes(end),
  limit
})

/** Streams a range page by page. Under concurrent writes, later pages reflect later revisions. */
export const readPages = (range: KeyRange, readPage: typeof read | typeof readStale = read) =>
  Stream.paginate(toRange(range), (rest) =>
    Effect.map(readPage(makeCommand({ case: "range", value: rest })), (result) => {
      const { items, more } = result.responses[0]!
      const remaining = rest.limit - items.length
      if (!more || remaining === 0) return [[result], Option.none()] as const
      const start = keyAfter(items.at(-1)!.key)
      // Without a limit, `remaining` is negative.
      return [[result], Option.some({ ...rest, start, limit: Math.max(remaining, 0) })] as const
    })
  )

/** Reads an empty range, in order to learn the store's current revision. */
export const REVISION_QUERY = makeCommand({ case: "range", value: { end: Uint8Array.of(0) } })

const keyAfter = (key: Uint8Array): Uint8Array => Buffer.concat([key, Buffer.of(0)])

/**
 * A revision of a particular store. Every result carries the revision after its command.
 * @inline
 */
export interface Revision {
  /** A counter that increases with each command that modifies the store. */
  readonly revision: bigint
  /** Identifies the store. A store that is restored from a backup has a different ID. */
  readonly clusterId: string
}
/** The revision that precedes the first change of any store. */
export const ZERO_REVISION: Revision = { revision: 0n, clusterId: "" }
/** Formats a revision as users see and enter it. */
export const formatRevision = ({ revision, clusterId }: Revision): string =>
  `${revision}@${clusterId}`

/** The store has discarded changes that a watch has not seen. Reread the range and watch again. */
export class CompactedError extends Data.TaggedError("CompactedError")<Revision> {
  override get message(): string {
    const problem = `changes after revision ${formatRevision(this)} are unavailable`
    const cause = "the history was compacted or the store was restored"
    return `${problem}: ${cause}; read the range again and watch from its revision`
  }
}

/** The changes that one command made within a watched range. */
export interface WatchEvent extends Revision {
  /** The keys that were written, or removed if `deleted` is set. */
  readonly items: ReadonlyArray<Item>
}

/** The timeout of one long poll, after which the client polls again. */
const WATCH_TIMEOUT_MS = 60_000
/** Prevents a busy loop when calls fail immediately, for example while the nodes restart. */
const RETRY_MS = 100
/**
 * While a long poll is pending, a node rescans all changes since the client's revision whenever it
 * applies a slot. To bound that work, the node replies after this many revisions even if none of
 * them affects the watched range. The client then polls from the new revision.
 */
const WATCH_PROGRESS_REVISIONS = 1_000n

/**
 * Streams the changes to a range after a revision, in order and indefinitely. The client long-polls
 * all nodes and uses the first reply, so the watch continues through node and connection failures.
 * A restarted application can resume from the last revision that it processed. The stream fails
 * with {@link CompactedError} if the store has discarded the changes after that revision.
 *
 * @param range the keys with a `prefix`, or from `start` (inclusive) to `end` (exclusive)
 * @param from the result of an earlier command or read, or an earlier event
 */
export const watch = (range: KeyRange, from: Revision) =>
  Stream.paginate(from, (seen) =>
    Effect.suspend(() => {
      const { revision: after, clusterId } = seen
      const value = { range: toRange(range), after, clusterId }
      const command = makeCommand({ case: "changes", value })
      return client
        .query(
          { ...command, until: after + WATCH_PROGRESS_REVISIONS },
          { stale: true, timeout: WATCH_TIMEOUT_MS }
        )
        .pipe(Effect.flatMap((result) => resubmitIfDenied(result, command)))
    }).pipe(
      Effect.flatMap(({ revision, clusterId, responses }) => {
        const { items, more, compacted } = responses[0]!
        if (compacted) return new CompactedError(seen)
        const byRevision = Map.groupBy(items, (item) => item.revision)
        const changes = Array.from(byRevision, ([revision, items]): WatchEvent => {
          return { revision, clusterId, items }
        })
        const last = more ? changes.at(-1)! : { revision, clusterId }
        return Effect.succeed([changes, Option.some<Revision>(last)] as const)
      }),
      Effect.catchIf(isTransient, () =>
        Effect.as(Effect.sleep(RETRY_MS), [[], Option.some(seen)] as const)
      )
    )
  )

/**
 * Serves the state to the `state` and `backup` commands. States are immutable, so a request
 * takes a consistent snapshot by keeping a reference. All work on a snapshot runs in throttled
 * steps: see inspectionLimits.ts.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { type GroupConfig, HandlerError, type Protocol, Table } from "quorate"
import { RejectedError } from "./errors.ts"
import {
  type ExecutedCommandSchema,
  type GetStateRequest,
  Inspection,
  type PartSchema,
  Role,
  type StateChunkSchema,
  type StateInfoSchema
} from "./gen/replicated/v1/inspection_quorate.ts"
import { type Export, Exports, makeExport, type Throttle } from "./inspectionLimits.ts"
import { concatAll, encodeState, encodeSteps } from "./internal/pure.ts"
import { type ServiceReplica, STALENESS_MS_MAX } from "./replica.ts"
import { makeCancelable } from "./signals.ts"
import { isRecord } from "./state/patches.ts"

/** The information about its group that a replica reports to inspection clients. */
export interface InspectionOptions {
  readonly name: string
  readonly address: string
  /** Returns the group's current configuration. */
  readonly group: () => Pick<GroupConfig, "nodes" | "stateBytesMax">
  /** Shared with the resets of remote clients, so that one limit covers both. */
  readonly throttle: Throttle
}

/** The size of one response message, which is also how much one throttled step encodes. */
const PIECE_BYTES = 262_144
/** The maximum number of clients that follow the commands. Each result is encoded per client. */
export const SUBSCRIBERS_MAX = 16
/** The maximum number of top-level fields to summarize. A state with more is in effect a map. */
const PARTS_MAX = 100

export const makeInspection = <State>(
  replica: ServiceReplica<State>,
  options: InspectionOptions
): Protocol<Inspection, never> => {
  const [show, follow] = [makeShow(replica, options), makeFollow(replica)]
  const protocol = Inspection.protocol({
    getState: ({ message }) => show(message),
    watch: () =>
      Stream.fromAsyncIterable(follow(), (error) => error).pipe(
        Stream.catch((error) => Stream.fromEffect(failOrDie(error)))
      )
  })
  return { ...protocol, spec: { ...protocol.spec, isForClients: true } }
}

/** Passes a rejection to the client. Any other error is a defect, which the node hides and logs. */
const failOrDie = (error: unknown): Effect.Effect<never, HandlerError> =>
  error instanceof RejectedError
    ? Effect.fail(new HandlerError({ code: error.code, detail: error.message }))
    : Effect.die(error)

const attempt = <A>(run: () => A): Effect.Effect<A, HandlerError> =>
  Effect.catchDefect(Effect.sync(run), failOrDie)

type StateChunk = MessageInitShape<typeof StateChunkSchema>

/** A state, or the part of it that a client has requested. */
export interface Snapshot {
  readonly state: unknown
  readonly entriesMax?: number | undefined
}

/** Returns a function that takes an export slot for the current scope, and streams a snapshot. */
export const makeExporter = <S extends Snapshot>(
  throttle: Throttle,
  exports = new Exports<S>()
) => {
  const stream = (data: Export) =>
    Stream.unfold(data, () =>
      Effect.map(throttle(attempt(() => exports.read(data, performance.now()))), (bytes) =>
        bytes === undefined ? undefined : ([bytes, data] as const)
      )
    )
  const release = (data: Export) => Effect.sync(() => exports.delete(data))
  return (takeSnapshot: () => S) => {
    const add = (): Export => {
      const snapshot = takeSnapshot()
      const data = makeExport(rechunk(encodeSteps(snapshot.state, snapshot.entriesMax)))
      exports.add(data, snapshot, performance.now())
      return data
    }
    return Effect.map(Effect.acquireRelease(attempt(add), release), stream)
  }
}

const makeShow = <State>(replica: ServiceReplica<State>, options: InspectionOptions) => {
  const { throttle } = options
  const exportState = makeExporter(throttle)
  return (request: GetStateRequest): Stream.Stream<StateChunk, HandlerError> =>
    Effect.gen(function* () {
      const isUpToDate = yield* Effect.promise(() => replica.catchUpWithin(STALENESS_MS_MAX))
      const { info, part } = yield* throttle(
        attempt(() => takeSnapshot(replica, options, request, isUpToDate))
      )
      const header = Stream.succeed<StateChunk>({ info })
      if (request.entriesMax === 0) return header
      const pieces = yield* exportState(() => ({ state: part, entriesMax: request.entriesMax }))
      return Stream.concat(
        header,
        Stream.map(pieces, (bytes) => ({ bytes }))
      )
    }).pipe(Stream.unwrap)
}

/** Describes the requested part of the current state. */
const takeSnapshot = <State>(
  replica: ServiceReplica<State>,
  { name, address, group }: InspectionOptions,
  { path }: GetStateRequest,
  isUpToDate: boolean
) => {
  const { rawState: state, index } = replica
  const part = resolvePath(state, path)
  const { nodes, stateBytesMax = 0 } = group()
  const info: MessageInitShape<typeof StateInfoSchema> = {
    name,
    version: replica.version,
    programVersion: replica.program.version,
    shapeDigest: replica.machine.shapeDigest,
    index: BigInt(index),
    // A partitioned replica knows its state to be current only as of its last entry.
    timeMs: isUpToDate ? replica.now : replica.lastEntryMs,
    address,
    addresses: nodes.map((node) => node.address),
    role: getRole(replica, isUpToDate),
    stateBytesMax: BigInt(stateBytesMax),
    found: part !== undefined,
    parts:
      path.length === 0 && isRecord(part)
        ? takeEntries(part, PARTS_MAX).map(([key, value]) => summarizeField(key, value))
        : [],
    ...countEntries(part)
  }
  return { info, part }
}

/** Cuts the bytes into pieces of {@link PIECE_BYTES}, except for the last piece. */
function* rechunk(pieces: Iterable<Uint8Array>): Generator<Uint8Array, void> {
  let buffered: Array<Uint8Array> = []
  let length = 0
  for (const piece of pieces) {
    buffered.push(piece)
    length += piece.length
    if (length < PIECE_BYTES) continue
    let rest = concatAll(buffered)
    for (; rest.length >= PIECE_BYTES; rest = rest.subarray(PIECE_BYTES))
      yield rest.subarray(0, PIECE_BYTES)
    buffered = [rest]
    length = rest.length
  }
  yield concatAll(buffered)
}

const getRole = (replica: ServiceReplica<any>, isUpToDate: boolean): Role => {
  if (!isUpToDate) return Role.PARTITIONED
  return replica.isLeader ? Role.LEADER : Role.FOLLOWER
}

const resolvePath = (state: unknown, path: ReadonlyArray<string>): unknown => {
  let part = state
  for (const key of path) {
    if (part instanceof Table) part = part.get(key)
    else if (typeof part !== "object" || part === null || !Object.hasOwn(part, key))
      return undefined
    else part = Reflect.get(part, key)
  }
  return part
}

/** Returns the size of a collection, or no size for a scalar value. */
const countEntries = (part: unknown): { readonly size?: bigint } => {
  if (part instanceof Table) return { size: BigInt(part.size) }
  if (Array.isArray(part)) return { size: BigInt(part.length) }
  return isRecord(part) ? { size: BigInt(Object.keys(part).length) } : {}
}

const summarizeField = (name: string, part: unknown): MessageInitShape<typeof PartSchema> => {
  const { size } = countEntries(part)
  if (size !== undefined) return { name, size }
  const isSequence = typeof part === "string" || part instanceof Uint8Array
  if (isSequence && part.length > INLINE_VALUE_BYTES_MAX) return { name }
  const value = encodeState(part)
  return { name, ...(value.length <= INLINE_VALUE_BYTES_MAX && { value }) }
}
const INLINE_VALUE_BYTES_MAX = 1_000

const takeEntries = (part: Record<string, unknown>, count: number) =>
  Object.keys(part)
    .slice(0, count)
    .map((key) => [key, part[key]] as const)

const makeFollow = <State>(replica: ServiceReplica<State>) => {
  let subscribers = 0
  async function* follow(
    signal: AbortSignal
  ): AsyncGenerator<MessageInitShape<typeof ExecutedCommandSchema>, void> {
    if (subscribers === SUBSCRIBERS_MAX)
      throw new RejectedError(
        `too many clients are following (limit: ${SUBSCRIBERS_MAX}): retry later`,
        "unavailable"
      )
    subscribers++
    try {
      for await (const change of replica.changes(replica.position, signal))
        yield "reset" in change
          ? { index: BigInt(change.index) }
          : {
              index: BigInt(change.index),
              command: change.command,
              result: encodeState(change.result)
            }
    } finally {
      subscribers--
    }
  }
  return () => makeCancelable(undefined, follow)
}

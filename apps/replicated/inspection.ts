/**
 * Serves the state to `quorate state` and `quorate backup`. States are immutable, so a request
 * takes a consistent snapshot by keeping a reference. All work on a snapshot runs in throttled
 * steps: see inspectionLimits.ts.
 */
import type { MessageInitShape } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import {
  type AboutSchema,
  Inspection,
  type PartSchema,
  type PieceSchema,
  type Question,
  type RanSchema,
  Role
} from "../../gen/replicated/v1/inspection_quorate.ts"
import { bytesEqual, joinPieces } from "../../src/base/bytes.ts"
import { thrownText } from "../../src/base/errorMessage.ts"
import type { GroupConfig } from "../../src/runtime/group/Group.ts"
import { Failed } from "../../src/runtime/protocol/HandlerError.ts"
import type { Protocol } from "../../src/runtime/Service.ts"
import { encodePlain, encodeSteps } from "../../src/state/stateCodec.ts"
import { Table } from "../../src/state/Table.ts"
import { type Export, Exports, makeThrottle } from "./inspectionLimits.ts"
import { type Instance, STALE_MS_MAX } from "./replica.ts"
import { isRecord } from "./state/patches.ts"

/** What an instance tells about its group. */
export interface Surroundings {
  readonly name: string
  readonly version: number
  readonly address: string
  /** The group as it is now. */
  readonly group: () => Pick<GroupConfig, "nodes" | "stateBytesMax">
  /** Its owner may look, and operators. Absent: whoever may connect. */
  readonly ownerKey?: Uint8Array | undefined
}

/** The size of a message, and thus of the output of one step. */
const PIECE_BYTES = 262_144
/** The maximum number of clients that follow the commands; each one encodes every result. */
export const FOLLOWERS_MAX = 16
/** A state with more parts than this is a collection itself. */
const PARTS_MAX = 100

export const inspectionOf = <State>(
  instance: Instance<State>,
  about: Surroundings
): Protocol<Inspection, never> => {
  const { ownerKey } = about
  const answer = <A>(
    { operator, clientKey }: { readonly operator: boolean | undefined; clientKey: Uint8Array },
    items: Stream.Stream<A, Failed>
  ): Stream.Stream<A, Failed> =>
    ownerKey === undefined || operator === true || bytesEqual(clientKey, ownerKey)
      ? items
      : Stream.fail(new Failed({ code: "invalid", detail: NOT_OWNER }))
  const [show, follow] = [makeShow(instance, about), makeFollow(instance)]
  const protocol = Inspection.protocol({
    show: ({ call, message }) => answer(call, show(message)),
    follow: ({ call }) => answer(call, Stream.fromAsyncIterable(follow(), failed))
  })
  return { ...protocol, spec: { ...protocol.spec, isForClients: true } }
}

export const NOT_OWNER = "only the owner of this instance may look, with its key, and operators"
const failed = (error: unknown): Failed =>
  new Failed({ code: "unavailable", detail: thrownText(error) })

const attempt = <A>(run: () => A): Effect.Effect<A, Failed> =>
  Effect.try({ try: run, catch: failed })

type Piece = MessageInitShape<typeof PieceSchema>

const makeShow = <State>(instance: Instance<State>, surroundings: Surroundings) => {
  const throttle = makeThrottle()
  const exports = new Exports()
  const piecesOf = (data: Export): Stream.Stream<Piece, Failed> =>
    Stream.unfold(data, () =>
      Effect.map(throttle(attempt(() => exports.read(data, performance.now()))), (bytes) =>
        bytes === undefined ? undefined : ([{ bytes }, data] as const)
      )
    )
  return (question: Question): Stream.Stream<Piece, Failed> =>
    Effect.gen(function* () {
      const isNewest = yield* Effect.promise(() => instance.isNewestWithin(STALE_MS_MAX))
      const { about, data } = yield* throttle(
        attempt(() => snapshotOf(instance, surroundings, question, isNewest))
      )
      const header = Stream.succeed<Piece>({ about })
      if (question.entriesMax === 0) return header
      yield* Effect.acquireRelease(
        attempt(() => exports.add(data, performance.now())),
        () => Effect.sync(() => exports.delete(data))
      )
      return Stream.concat(header, piecesOf(data))
    }).pipe(Stream.unwrap)
}

/** Describes the requested part of the current state. Its `data` is encoded lazily. */
const snapshotOf = <State>(
  instance: Instance<State>,
  { name, version, address, group }: Surroundings,
  { path, entriesMax }: Question,
  isNewest: boolean
) => {
  const { state, index } = instance
  const part = partAt(state, path)
  const { nodes, stateBytesMax = 0 } = group()
  const about: MessageInitShape<typeof AboutSchema> = {
    name,
    version,
    index: BigInt(index),
    // One that is cut off cannot know what has happened since its last command.
    timeMs: isNewest ? instance.now : instance.lastMs,
    address,
    addresses: nodes.map((node) => node.address),
    role: roleOf(instance, isNewest),
    stateBytesMax: BigInt(stateBytesMax),
    isThere: part !== undefined,
    parts:
      path.length === 0 && isRecord(part)
        ? firstOf(part, PARTS_MAX).map(([key, value]) => partOf(key, value))
        : [],
    ...sizeOf(part)
  }
  return { about, data: messagesOf(encodeSteps(part, entriesMax)) }
}

/** Joins small pieces, and cuts large ones: a single entry may be larger than a message. */
function* messagesOf(pieces: Iterable<Uint8Array>): Generator<Uint8Array, void> {
  let waiting: Array<Uint8Array> = []
  let length = 0
  for (const piece of pieces) {
    waiting.push(piece)
    length += piece.length
    if (length < PIECE_BYTES) continue
    const joined = joinPieces(waiting)
    for (let at = 0; at < length; at += PIECE_BYTES) yield joined.subarray(at, at + PIECE_BYTES)
    waiting = []
    length = 0
  }
  yield joinPieces(waiting)
}

const roleOf = (instance: Instance<any>, isNewest: boolean): Role => {
  if (!isNewest) return Role.CUT_OFF
  if (instance.isEverywhere) return Role.RUNS_ALL
  return instance.runsCommands ? Role.LEADS : Role.FOLLOWS
}

const partAt = (state: unknown, path: ReadonlyArray<string>): unknown => {
  let part = state
  for (const key of path) {
    if (part instanceof Table) part = part.get(key)
    else if (typeof part !== "object" || part === null || !Object.hasOwn(part, key))
      return undefined
    else part = Reflect.get(part, key)
  }
  return part
}

/** Absent for a single value. */
const sizeOf = (part: unknown): { readonly size?: bigint } => {
  if (part instanceof Table) return { size: BigInt(part.size) }
  if (Array.isArray(part)) return { size: BigInt(part.length) }
  return isRecord(part) ? { size: BigInt(Object.keys(part).length) } : {}
}

const partOf = (name: string, part: unknown): MessageInitShape<typeof PartSchema> => {
  const { size } = sizeOf(part)
  if (size !== undefined) return { name, size }
  const isSequence = typeof part === "string" || part instanceof Uint8Array
  if (isSequence && part.length > SHORT_BYTES) return { name }
  const value = encodePlain(part)
  return { name, ...(value.length <= SHORT_BYTES && { value }) }
}
const SHORT_BYTES = 1_000

const firstOf = (part: Record<string, unknown>, count: number) =>
  Object.keys(part)
    .slice(0, count)
    .map((key) => [key, part[key]] as const)

const makeFollow = <State>(instance: Instance<State>) => {
  let followers = 0
  return async function* (): AsyncGenerator<MessageInitShape<typeof RanSchema>, void> {
    if (followers === FOLLOWERS_MAX)
      throw new Error(`too many clients are following (limit: ${FOLLOWERS_MAX}): retry later`)
    followers++
    try {
      for await (const change of instance.changes(instance.position))
        yield "reset" in change
          ? { index: BigInt(change.index) }
          : {
              index: BigInt(change.index),
              command: change.command,
              answer: encodePlain(change.answer)
            }
    } finally {
      // A canceled request gets here only after the next command, and holds memory until then.
      followers--
    }
  }
}

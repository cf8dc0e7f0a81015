/** The batches of a crash-tolerant protocol, whose leader turns pending calls into commands. */
import type { Operation } from "../../gen/quorate/v1/application_pb.ts"
import { type Batch, BatchSchema, InlineBatchSchema } from "../../gen/quorate/v1/batch_pb.ts"
import { toCaller } from "../protocol/caller.ts"
import { getCodec } from "../protocol/codec.ts"
import type { CallId } from "../server/engine/types/directive.ts"
import { decodeLane, isStopSignSession } from "../wire/messages/laneKey.ts"
import { takePrefix } from "./batchPrefix.ts"

/** Returns an upper bound on the bytes that the operation occupies in a batch. */
const getBatchedSize = ({ content }: Pick<Operation, "content">): number => content.length + 128

/**
 * Returns true if the operation fits in a batch of at most `bytes` bytes. Reject an operation that
 * does not fit, because it would block all later operations.
 */
export const fitsBatch = (operation: Pick<Operation, "content">, bytes: number): boolean =>
  getBatchedSize(operation) <= bytes

/**
 * Encodes the longest prefix of the pending calls that fits in a batch. The first call is always
 * included, so check its size with {@link fitsBatch}.
 *
 * @param calls the pending calls, typically from `Replication.planBatch`
 * @param room the maximum size of the batch in bytes, and the maximum number of operations
 * @param timeMs the timestamp of the commands, in milliseconds since the Unix epoch
 * @param reject returns a reason if the replicas should reject an operation instead of executing it
 * @returns `{ batch, taken }`, where `batch` is an encoded `quorate.v1.Batch` and `taken` are its
 * calls. Do not modify `batch`, because messages that contain it may share its memory.
 */
export const takeBatch = <
  Call extends {
    readonly call: CallId & {
      readonly clientKey: Uint8Array
      readonly isOperator: boolean | undefined
    }
    readonly message: Pick<Operation, "content">
  }
>(
  calls: Iterable<Call>,
  room: { readonly bytes: number; readonly countMax: number },
  timeMs: number,
  reject?: (operation: Pick<Operation, "content">) => string | undefined
) => {
  const taken = takePrefix(
    calls,
    room,
    ({ message }) => getBatchedSize(message) + (reject?.(message)?.length ?? 0)
  )
  const entries = taken.map(({ call, message }) => {
    const rejection = reject?.(message)
    const isKept = rejection === undefined || isStopSignSession(decodeLane(call.session))
    // Build a new command, so that a client cannot supply its own timestamp or identity.
    const command = isKept ? { content: message.content, timeMs, ...toCaller(call) } : { rejection }
    return { call, command }
  })
  const batch = getCodec(InlineBatchSchema).encode({ entries })
  return { batch, taken }
}

/**
 * Decodes a batch from {@link takeBatch} into the commands that the `apply` directive accepts.
 *
 * @throws Error if the bytes are not a valid `quorate.v1.Batch`
 */
export const decodeBatch = (
  batch: Uint8Array
): ReadonlyArray<{ readonly call?: CallId | undefined; readonly command: Uint8Array }> =>
  (getCodec(BatchSchema).decode(batch) as Batch).entries

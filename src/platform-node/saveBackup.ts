/** Backs up any replicated service. protocol/stateMachine/backup.ts is the replicas' side. */
import { randomUUID } from "node:crypto"
import { crc32 } from "node:zlib"
import * as Clock from "effect/Clock"
import * as Data from "effect/Data"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { Backup } from "../../gen/quorate/v1/backup_pb.ts"
import type { CallError } from "../client/effect/CallError.ts"
import { Group } from "../group/Group.ts"
import { type Consensus, client, MATCHING, readStale } from "../protocol/stateMachine/client.ts"
import { encodeCall, type MethodError, toMethodError } from "../protocol/stateMachine/encoding.ts"
import { AtomicFileWriter, encodeHeader } from "./Backup.ts"
import { formatSystemError, getSystemErrorHint } from "./files/systemError.ts"

class BackupError extends Data.TaggedError("BackupError")<{ readonly message: string }> {}

/** Covers a change of leader. */
const TIMEOUT_MS = 30_000

/**
 * Streams the state of a replicated service to a file, which `quorate recover --backup` restores.
 * The file contains every write that was acknowledged before the call, and a correct replica
 * vouches for each of its chunks. It is readable only by its owner, and replaces an existing file
 * only once it is complete and durable. The client must be an operator.
 *
 * The Effect fails with `ConnectError` if it is not, with `CallError` if the group has no quorum,
 * and with `BackupError` if the file cannot be written or the download ends early.
 *
 * @param file the destination path, or `"-"` for standard output
 * @param consensus the protocol that the replicas run, such as `Paxos`
 * @param options the `timeout` of each step, such as fetching one chunk; 30 seconds by default
 * @returns the last `index` of the log that the backup includes, and the state's size in `bytes`.
 * `isFile` is false if the destination is standard output, a pipe or a device.
 */
export const saveBackup = <Self>(
  file: string,
  consensus: Consensus<Self>,
  options: { readonly timeout?: Duration.Input } = {}
): Effect.Effect<
  { index: number; bytes: number; isFile: boolean },
  CallError | MethodError | (Error & { readonly _tag: "BackupError" }),
  Self | Group
> =>
  Effect.gen(function* () {
    const { timeout = TIMEOUT_MS } = options
    const tryFile = <A>(run: () => A) =>
      Effect.try({
        try: run,
        catch: (error) =>
          new BackupError({
            message: `${file}: ${formatSystemError(error)}; ${getSystemErrorHint(error)}`
          })
      })
    const writer = yield* Effect.acquireRelease(
      tryFile(() => new AtomicFileWriter(file)),
      (opened) => Effect.sync(() => opened.abort())
    )
    const id = randomUUID()
    const timeMs = yield* Clock.currentTimeMillis
    yield* prepare(consensus, id, timeout)
    const { mark, fetch } = client(Backup, consensus, { stale: true, timeout })
    const { lane, index } = yield* mark({ id })
    const { name, faults, stateBytesMax } = yield* Group
    const service = consensus.descriptor.typeName
    const header = { id, timeMs, service, lane, index, group: { name, faults, stateBytesMax } }
    yield* tryFile(() => writer.write(encodeHeader(header)))
    let [bytes, expected] = [0, 0]
    for (let number = 1; ; number++) {
      const { content, checksum } = yield* Effect.mapError(fetch({ id, number }), toDownloadError)
      expected = crc32(content, expected)
      if (checksum !== expected) return yield* new BackupError({ message: STATES_DIFFER })
      if (content.length === 0) break
      yield* tryFile(() => writer.write(content))
      bytes += content.length
    }
    yield* tryFile(() => writer.appendChecksum())
    return { index, bytes, isFile: yield* tryFile(() => writer.commit()) }
  }).pipe(Effect.scoped)

/** Waits for a whole quorum, so that enough correct replicas will capture their state. */
const prepare = Effect.fnUntraced(function* <Self>(
  consensus: Consensus<Self>,
  id: string,
  timeout: Duration.Input
) {
  const { read } = yield* consensus
  if (read === undefined) {
    const message = `${consensus.descriptor.typeName} has no "Read" method, which a backup needs`
    return yield* new BackupError({ message })
  }
  const request = encodeCall(Backup.method.prepare, { id })
  const outcome = yield* readStale(read, request, { timeout }, MATCHING)
  if (outcome.code !== 0) return yield* Effect.fail(toMethodError(outcome))
})

const STATES_DIFFER = "the replicas' states differ; check that all nodes run the same version"

const toDownloadError = ({ message }: Error): BackupError =>
  new BackupError({
    message:
      "the replicas no longer serve this backup, as after a restart, a membership change or the " +
      `start of another backup; try again (${message})`
  })

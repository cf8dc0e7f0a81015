/**
 * Online backups of a group that runs `quorate/pbft`. This entry point requires Node.js.
 *
 * The client orders a backup request, after which every replica takes a checkpoint. A quorum must
 * agree on the snapshot's digest, so a Byzantine replica cannot alter the download.
 *
 * @packageDocumentation
 */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { Quorum, type QuorumSystem } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { saveBackup } from "quorate/platform-node"
import { Pbft, type Snapshot } from "../../../gen/pbft/v1/pbft_quorate.ts"

/**
 * Both `submit` and `getSnapshot` wait for a full quorum, rather than for f + 1 replies. The two
 * quorums share a correct replica, which has executed the backup request and taken a checkpoint.
 * The snapshot on which the second quorum agrees is therefore at least as recent as that request.
 */
const quorum = (system: QuorumSystem) => system.quorum
const EXECUTED = Quorum.matching(({ content }: Result) => content, { quorum })
const OFFERED = Quorum.matching(({ slot, digest }: Snapshot) => [slot, digest], { quorum })

/**
 * Retries a failed download, starting over with the replicas' latest snapshot. A busy replica
 * replaces its snapshot and then fails `download` for the old one, so this policy deliberately
 * retries errors from the handler too. That is safe because both calls are read-only.
 */
const RETRY_POLICY = {
  times: 100,
  schedule: Schedule.spaced("100 millis"),
  // `invalid_argument` means that this client may not download the state, so do not retry.
  while: (error: { readonly _tag: string }) =>
    error._tag !== "BackupWriteError" && !("code" in error && error.code === "invalid_argument")
}

/**
 * Streams a consistent snapshot from a running PBFT group to a file, which `quorate recover
 * --backup` can restore. The snapshot includes every operation that completed before the backup
 * began. A quorum must agree on its digest, so a Byzantine node cannot alter it. The file is
 * readable only by its owner, and replaces an existing file only once it is complete and durable.
 *
 * The Effect requires the `Group` and `Pbft` services. It fails with `CallError` if no quorum
 * responds or the client is not authorized, with `BackupWriteError` if the file cannot be written,
 * and with the last error if the download still fails after 100 retries.
 *
 * @param file the destination path, or `"-"` for standard output
 * @returns the snapshot's last slot (`index`) and its size in `bytes`. `isFile` is false if the
 * destination is standard output, a pipe or a device.
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { Pbft } from "quorate/pbft"
 * import { pbftBackup } from "quorate/pbft/backup"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 *
 * pbftBackup("ledger.backup").pipe(
 *   Effect.provide(Pbft.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json", { key: "operator.pem" })),
 *   runMain
 * )
 * ```
 */
export const pbftBackup = Effect.fnUntraced(function* (file: string) {
  const pbft = yield* Pbft
  const save = (offered: Snapshot) => {
    const { slot: index, digest, length } = offered
    const snapshot = { service: Pbft.descriptor.typeName, lane: "slots", index, digest, length }
    return saveBackup(file, snapshot, (node) =>
      Stream.map(pbft.download(node, offered), ({ content }) => content)
    )
  }
  yield* pbft.submit({ isBackup: true }, { policy: EXECUTED })
  return yield* pbft
    .getSnapshot({}, { policy: OFFERED })
    .pipe(Effect.flatMap(save), Effect.retry(RETRY_POLICY))
})

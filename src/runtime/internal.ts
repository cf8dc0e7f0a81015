/**
 * The `#internal/runtime` entry point, which exports what the protocols in apps/ need beyond the
 * public `quorate` API.
 *
 * `Batches` and `Replication` are also public, in `quorate/consensus`. That entry point imports the
 * protocols, however, so a protocol that imported from it would create an import cycle.
 */

export { bytesEqual, encodeAscii } from "../base/bytes.ts"
export { formatCount } from "../base/formatCount.ts"
export { RankSet } from "../base/rankSet.ts"
export { sha256Parts } from "../base/sha256.ts"
export { VERSION } from "../base/version.ts"
export * as Batches from "../consensus/Batches.ts"
export { decodeBatch, fitsBatch, takeBatch } from "../consensus/Commands.ts"
export { checkDivergence, formatDivergence } from "../consensus/divergence.ts"
export { shouldPropose } from "../consensus/pipelining.ts"
export * as Replication from "../consensus/Replication.ts"
export { checkPeerSupport, listFieldIds } from "../protocol/knownFields.ts"
export { findDisjointQuorums, makeIntersectionBudget } from "../quorum/intersection.ts"
export { satisfiesRule, toBlockingRule } from "../quorum/quorumRule.ts"
export { SnapshotAssembler, toDownloadParts } from "../state/blobStream.ts"
export { getMethodId } from "../wire/messages/message.ts"
export { formatFatalError } from "./telemetry/environment.ts"

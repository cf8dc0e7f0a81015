/**
 * The `quorate/internal` entry point: everything that `quorate-replicated` needs beyond the public
 * API. It is unstable, and it is not published, because that package bundles what it uses.
 */

// Pure utilities and state encodings

export { assert } from "../src/base/assert.ts"
export {
  bytesEqual,
  concatAll,
  concatBytes,
  NO_BYTES,
  sumLengths,
  toHex
} from "../src/base/bytes.ts"
export { crc32 } from "../src/base/crc32.ts"
export { formatIsoDate } from "../src/base/dates.ts"
export { CODES, HTTP_STATUS } from "../src/base/errorCode.ts"
export { formatThrown, getErrorMessage } from "../src/base/errorMessage.ts"
export { formatCount } from "../src/base/formatCount.ts"
export { prepareForKey } from "../src/base/integerKeys.ts"
export { LIMITS, type Limits } from "../src/base/limits.ts"
export type { Connection, ConnectionEvents, Crypto, Disk, Packet } from "../src/base/ports.ts"
export { Prng } from "../src/base/prng.ts"
export { isDate, isError, isPlainObject, isThenable } from "../src/base/realm.ts"
export { sha256 } from "../src/base/sha256.ts"
export { VERSION } from "../src/base/version.ts"
export { copyFields, INSPECT } from "../src/state/printable.ts"
export {
  decodeState,
  decodeUnpacked,
  EncodedValue,
  encodeEntry,
  encodePieces,
  encodeSorted,
  encodeState,
  encodeSteps,
  NotSerializableError,
  packPages,
  type StateToken,
  TokenDecoder
} from "../src/state/stateCodec.ts"
export { exceedsStateLimit, formatStateFull } from "../src/state/stateLimit.ts"
export type { Cursor } from "../src/state/Table.ts"

// The server, the runtime and telemetry

export { toCallError } from "../src/client/effect/CallError.ts"
export { isDataLossError } from "../src/group/errors.ts"
export { toGroupConfig } from "../src/group/groupPlan.ts"
export { isLocalGroup, isLoopback } from "../src/group/linkPolicy.ts"
export { getCodec } from "../src/protocol/codec.ts"
export { getMethods, type MethodInfo } from "../src/protocol/methodOptions.ts"
export { getFaultsMax } from "../src/quorum/FaultModel.ts"
export * as Policy from "../src/quorum/Policy.ts"
export { getCallPort } from "../src/runtime/client/callFunctions.ts"
export { EpochStore } from "../src/runtime/host/epochStore.ts"
export { CurrentMetrics } from "../src/runtime/telemetry/metricsRegistry.ts"
export { formatLogCause, makeLogPrinter } from "../src/runtime/telemetry/operatorLog.ts"
export { randomBytes } from "../src/runtime/transport/clocks.ts"
export { type HostServices, makeUnaryError } from "../src/runtime/transport/Transport.ts"
export { NODE_TASKS } from "../src/runtime/transport/turn.ts"
export { ReplyCache } from "../src/server/engine/replication/replyCache.ts"
export { buildRestoreWal } from "../src/server/membership/recovery.ts"
export type { CoreOptions } from "../src/server/node.ts"
export { parseSegmentName } from "../src/server/wal/format.ts"
export { encodeMetadataFile } from "../src/server/wal/metadataFile.ts"
export {
  Histogram,
  type Metric,
  makeCounter,
  mergeMetrics,
  toSamples
} from "../src/telemetry/metrics.ts"
export { formatPrometheus, listSeries } from "../src/telemetry/prometheusText.ts"
export { Metrics } from "../src/telemetry/registry.ts"

// Files and connections on Node.js

export * as Backup from "../src/platform-node/Backup.ts"
export { openDirectory } from "../src/platform-node/files/fileDisk.ts"
export {
  formatSystemError,
  getSystemErrorCode,
  getSystemErrorHint
} from "../src/platform-node/files/systemError.ts"
export { type DialTlsFiles, readTls } from "../src/platform-node/files/tlsFiles.ts"
export {
  type LiveTls,
  makeTlsReporter,
  openTls,
  TLS_RELOAD_MS
} from "../src/platform-node/files/watchTls.ts"
export { HostPorts, type LockedDisk, nodeHostPorts } from "../src/platform-node/hostPorts.ts"
export { makeConnectTransport } from "../src/platform-node/http2/connectTransport.ts"
export {
  makeRpcTransport,
  mayRequireTls,
  openRpcConnection
} from "../src/platform-node/http2/controlTransport.ts"
export { formatNetworkError, splitHostPort } from "../src/platform-node/http2/http2Sessions.ts"
export {
  type DialTls,
  isCredentialFailure,
  type PreSharedKey
} from "../src/platform-node/http2/tls.ts"

// The cluster lifecycle

export {
  Cluster,
  type NodeStatus,
  NodeStatusSchema
} from "../gen/quorate/v1/cluster_pb.ts"
export { REPORT_AFTER_MS } from "../src/platform-node/cluster/admission.ts"
export { type ClusterMember, startMember } from "../src/platform-node/cluster/ClusterMember.ts"
export {
  makeClusterId,
  makeSeed,
  saveIdentity
} from "../src/platform-node/cluster/identity.ts"
export { removeMembers } from "../src/platform-node/cluster/operator.ts"
export {
  type CallNode,
  getTimeoutMs,
  STATUS_METHOD
} from "../src/platform-node/cluster/service.ts"
export {
  type ClusterPorts,
  type ClusterSettings,
  makeTemplate,
  nodeClusterPorts,
  parseNodes
} from "../src/platform-node/cluster/settings.ts"
export {
  findRole,
  makeSecretTls,
  parseClientKey,
  readSecretFromEnv
} from "../src/platform-node/cluster/sharedSecret.ts"

// Multi-Paxos

export { makePaxosParts } from "./paxos/protocol.ts"
export { getLeader, type When } from "./paxos/state.ts"

// Command-line programs

export { makeClusterCommands } from "../cli/cluster.ts"
export { type Output, toHandler } from "../cli/command.ts"
export {
  AUTHENTICATION_HELP,
  printKey,
  resolveDialTls,
  TLS_FLAGS,
  type TlsFlags
} from "../cli/credentials.ts"
export {
  createDataDirectory,
  parsePlan,
  RECOVERY_NAME_BYTES,
  writeRestoredEpoch
} from "../cli/epochDirectory.ts"
export { recoverMember } from "../cli/recoverMember.ts"
export { ADDRESS_FLAG, SURVIVOR_HELP } from "../cli/recoverSurvivor.ts"
export { makeDebugCommand } from "../cli/shared/debug.ts"
export { CommandError, UsageError } from "../cli/shared/errors.ts"
export {
  booleanFlag,
  integerFlag,
  optional,
  stringArgument,
  stringFlag,
  tlsFlag
} from "../cli/shared/flags.ts"
export { withHelp } from "../cli/shared/help.ts"
export { formatValue } from "../cli/shared/quoting.ts"
export { EXIT_CODES_HELP, runCli } from "../cli/shared/run.ts"

// The simulator

export { HEADER } from "../src/platform-node/http2/callHeaders.ts"
export { formatFaults, type InjectedFault } from "../src/testing/report/formatFaults.ts"
export { formatReproduction } from "../src/testing/report/reproduction.ts"
export { SimCrypto } from "../src/testing/simulator/network/simCrypto.ts"
export { SimKeys } from "../src/testing/simulator/network/simKeys.ts"
export { drawSkipped, skipAhead } from "../src/testing/simulator/run/highIndexes.ts"
export { EventHash } from "../src/testing/simulator/time/eventHash.ts"
export { VirtualTime } from "../src/testing/simulator/time/virtualTime.ts"

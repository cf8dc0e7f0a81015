/** The internals of Quorate with which this package runs a replica or a remote client. */
export { makePaxosParts } from "../../../../apps/paxos/protocol.ts"
export { getLeader } from "../../../../apps/paxos/state.ts"
export { toCallError } from "../../../../src/client/effect/CallError.ts"
export { isLocalGroup, isLoopback } from "../../../../src/group/linkPolicy.ts"
export { REPORT_AFTER_MS } from "../../../../src/platform-node/cluster/admission.ts"
export {
  type ClusterMember,
  startMember
} from "../../../../src/platform-node/cluster/ClusterMember.ts"
export { STATUS_METHOD } from "../../../../src/platform-node/cluster/service.ts"
export {
  type ClusterPorts,
  makeTemplate,
  nodeClusterPorts,
  parseNodes
} from "../../../../src/platform-node/cluster/settings.ts"
export {
  makeSecretTls,
  parseClientKey,
  readSecretFromEnv
} from "../../../../src/platform-node/cluster/sharedSecret.ts"
export { type DialTlsFiles, readTls } from "../../../../src/platform-node/files/tlsFiles.ts"
export { openTls, TLS_RELOAD_MS } from "../../../../src/platform-node/files/watchTls.ts"
export {
  mayRequireTls,
  openRpcConnection
} from "../../../../src/platform-node/http2/controlTransport.ts"
export { splitHostPort } from "../../../../src/platform-node/http2/http2Sessions.ts"
export { type DialTls, isCredentialFailure } from "../../../../src/platform-node/http2/tls.ts"
export { parseLimits } from "../../../../src/platform-node/replicaLimits.ts"
export { getCodec } from "../../../../src/protocol/codec.ts"
export { getMethods } from "../../../../src/protocol/methodOptions.ts"
export { getCallPort } from "../../../../src/runtime/client/callFunctions.ts"
export { formatLogCause, makeLogPrinter } from "../../../../src/runtime/telemetry/operatorLog.ts"
export { Histogram, makeCounter, toSamples } from "../../../../src/telemetry/metrics.ts"
export { formatPrometheus, listSeries } from "../../../../src/telemetry/prometheusText.ts"

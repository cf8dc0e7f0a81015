/** The internals of Quorate that only this package's CLI uses. */
export { makeClusterCommands } from "../../../../cli/cluster.ts"
export {
  AUTHENTICATION_HELP,
  printKey,
  resolveDialTls,
  TLS_FLAGS,
  type TlsFlags
} from "../../../../cli/credentials.ts"
export {
  createDataDirectory,
  parsePlan,
  writeRestoredEpoch
} from "../../../../cli/epochDirectory.ts"
export { recoverMember } from "../../../../cli/recoverMember.ts"
export { ADDRESS_FLAG, SURVIVOR_HELP } from "../../../../cli/recoverSurvivor.ts"
export { toHandler } from "../../../../cli/shared/command.ts"
export { makeDebugCommand } from "../../../../cli/shared/debug.ts"
export { CommandError, UsageError } from "../../../../cli/shared/errors.ts"
export {
  booleanFlag,
  integerFlag,
  optional,
  stringArgument,
  stringFlag
} from "../../../../cli/shared/flags.ts"
export { withHelp } from "../../../../cli/shared/help.ts"
export { formatValue } from "../../../../cli/shared/quoting.ts"
export { EXIT_CODES_HELP, runCli } from "../../../../cli/shared/run.ts"
export { formatIsoDate } from "../../../../src/base/dates.ts"
export { toGroupConfig } from "../../../../src/group/groupPlan.ts"
export * as Backup from "../../../../src/platform-node/Backup.ts"
export {
  makeClusterId,
  makeSeed,
  saveIdentity
} from "../../../../src/platform-node/cluster/identity.ts"
export { openDirectory } from "../../../../src/platform-node/files/fileDisk.ts"
export {
  formatSystemError,
  getSystemErrorHint
} from "../../../../src/platform-node/files/systemError.ts"
export { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
export { formatNetworkError } from "../../../../src/platform-node/http2/http2Sessions.ts"
export { ReplyCache } from "../../../../src/server/engine/replication/replyCache.ts"
export { EncodedValue, type StateToken, TokenDecoder } from "../../../../src/state/stateCodec.ts"

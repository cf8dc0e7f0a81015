/** `#internal/platform-node`: helpers for this repository's commands, benchmarks and tests. */
export * as Backup from "./Backup.ts"
export { findMemberKey, writeDataDir } from "./dataDirectory.ts"
export { hasInvalidUtf8, readJson } from "./files/readText.ts"
export { formatSystemError, getSystemErrorHint } from "./files/systemError.ts"
export { makeConnectTransport } from "./http2/connectTransport.ts"

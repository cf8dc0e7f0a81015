/** The pure internals of Quorate that this package uses: utilities and the state encoding. */
export { bytesEqual, concatAll, toHex } from "../../../../src/base/bytes.ts"
export { crc32 } from "../../../../src/base/crc32.ts"
export { CODES, HTTP_STATUS } from "../../../../src/base/errorCode.ts"
export { formatThrown, getErrorMessage } from "../../../../src/base/errorMessage.ts"
export { prepareForKey } from "../../../../src/base/integerKeys.ts"
export { LIMITS } from "../../../../src/base/limits.ts"
export { isDate, isError, isPlainObject, isThenable } from "../../../../src/base/realm.ts"
export { copyFields, INSPECT } from "../../../../src/state/printable.ts"
export {
  decodeState,
  decodeUnpacked,
  encodeEntry,
  encodePieces,
  encodeSorted,
  encodeState,
  encodeSteps,
  NotSerializableError,
  packPages
} from "../../../../src/state/stateCodec.ts"
export { exceedsStateLimit, formatStateFull } from "../../../../src/state/stateLimit.ts"
export type { Cursor } from "../../../../src/state/Table.ts"

/**
 * Checksummed metadata files, such as the list of epochs and a replica's identity.
 *
 * A flipped bit in plain JSON often leaves valid JSON with a different member id or epoch number.
 * Every metadata file is therefore a JSON object whose first field is a CRC-32 of the bytes that
 * follow that field: `{"crc32":"1a2b3c4d","format":1,"id":2,…}`. Every format version keeps this
 * checksum, so that a corrupt version is not mistaken for a newer one.
 *
 * Invariant: a reader receives either the durable value that was written, or an error. Files are
 * replaced atomically, so a checksum mismatch always means corruption, and never a torn write.
 */
import { bytesEqual, concatBytes } from "../../base/bytes.ts"
import { crc32 } from "../../base/crc32.ts"
import type { Disk } from "../../base/ports.ts"
import { decodeUtf8, encoder } from "../../base/utf8.ts"
import { describeReadError, type StorageProblem } from "./scan.ts"

/** The format version of every metadata file. A file with any other version is rejected. */
export const METADATA_VERSION = 1

const encodeChecksumPrefix = (body: Uint8Array): Uint8Array => {
  const checksum = crc32(body, 0, body.length).toString(16).padStart(8, "0")
  return encoder.encode(`{"crc32":"${checksum}",`)
}
const PREFIX_BYTES = '{"crc32":"00000000",'.length

/** Returns the contents of a metadata file for `value`. */
export const encodeMetadataFile = (value: object): Uint8Array => {
  const body = encoder.encode(JSON.stringify({ format: METADATA_VERSION, ...value }).slice(1))
  return concatBytes(encodeChecksumPrefix(body), body)
}

/**
 * Syncs, reads and verifies a metadata file. If the file is missing, `value` is `undefined`.
 * @param isValid checks the file's contents against its schema
 */
export const readMetadataFile = <A extends object>(
  disk: Disk,
  name: string,
  isValid: (value: unknown) => value is A
): { readonly value: A | undefined } | StorageProblem => {
  const location = `${disk.path}/${name}`
  let bytes: Uint8Array
  try {
    if (!disk.list().includes(name)) return { value: undefined }
    disk.sync(name)
    bytes = disk.read(name)
  } catch (thrown) {
    return describeReadError(location, thrown)
  }
  const body = bytes.subarray(PREFIX_BYTES)
  if (
    body.length === 0 ||
    !bytesEqual(bytes.subarray(0, PREFIX_BYTES), encodeChecksumPrefix(body))
  ) {
    const hint = "keep the data directory and replace this node with a new member"
    return { location, reason: "metadata file is corrupt: checksum mismatch", hint, dataLoss: true }
  }
  const { format, ...value } = JSON.parse(`{${decodeUtf8(body, 0, body.length)}`)
  if (format === METADATA_VERSION && isValid(value)) return { value }
  // The checksum is correct, so these are the bytes that some version of Quorate wrote.
  const reason =
    format === METADATA_VERSION
      ? "unknown metadata layout: another version of Quorate wrote this file"
      : `unsupported metadata format version ${format} (expected ${METADATA_VERSION})`
  return { location, reason, hint: "use the Quorate version that wrote this file" }
}

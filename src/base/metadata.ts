/** Encodes and decodes call metadata as a `quorate.v1.Metadata` message. */

import { Reader, Writer } from "./binary.ts"
import { NO_BYTES } from "./bytes.ts"
import { prepareForKey } from "./integerKeys.ts"

/**
 * The maximum encoded size of a call's or reply's metadata. Sending more fails with
 * `invalid_argument`, and a node that receives more closes the link.
 */
export const METADATA_BYTES_MAX = 4_096

/**
 * String key-value pairs that accompany a call or a reply, like gRPC metadata. The encoded size of
 * all keys and values is limited to 4 KiB.
 */
export type Metadata = { readonly [name: string]: string }

export const NO_METADATA: Metadata = Object.freeze(Object.create(null))

/** Encodes metadata. The caller must check the result's length against `METADATA_BYTES_MAX`. */
export const encodeMetadata = (metadata: Metadata): Uint8Array => {
  const entries = Object.entries(metadata)
  if (entries.length === 0) return NO_BYTES
  const writer = new Writer(256)
  for (const [name, text] of entries) {
    const entry = new Writer(64)
    entry.reserve(3 * (name.length + text.length) + 16)
    entry.byte(NAME)
    entry.text(name)
    entry.byte(TEXT)
    entry.text(text)
    const bytes = entry.take()
    writer.reserve(bytes.length + 8)
    writer.byte(ENTRY)
    writer.block(bytes)
  }
  return writer.take()
}

/** Decodes untrusted metadata. Missing or malformed bytes yield no entries. */
export const readMetadata = (bytes: Uint8Array | undefined): Metadata =>
  bytes === undefined ? NO_METADATA : (decode(bytes) ?? NO_METADATA)

const decode = (bytes: Uint8Array): Metadata | undefined => {
  // A null prototype makes every key safe to assign, including `__proto__`.
  const metadata: { [name: string]: string } = Object.create(null)
  const reader = new Reader()
  reader.set(bytes, 0, bytes.length)
  while (reader.hasMore) {
    const tag = reader.tag()
    if (tag !== ENTRY) {
      reader.skip(tag & 7)
      continue
    }
    const entry = new Reader()
    const body = reader.view(reader.blockLength(METADATA_BYTES_MAX))
    entry.set(body, 0, body.length)
    let [name, text] = ["", ""]
    while (entry.hasMore) {
      const field = entry.tag()
      if (field === NAME) name = entry.text(METADATA_BYTES_MAX)
      else if (field === TEXT) text = entry.text(METADATA_BYTES_MAX)
      else entry.skip(field & 7)
    }
    if (!entry.ok) return undefined
    prepareForKey(metadata, name)
    metadata[name] = text
  }
  return reader.ok ? metadata : undefined
}

/** Protobuf tags: the field number times 8, plus wire type 2 (length-delimited). */
const ENTRY = 0x0a
const NAME = 0x0a
const TEXT = 0x12

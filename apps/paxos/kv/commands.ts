/** Builds and validates the key-value store's commands. */
import type { MessageInitShape } from "@bufbuild/protobuf"
import type {
  Command,
  CommandSchema,
  Compare,
  Operation,
  OperationSchema,
  Range,
  Role
} from "../../../gen/paxos/v1/store_pb.ts"

/**
 * An atomic transaction, which runs `operations` if every comparison in `compare` holds, and
 * `otherwise` if not. To write several keys, concatenate the `operations` of several commands.
 */
export type CommandInit = MessageInitShape<typeof CommandSchema>
/** One operation of a {@link CommandInit | command}, such as a write to one key. */
export type OperationInit = NonNullable<MessageInitShape<typeof OperationSchema>["operation"]>

/** A key or value. Strings are encoded as UTF-8. */
export type Data = string | Uint8Array

const encoder = new TextEncoder()
/** Such strings fit on V8's heap, whereas `TextEncoder` allocates a buffer for every result. */
const SHORT_ASCII = /^[ -~]{0,64}$/
/**
 * Encodes a string as UTF-8. Bytes are returned unchanged.
 * @throws TypeError if a string contains a lone surrogate, which UTF-8 cannot encode
 */
export const toBytes = (data: Data): Uint8Array => {
  if (typeof data !== "string") return data
  if (SHORT_ASCII.test(data)) {
    const bytes = new Uint8Array(data.length)
    for (let i = 0; i < bytes.length; i++) bytes[i] = data.charCodeAt(i)
    return bytes
  }
  if (data.isWellFormed()) return encoder.encode(data)
  throw new TypeError(
    `invalid string ${JSON.stringify(data)}: it contains a lone surrogate; pass bytes instead`
  )
}

export const makeCommand = (...operations: ReadonlyArray<OperationInit>) => ({
  operations: operations.map((operation) => ({ operation }))
})

/** Returns a command that writes a key. Strings are encoded as UTF-8. */
export const put = (key: Data, value: Data) =>
  makeCommand({ case: "put", value: { key: toBytes(key), value: toBytes(value) } })

/** Returns a command that writes a key, which expires after `ttlSeconds` unless it is rewritten. */
export const putWithTtl = (key: Data, value: Data, ttlSeconds: number) =>
  makeCommand({
    case: "putWithTtl",
    value: { key: toBytes(key), value: toBytes(value), ttlSeconds }
  })

export const renew = (key: Data) => makeCommand({ case: "renew", value: toBytes(key) })

/** Returns a command that reads a key. Its response has one item, or none if the key is absent. */
export const get = (key: Data) => makeCommand({ case: "get", value: toBytes(key) })

/** Returns a command that deletes a key, if the key exists. */
export const del = (key: Data) => makeCommand({ case: "delete", value: toBytes(key) })

/** Returns a command that writes `value` if the key has the value `expected`. */
export const compareAndSet = (key: Data, expected: Data, value: Data) => ({
  compare: [{ key: toBytes(key), test: { case: "value", value: toBytes(expected) } as const }],
  ...put(key, value)
})

/** The maximum size of a command's keys and values, which leaves room for message overhead. */
export const COMMAND_BYTES_MAX = 524_288
/** The maximum number of comparisons and operations in a command, combined. */
const COMMAND_PARTS_MAX = 128
/** The maximum size of a role's prefix. */
export const PREFIX_BYTES_MAX = 128
const CLIENT_KEY_BYTES = 32

/** Returns the first validation error, if any. If `reads` is true, writes are errors too. */
export const validateCommand = (command: Command, reads = false): string | undefined => {
  const { compare, operations, otherwise } = command
  if (operations.length + otherwise.length === 0)
    return "empty command: expected at least one operation"
  const parts = compare.length + operations.length + otherwise.length
  if (parts > COMMAND_PARTS_MAX)
    return `too many comparisons and operations: ${parts} (limit: ${COMMAND_PARTS_MAX})`
  let bytes = 0
  for (const comparison of compare) {
    const error = validateComparison(comparison)
    if (error !== undefined) return error
    const { key, test } = comparison
    bytes += key.length + (test.case === "value" ? test.value.length : 0)
  }
  for (const branch of [operations, otherwise]) {
    for (const { operation } of branch) {
      const error = validateOperation(operation, reads)
      if (error !== undefined) return error
      bytes += getOperationBytes(operation)
    }
    if (hasDuplicateWrite(branch)) return "duplicate key: a branch can write each key only once"
    // A "changes" operation may scan the whole history, so several would make a command too slow.
    if (branch.length > 1 && branch.filter((it) => it.operation.case === "changes").length > 1)
      return 'too many "changes" operations in a branch (limit: 1); combine their ranges'
    if (parts > 1 && branch.some((it) => it.operation.case === "tick"))
      return '"tick" cannot be combined with other operations or comparisons'
  }
  return bytes > COMMAND_BYTES_MAX
    ? `command is too large: ${bytes} bytes of keys and values (limit: ${COMMAND_BYTES_MAX})`
    : undefined
}

/**
 * A cluster ID identifies one store. Without it, a revision from a store that was lost could
 * accidentally match a revision of the store that replaced it.
 */
const MISSING_CLUSTER_ID =
  "missing cluster ID: pass the clusterId that was returned with the revision"

const validateComparison = ({ key, test, clusterId }: Compare): string | undefined => {
  if (test.case === "revision" && test.value > 0n && clusterId === "") return MISSING_CLUSTER_ID
  if (test.case === undefined) return "invalid comparison: expected a value or a revision"
  return key.length === 0 ? "missing key in comparison" : undefined
}

const validateOperation = (
  { case: kind, value }: Operation["operation"],
  reads: boolean
): string | undefined => {
  switch (kind) {
    case undefined:
      return "missing operation type"
    case "size":
    case "roles":
      return undefined
    case "grant":
    case "revoke":
      return reads ? NOT_READ_ONLY : validateRole(value)
    case "range":
      return validateRange(value)
    case "changes":
      return (
        validateRange(value.range) ??
        (value.after > 0n && value.clusterId === "" ? MISSING_CLUSTER_ID : undefined)
      )
    case "get":
      return value.length === 0 ? 'missing key in "get" operation' : undefined
    default: {
      if (reads) return NOT_READ_ONLY
      if (kind === "tick") return undefined
      const key = value instanceof Uint8Array ? value : value.key
      if (key.length === 0) return `missing key in "${kind}" operation`
      return kind === "putWithTtl" && value.ttlSeconds === 0
        ? 'missing TTL in "putWithTtl" operation'
        : undefined
    }
  }
}

const NOT_READ_ONLY = "a read-only query cannot write; use submit instead"

const validateRole = ({ client, prefix }: Role): string | undefined => {
  if (client.length !== 0 && client.length !== CLIENT_KEY_BYTES)
    return `invalid public key: expected ${CLIENT_KEY_BYTES} bytes, got ${client.length}`
  return prefix.length > PREFIX_BYTES_MAX
    ? `role prefix is too long: ${prefix.length} bytes (limit: ${PREFIX_BYTES_MAX})`
    : undefined
}

const validateRange = (range: Range | undefined): string | undefined =>
  range !== undefined && range.end.length > 0 && Buffer.compare(range.start, range.end) >= 0
    ? "invalid range: the end must be greater than the start"
    : undefined

const getOperationBytes = ({ case: kind, value }: Operation["operation"]): number => {
  if (typeof value !== "object" || kind === "size" || kind === "roles") return 0
  if (kind === "grant" || kind === "revoke") return value.client.length + value.prefix.length
  if (kind === "put" || kind === "putWithTtl") return value.key.length + value.value.length
  if (kind === "get" || kind === "delete" || kind === "renew") return value.length
  const range = kind === "range" ? value : value.range
  return range ? range.prefix.length + range.start.length + range.end.length : 0
}

const hasDuplicateWrite = (operations: ReadonlyArray<Operation>): boolean => {
  if (operations.length < 2) return false
  const written = operations.flatMap(({ operation: { case: kind, value } }) => {
    if (kind === "put" || kind === "putWithTtl") return toLatin1(value.key)
    return kind === "delete" ? toLatin1(value) : []
  })
  return new Set(written).size < written.length
}

/** Maps each byte to a character from U+0000 to U+00FF, which preserves the sort order. */
export const toLatin1 = (bytes: Uint8Array): string =>
  bytes.length <= SHORT_BYTES
    ? String.fromCharCode.apply(undefined, bytes as unknown as Array<number>)
    : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1")
/**
 * The longest array that `toLatin1` converts without a Buffer. V8 stores arrays up to this size on
 * its heap, and wrapping one in a Buffer would force a slow copy off the heap.
 */
const SHORT_BYTES = 64
/** The inverse of {@link toLatin1}. */
export const fromLatin1 = (chars: string): Uint8Array => Buffer.from(chars, "latin1")

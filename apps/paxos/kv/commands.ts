/** Makes commands of the store, and tells what is wrong with a command. */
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

export type CommandInit = MessageInitShape<typeof CommandSchema>
export type OperationInit = NonNullable<MessageInitShape<typeof OperationSchema>["operation"]>

/** A key or value. A text stands for its bytes in UTF-8. */
export type Data = string | Uint8Array

const encoder = new TextEncoder()
/** @throws TypeError for a text with a lone surrogate: UTF-8 has no bytes for half a character */
export const toBytes = (data: Data): Uint8Array => {
  if (typeof data !== "string") return data
  if (data.isWellFormed()) return encoder.encode(data)
  throw new TypeError(`${JSON.stringify(data)} has half a character; give its bytes`)
}

export const makeCommand = (...operations: ReadonlyArray<OperationInit>) => ({
  operations: operations.map((operation) => ({ operation }))
})

export const put = (key: Data, value: Data) =>
  makeCommand({ case: "put", value: { key: toBytes(key), value: toBytes(value) } })

/** The store deletes the key after this time, unless it is written again or renewed. */
export const putWithTtl = (key: Data, value: Data, ttlSeconds: number) =>
  makeCommand({
    case: "putWithTtl",
    value: { key: toBytes(key), value: toBytes(value), ttlSeconds }
  })

export const renew = (key: Data) => makeCommand({ case: "renew", value: toBytes(key) })

export const get = (key: Data) => makeCommand({ case: "get", value: toBytes(key) })

export const del = (key: Data) => makeCommand({ case: "delete", value: toBytes(key) })

/** Writes `value` if the key has the value `expected`. */
export const compareAndSet = (key: Data, expected: Data, value: Data) => ({
  compare: [{ key: toBytes(key), test: { case: "value", value: toBytes(expected) } as const }],
  ...put(key, value)
})

/** Bytes of the keys and values in a command. It then fits a message with everything else. */
export const COMMAND_BYTES_MAX = 524_288
/** Comparisons and operations of a command, together. */
export const COMMAND_PARTS_MAX = 128
/** Bytes of the prefix in a role. */
export const PREFIX_BYTES_MAX = 128
const CLIENT_KEY_BYTES = 32
/** Revisions are exact up to twice this number. */
const REVISION_BUMP_MAX = 2n ** 52n

/** Returns the first mistake. */
export const validateCommand = (command: Command, reads = false): string | undefined => {
  const { compare, operations, otherwise } = command
  if (operations.length + otherwise.length === 0) return "the command has no operation"
  const parts = compare.length + operations.length + otherwise.length
  if (parts > COMMAND_PARTS_MAX)
    return `${parts} comparisons and operations; at most ${COMMAND_PARTS_MAX}`
  let bytes = 0
  for (const comparison of compare) {
    const mistake = validateComparison(comparison)
    if (mistake !== undefined) return mistake
    const { key, test } = comparison
    bytes += key.length + (test.case === "value" ? test.value.length : 0)
  }
  for (const branch of [operations, otherwise]) {
    for (const { operation } of branch) {
      const mistake = validateOperation(operation, reads)
      if (mistake !== undefined) return mistake
      bytes += getOperationBytes(operation)
    }
    if (hasDuplicateWrite(branch)) return "two operations write the same key"
    // Each of them may scan the whole change history without finding anything.
    if (branch.length > 1 && branch.filter((it) => it.operation.case === "changes").length > 1)
      return "a branch has several changes operations (limit: 1): use one range that covers all"
    const lonely = branch.find(
      ({ operation: { case: kind } }) => kind === "tick" || kind === "bumpRevision"
    )
    if (parts > 1 && lonely !== undefined) return `a ${lonely.operation.case} stands alone`
  }
  return bytes > COMMAND_BYTES_MAX
    ? `${bytes} bytes of keys and values; at most ${COMMAND_BYTES_MAX}`
    : undefined
}

/** Without it a revision of a lost store would stand for one of the store that took its place. */
const MISSING_CLUSTER_ID = "a revision has no cluster ID"

const validateComparison = ({ key, test, clusterId }: Compare): string | undefined => {
  if (test.case === "revision" && test.value > 0n && clusterId === "") return MISSING_CLUSTER_ID
  if (test.case === undefined) return "a comparison has neither a value nor a revision"
  return key.length === 0 ? "a comparison has no key" : undefined
}

const validateOperation = (
  { case: kind, value }: Operation["operation"],
  reads: boolean
): string | undefined => {
  switch (kind) {
    case undefined:
      return "an operation is empty"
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
      return value.length === 0 ? "a get has no key" : undefined
    default: {
      if (reads) return NOT_READ_ONLY
      if (kind === "tick") return undefined
      if (kind === "bumpRevision")
        return value > REVISION_BUMP_MAX ? `a bumpRevision above ${REVISION_BUMP_MAX}` : undefined
      const key = value instanceof Uint8Array ? value : value.key
      if (key.length === 0) return `a ${kind} has no key`
      return kind === "putWithTtl" && value.ttlSeconds === 0 ? "a putWithTtl has no TTL" : undefined
    }
  }
}

const NOT_READ_ONLY = "the query writes; submit the command"

const validateRole = ({ client, prefix }: Role): string | undefined => {
  if (client.length !== 0 && client.length !== CLIENT_KEY_BYTES)
    return `a public key has ${CLIENT_KEY_BYTES} bytes, and this one ${client.length}`
  return prefix.length > PREFIX_BYTES_MAX
    ? `the prefix of a role has ${prefix.length} bytes; at most ${PREFIX_BYTES_MAX}`
    : undefined
}

const validateRange = (range: Range | undefined): string | undefined =>
  range !== undefined && range.end.length > 0 && Buffer.compare(range.start, range.end) >= 0
    ? "a range ends before it starts"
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

/** A byte becomes a character from U+0000 to U+00FF, so that the order stays the same. */
export const toLatin1 = (bytes: Uint8Array): string =>
  bytes.length <= SHORT_BYTES
    ? String.fromCharCode.apply(undefined, bytes as unknown as Array<number>)
    : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1")
/** V8 keeps such arrays on its heap. A Buffer of one would move it out, which takes far longer. */
const SHORT_BYTES = 64
/** The opposite of {@link toLatin1}. */
export const fromLatin1 = (chars: string): Uint8Array => Buffer.from(chars, "latin1")

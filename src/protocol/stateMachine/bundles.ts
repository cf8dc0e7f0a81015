/**
 * The format of bundles, and the rule for which writes may share one. src/client/bundler.ts decides
 * when they do, and executor.ts runs each part like a call of its own.
 *
 * A node rejects a whole bundle if it cannot interpret one part, and only some nodes may know a
 * method or a field. Writes therefore share a bundle only if they are valid or invalid together:
 * they use the same methods, fields and enum values, apart from those that the group has accepted.
 */
import { type DescMessage, type DescMethod, getOption, ScalarType } from "@bufbuild/protobuf"
import {
  type Operation,
  OperationSchema,
  type Result
} from "../../../gen/quorate/v1/application_pb.ts"
import {
  type Bundle,
  BundleSchema,
  type Invocation,
  InvocationSchema
} from "../../../gen/quorate/v1/invocation_pb.ts"
import { max_bytes } from "../../../gen/quorate/v1/options_pb.ts"
import { BUNDLE_OPERATIONS_MAX } from "../../base/limits.ts"
import { tryOrUndefined } from "../../base/tryOrUndefined.ts"
import type { Bundling } from "../../client/callTypes.ts"
import { getCodec } from "../codec.ts"
import { findUnknown, hasElements } from "../knownFields.ts"
import { ERROR_BYTES_MAX, getId } from "./encoding.ts"

/** The tag of `Bundle.parts`. */
const BUNDLE_TAG = (15 << 3) | 2
/** The bytes that a bundle and its `Result` add to each outcome, at most. */
export const PART_OVERHEAD_BYTES = 8

export const encodeBundle = (parts: ReadonlyArray<Uint8Array>): Uint8Array =>
  getCodec(BundleSchema).encode({ parts })

/** Returns `undefined` for anything but a valid bundle. Its tag makes it invalid as a call too. */
export const decodeBundle = (content: Uint8Array): ReadonlyArray<Uint8Array> | undefined => {
  if (content[0] !== BUNDLE_TAG || findUnknown(BundleSchema, content) !== undefined)
    return undefined
  const { parts } = getCodec(BundleSchema).decode(content) as Bundle
  return parts.length <= BUNDLE_OPERATIONS_MAX ? parts : undefined
}

const join = (requests: ReadonlyArray<Uint8Array>): Uint8Array => {
  const { encode, decode } = getCodec(OperationSchema)
  return encode({ content: encodeBundle(requests.map((it) => (decode(it) as Operation).content)) })
}

/** If a leader has rejected the bundle, its one outcome is that of every part. */
const split = (result: Result, count: number): ReadonlyArray<Result> => {
  const parts = tryOrUndefined(() => decodeBundle(result.content))
  return Array.from({ length: count }, (_, at) => ({
    ...result,
    content: parts?.[at] ?? result.content
  }))
}

/** A tag, and the longest varint or length. */
const FIELD_BYTES_MAX = 15

const getEncodedBytesMax = (schema: DescMessage): number => {
  if (hasElements(schema)) return Number.POSITIVE_INFINITY
  let bytes = FIELD_BYTES_MAX * schema.fields.length
  for (const { message, scalar } of schema.fields) {
    if (scalar === ScalarType.STRING || scalar === ScalarType.BYTES) return Number.POSITIVE_INFINITY
    if (message !== undefined) bytes += getEncodedBytesMax(message)
  }
  return bytes
}

const responseBounds = new WeakMap<DescMethod, number>()

/**
 * Returns the bound that a method's option or its response type sets, or else infinity. Only
 * clients use it. If replicas enforced it, those with different versions would diverge.
 */
export const getResponseBytesMax = (method: DescMethod): number => {
  let bytes = responseBounds.get(method)
  if (bytes === undefined) {
    bytes = getOption(method, max_bytes) || getEncodedBytesMax(method.output)
    responseBounds.set(method, bytes)
  }
  return bytes
}

/** A larger write would have its bundle to itself. */
const PART_BYTES_MAX = 8_192

/** A write that may share a bundle. */
export interface BundledWrite extends Bundling {
  /** The IDs that it uses, and that the group had not accepted when it began. */
  readonly unproven: ReadonlyArray<number>
}

/**
 * Returns `undefined` if the write must be sent alone.
 *
 * @param content the encoded `Invocation`
 * @param accepted the IDs of the methods, fields and enum values in the client's successful writes
 */
export const toBundledWrite = (
  method: DescMethod,
  content: Uint8Array,
  accepted: ReadonlySet<number>
): BundledWrite | undefined => {
  const responseBytes = getResponseBytesMax(method)
  if (responseBytes === Number.POSITIVE_INFINITY || content.length > PART_BYTES_MAX)
    return undefined
  const unproven: Array<number> = []
  const use = (id: number): false => {
    if (!accepted.has(id) && !unproven.includes(id)) unproven.push(id)
    return false
  }
  use(getId(method))
  const { request } = getCodec(InvocationSchema).decode(content) as Invocation
  if (findUnknown(method.input, request, { has: use }) !== undefined) return undefined
  // Any write may fail instead, and its error must not be cut short.
  const outcomeBytes = Math.max(responseBytes + FIELD_BYTES_MAX, ERROR_BYTES_MAX)
  const replyBytes = outcomeBytes + PART_OVERHEAD_BYTES
  return { key: unproven.join(), unproven, replyBytes, join, split }
}

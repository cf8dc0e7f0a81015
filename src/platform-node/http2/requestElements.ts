/**
 * Applies `DECODING_LIMITS` to a standard client's request before Connect decodes it. Connect
 * limits only the size of a message, and has no hook between reading and decoding it.
 */
import { base64Decode } from "@bufbuild/protobuf/wire"
import { Code, ConnectError, createContextKey, type HandlerContext } from "@connectrpc/connect"
import type { Compression, UniversalHandler } from "@connectrpc/connect/protocol"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { checkJsonElements, hasElements, measureElements } from "../../protocol/knownFields.ts"

/** The flags and the length that precede a message in every protocol but unary Connect. */
const PREFIX_BYTES = 5
const READ_BODY = createContextKey<(() => Promise<Buffer>) | undefined>(undefined)

/** Lets {@link checkElements} read a request's body before the handler does. */
export const shareBody = (handler: UniversalHandler, readMaxBytes: number): UniversalHandler => {
  if (!hasElements(handler.method.input)) return handler
  const handle: (...args: Parameters<UniversalHandler>) => ReturnType<UniversalHandler> = (
    request
  ) => {
    let body: Promise<Buffer> | undefined
    const read = () => (body ??= readBody(request.body as AsyncIterable<Uint8Array>, readMaxBytes))
    request.contextValues!.set(READ_BODY, read)
    const replay = async function* () {
      yield await read()
    }
    return handler({ ...request, body: replay() })
  }
  return Object.assign(handle, handler)
}

/** Stops reading once the body is so large that Connect will reject it. */
const readBody = async (body: AsyncIterable<Uint8Array>, bytesMax: number): Promise<Buffer> => {
  const chunks: Array<Uint8Array> = []
  const iterator = body[Symbol.asyncIterator]()
  // Leaving a `for await` loop would destroy the stream on which the error must be sent.
  for (let bytes = 0; bytes <= PREFIX_BYTES + bytesMax;) {
    const { done, value } = await iterator.next()
    if (done) break
    chunks.push(value)
    bytes += value.length
  }
  return Buffer.concat(chunks)
}

/** @throws ConnectError if the request is malformed or has too many elements */
export const checkElements = async (
  context: HandlerContext,
  gzip: Compression,
  readMaxBytes: number
): Promise<void> => {
  const read = context.values.get(READ_BODY)
  if (read === undefined) return
  const {
    bytes,
    isJson,
    encoding,
    isCompressed = encoding === "gzip"
  } = context.requestMethod === "GET" ? parseQuery(context) : parseBody(context, await read())
  // Connect rejects these requests without decoding them.
  if (bytes.length > readMaxBytes || ![null, "identity", "gzip"].includes(encoding)) return
  const message = isCompressed ? await gzip.decompress(bytes, readMaxBytes) : bytes
  try {
    if (isJson) checkJsonElements(message)
    else measureElements(context.method.input, message)
  } catch (error) {
    throw new ConnectError(`invalid request: ${getErrorMessage(error)}`, Code.InvalidArgument)
  }
}

interface EncodedRequest {
  readonly bytes: Uint8Array
  readonly isJson: boolean
  readonly encoding: string | null
  /** Set if the message has a flag of its own. */
  readonly isCompressed?: boolean
}

const parseQuery = ({ url }: HandlerContext): EncodedRequest => {
  const query = new URL(url).searchParams
  const message = query.get("message") ?? ""
  return {
    // Connect's decoder continues after padding, whereas that of `Buffer` stops there.
    bytes: query.get("base64") === "1" ? base64Decode(message) : Buffer.from(message),
    isJson: query.get("encoding") === "json",
    encoding: query.get("compression")
  }
}

const parseBody = ({ requestHeader }: HandlerContext, body: Buffer): EncodedRequest => {
  const type = requestHeader.get("content-type")!.toLowerCase()
  const isJson = type.includes("json")
  if (!/^application\/(grpc|connect)/.test(type))
    return { bytes: body, isJson, encoding: requestHeader.get("content-encoding") }
  const bytes = body.subarray(PREFIX_BYTES)
  // Connect would decode a second message before it rejects it.
  if (bytes.length > 0 && bytes.length > body.readUInt32BE(1))
    throw new ConnectError("protocol error: received extra input message", Code.Unimplemented)
  const header = type.startsWith("application/grpc") ? "grpc-encoding" : "connect-content-encoding"
  return { bytes, isJson, encoding: requestHeader.get(header), isCompressed: (body[0]! & 1) === 1 }
}

/**
 * Routes the requests of standard Connect, gRPC and gRPC-Web clients to a host's services, and to
 * the gRPC health and reflection services.
 */
import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from "node:http"
import { constants, type Http2ServerRequest, type Http2ServerResponse } from "node:http2"
import { Readable, type Writable } from "node:stream"
import { createRegistry, type DescService } from "@bufbuild/protobuf"
import {
  Code,
  ConnectError,
  createContextKey,
  createContextValues,
  type HandlerContext,
  type ServiceImpl
} from "@connectrpc/connect"
import { parseTimeout as parseConnectTimeout } from "@connectrpc/connect/protocol-connect"
import { parseTimeout as parseGrpcTimeout } from "@connectrpc/connect/protocol-grpc"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { Health } from "../../../gen/grpc/health/v1/health_pb.ts"
import { ServerReflection } from "../../../gen/grpc/reflection/v1/reflection_pb.ts"
import { Peer } from "../../../gen/quorate/v1/link_pb.ts"
import type { Limits } from "../../base/limits.ts"
import { DELAY_MS_MAX } from "../../client/effect/duration.ts"
import type { HostServices, UnaryError, UnaryHandler } from "../../runtime/transport/Transport.ts"
import {
  CALLER_ADDRESS,
  extractMetadata,
  makeStreamRoute,
  makeUnaryRoute
} from "./anonymousCalls.ts"
import { SEND_HEADERS, toConnectError } from "./anonymousReplies.ts"
import { LINK_CONTENT_TYPE } from "./frameStream.ts"
import { makeGzip } from "./gzip.ts"
import { makeHealthService } from "./health.ts"
import { SMALL_REQUEST_BYTES_MAX } from "./partialRequests.ts"
import { collectImports, Reflection } from "./reflection.ts"
import { checkElements, shareBody } from "./requestElements.ts"

type Routes = ReturnType<typeof connectNodeAdapter>
export type HttpRequest = Http2ServerRequest | IncomingMessage
export type HttpResponse = Http2ServerResponse | ServerResponse

/** What the listener has determined from a request's headers. */
export interface Caller {
  /** The caller's address for quotas; see `UnaryCall`. */
  readonly address: string
  /** The error with which the host's services reject the request, if any. */
  readonly rejection?: UnaryError | undefined
  /** Called when the request has become a health watch, which may stay open indefinitely. */
  readonly onWatching?: () => void
}

export class AnonymousServer {
  private readonly host: HostServices
  private readonly limits: Limits
  private readonly stopping = new AbortController()
  /** The number of open health and reflection streams, which clients can hold indefinitely. */
  private streams = 0
  private services: HostServices["services"] | undefined
  private routes: Routes | undefined
  private readonly calls: UnaryHandler
  private readonly gzip: ReturnType<typeof makeGzip>
  private readonly requests = new WeakMap<HttpRequest, Caller & { response: HttpResponse }>()

  constructor(host: HostServices, limits: Limits, calls: UnaryHandler = host) {
    this.calls = calls
    this.host = host
    this.limits = limits
    this.gzip = makeGzip(limits)
  }

  serve(request: HttpRequest, response: HttpResponse, caller: Caller): void {
    const [path] = request.url!.split("?", 1)
    if (LONG_LIVED_PATHS.has(path!) && !this.tryAdmitStream(response)) {
      sendStatus(response, constants.HTTP_STATUS_TOO_MANY_REQUESTS)
      return
    }
    if (path === WATCH_PATH) request.once("end", () => caller.onWatching?.())
    const { services } = this.host
    if (this.routes === undefined || this.services !== services) {
      this.services = services
      this.routes = this.makeRoutes()
    }
    cancelOnWriteError(response)
    clampTimeouts(request.headers)
    this.requests.set(request, { ...caller, response })
    try {
      this.routes(request, response)
    } catch {
      // Connect throws if the request has no authority, or if its URL or a header is invalid.
      sendStatus(response, constants.HTTP_STATUS_BAD_REQUEST)
    }
  }

  /** Ends the health watch streams, to notify their clients that the node is shutting down. */
  stop(): void {
    this.stopping.abort(new ConnectError("node is shutting down", Code.Unavailable))
  }

  /** Returns false if the number of long-lived streams has reached `clientLinksMax`. */
  private tryAdmitStream(response: HttpResponse): boolean {
    const stream: Writable = "stream" in response ? response.stream : response
    if (stream.destroyed || this.streams >= this.limits.clientLinksMax) return false
    this.streams++
    stream.once("close", () => this.streams--)
    return true
  }

  private makeRoutes(): Routes {
    const { host, limits, gzip } = this
    return connectNodeAdapter({
      routes: (router) => {
        // `Peer.Link` is the stream between Quorate hosts. connectTransport.ts intercepts valid
        // requests for it, so a request reaches this route only with the wrong content type.
        router.service(Peer, {
          link: (_, { requestHeader }) => {
            const type = requestHeader.get("content-type")
            throw toConnectError(
              "malformed",
              `invalid content type ${type} for a link: expected ${LINK_CONTENT_TYPE}`
            )
          }
        })
        for (const service of host.services) {
          const methods: { [name: string]: unknown } = {}
          for (const method of service.methods) {
            const route = method.methodKind === "unary" ? makeUnaryRoute : makeStreamRoute
            methods[method.localName] = route(method, this.calls)
          }
          // Reflection lists exactly the services that standard clients may call.
          const isOpen = host.reflectedServices?.some((it) => it.typeName === service.typeName)
          const readMaxBytes = isOpen ? limits.batchBytesMax + 16 : SMALL_REQUEST_BYTES_MAX
          const requestGate = (context: HandlerContext) => {
            context.values.get(CHECK_HEADERS)(context.requestHeader)
            return checkElements(context, gzip, readMaxBytes)
          }
          const options = { readMaxBytes, requestGate }
          router.service(service, methods as Partial<ServiceImpl<DescService>>, options)
          const added = router.handlers.splice(-service.methods.length)
          router.handlers.push(...added.map((handler) => shareBody(handler, readMaxBytes)))
        }
        router.service(Health, makeHealthService(host, limits), {
          shutdownSignal: this.stopping.signal
        })
        const reflection = new Reflection([
          ...(host.reflectedServices ?? []),
          Health,
          ServerReflection
        ])
        for (const method of REFLECTION) router.rpc(method, (it) => reflection.serve(it))
      },
      contextValues: (request) => {
        const { address, rejection, response } = this.requests.get(request)!
        return createContextValues()
          .set(CALLER_ADDRESS, address)
          .set(CHECK_HEADERS, (headers) => checkHeaders(request, headers, rejection))
          .set(SEND_HEADERS, (headers) => sendHeaders(response, headers))
      },
      readMaxBytes: SMALL_REQUEST_BYTES_MAX,
      writeMaxBytes: limits.batchBytesMax + 16,
      acceptCompression: [gzip],
      jsonOptions: makeJsonOptions(host.services)
    })
  }
}

const CHECK_HEADERS = createContextKey((_: Headers) => {})

/** Rejects a call before Connect reads, decompresses or decodes its body. */
const checkHeaders = (request: HttpRequest, headers: Headers, rejection?: UnaryError): void => {
  try {
    if (rejection !== undefined) throw toConnectError(rejection.code, rejection.detail)
    // This throws if the headers are too large.
    extractMetadata(headers)
  } catch (error) {
    // Over HTTP/1.1, Connect would wait for the body, only to discard it, before it responds.
    request.iterator = () => Readable.from([]).iterator()
    throw error
  }
}

/** Returns the JSON options that let an `Any` hold any message from the services' files. */
const makeJsonOptions = (services: ReadonlyArray<DescService>) => ({
  registry: createRegistry(...services.flatMap(({ file }) => [...collectImports(file)]))
})

const sendStatus = (response: HttpResponse, status: number): void => {
  response.statusCode = status
  response.end()
}

/** Sends a stream's headers now, and ignores Connect's attempt to send them with a message. */
const sendHeaders = (response: HttpResponse, headers: Headers): void => {
  if (response.headersSent || ("stream" in response && response.stream.destroyed)) return
  for (const [name, value] of headers) response.appendHeader(name, value)
  // The HTTP/2 response has this method too, although its type omits it.
  const outgoing = response as ServerResponse
  outgoing.flushHeaders()
  outgoing.writeHead = () => outgoing
}

/**
 * Reports a failed write as a canceled request. For any other error, Connect prints a stack trace,
 * so a client could flood the log by resetting streams.
 */
const cancelOnWriteError = (response: HttpResponse): void => {
  const write = (response as Writable).write.bind(response)
  // Connect always calls this overload.
  response.write = ((chunk: Uint8Array, encoding: BufferEncoding, done: (error?: Error) => void) =>
    write(chunk, encoding, (error) =>
      done(error ? ConnectError.from(error, Code.Canceled) : undefined)
    )) as typeof response.write
}

/** Shortens a timeout that is valid but too long for a timer. Connect could only reject it. */
const clampTimeouts = (headers: IncomingHttpHeaders): void => {
  const exceedsMax = (name: string, parse: typeof parseGrpcTimeout): boolean => {
    const { timeoutMs = 0 } = parse(headers[name]?.toString() ?? null, Number.POSITIVE_INFINITY)
    return timeoutMs > DELAY_MS_MAX
  }
  if (exceedsMax("connect-timeout-ms", parseConnectTimeout))
    headers["connect-timeout-ms"] = `${DELAY_MS_MAX}`
  if (exceedsMax("grpc-timeout", parseGrpcTimeout))
    headers["grpc-timeout"] = `${Math.floor(DELAY_MS_MAX / 1_000)}S`
}

const { serverReflectionInfo } = ServerReflection.method
/** The reflection method in v1 and v1alpha, which use the same messages. */
const REFLECTION = [ServerReflection.typeName, "grpc.reflection.v1alpha.ServerReflection"].map(
  (typeName) => ({ ...serverReflectionInfo, parent: { ...ServerReflection, typeName } })
)
const WATCH_PATH = `/${Health.typeName}/${Health.method.watch.name}`
const LONG_LIVED_PATHS = new Set([
  WATCH_PATH,
  ...REFLECTION.map(({ parent, name }) => `/${parent.typeName}/${name}`)
])

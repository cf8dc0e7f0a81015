/**
 * Routes the requests of standard Connect, gRPC and gRPC-Web clients to a host's services, and to
 * the gRPC health and reflection services.
 */
import {
  constants,
  type Http2ServerRequest,
  type Http2ServerResponse,
  type ServerHttp2Stream
} from "node:http2"
import type { DescService } from "@bufbuild/protobuf"
import { Code, ConnectError, createContextValues, type ServiceImpl } from "@connectrpc/connect"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { Health } from "../../../gen/grpc/health/v1/health_pb.ts"
import { ServerReflection } from "../../../gen/grpc/reflection/v1/reflection_pb.ts"
import { Peer } from "../../../gen/quorate/v1/link_pb.ts"
import type { Limits } from "../../base/limits.ts"
import type { HostServices, UnaryHandler } from "../../runtime/transport/Transport.ts"
import {
  CALLER_ADDRESS,
  makeStreamRoute,
  makeUnaryRoute,
  toConnectError
} from "./anonymousCalls.ts"
import { LINK_CONTENT_TYPE } from "./frameStream.ts"
import { makeHealthService } from "./health.ts"
import { Reflection } from "./reflection.ts"

type Routes = ReturnType<typeof connectNodeAdapter>

export class AnonymousServer {
  private readonly host: HostServices
  private readonly limits: Limits
  private readonly stopping = new AbortController()
  /** The number of open health and reflection streams, which clients can hold indefinitely. */
  private streams = 0
  private services: HostServices["services"] | undefined
  private routes: Routes | undefined
  private readonly calls: UnaryHandler
  private readonly addressOf: (stream: ServerHttp2Stream) => string

  /** @param addressOf returns the caller's address for quotas; see `UnaryCall` */
  constructor(
    host: HostServices,
    limits: Limits,
    {
      calls = host,
      addressOf = () => ""
    }: { calls?: UnaryHandler; addressOf?: (stream: ServerHttp2Stream) => string } = {}
  ) {
    this.calls = calls
    this.host = host
    this.limits = limits
    this.addressOf = addressOf
  }

  serve(request: Http2ServerRequest, response: Http2ServerResponse): void {
    const [path] = request.url.split("?", 1)
    if (LONG_LIVED_PATHS.has(path!) && !this.tryAdmitStream(response.stream)) {
      response.writeHead(constants.HTTP_STATUS_TOO_MANY_REQUESTS).end()
      return
    }
    const { services } = this.host
    if (this.routes === undefined || this.services !== services) {
      this.services = services
      this.routes = this.makeRoutes()
    }
    abortOnWriteError(response)
    this.routes(request, response)
  }

  /** Ends the health watch streams, to notify their clients that the node is shutting down. */
  stop(): void {
    this.stopping.abort(new ConnectError("node is shutting down", Code.Unavailable))
  }

  /** Returns false if the number of long-lived streams has reached `clientLinksMax`. */
  private tryAdmitStream(stream: ServerHttp2Stream): boolean {
    if (stream.destroyed || this.streams >= this.limits.clientLinksMax) return false
    this.streams++
    stream.once("close", () => this.streams--)
    return true
  }

  private makeRoutes(): Routes {
    const { host, limits } = this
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
          router.service(service, methods as Partial<ServiceImpl<DescService>>)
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
      contextValues: (request) =>
        createContextValues().set(
          CALLER_ADDRESS,
          this.addressOf((request as Http2ServerRequest).stream)
        ),
      readMaxBytes: limits.batchBytesMax + 16,
      writeMaxBytes: limits.batchBytesMax + 16,
      acceptCompression: [],
      maxTimeoutMs: DELAY_MS_MAX
    })
  }
}

/**
 * Reports a failed write as an aborted request, because the client has disconnected. For any other
 * error, Connect prints a stack trace, so a client could flood the log by canceling streams.
 */
export const abortOnWriteError = (response: Http2ServerResponse): void => {
  const write = response.write.bind(response)
  // Connect always calls this overload.
  response.write = ((chunk: Uint8Array, encoding: BufferEncoding, done: (error?: Error) => void) =>
    write(chunk, encoding, (error) =>
      done(error ? ConnectError.from(error, Code.Aborted) : undefined)
    )) as typeof response.write
}

/** The maximum timer delay. Node.js would print a warning for each longer request timeout. */
const DELAY_MS_MAX = 2 ** 31 - 1

const { serverReflectionInfo } = ServerReflection.method
/** The reflection method in v1 and v1alpha, which use the same messages. */
const REFLECTION = [ServerReflection.typeName, "grpc.reflection.v1alpha.ServerReflection"].map(
  (typeName) => ({ ...serverReflectionInfo, parent: { ...ServerReflection, typeName } })
)
const LONG_LIVED_PATHS = new Set(
  [Health.method.watch, ...REFLECTION].map(({ parent, name }) => `/${parent.typeName}/${name}`)
)

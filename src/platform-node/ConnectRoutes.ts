/**
 * Mounts a service on an application's own Connect router. Standard Connect, gRPC and gRPC-Web
 * clients then call the group through that router's interceptors, on the application's port.
 */
import { hash } from "node:crypto"
import type { DescService } from "@bufbuild/protobuf"
import { Code, ConnectError, type ConnectRouter, type HandlerContext } from "@connectrpc/connect"
import * as Layer from "effect/Layer"
import { NO_BYTES } from "../base/bytes.ts"
import { LIMITS } from "../base/limits.ts"
import { encodeMetadata, type Metadata } from "../base/metadata.ts"
import { getMethods } from "../protocol/methodOptions.ts"
import { getMountKey, Mount } from "../runtime/host/mount.ts"
import type { UnaryHandler } from "../runtime/transport/Transport.ts"
import { IDENTITY_BYTES_MAX } from "../wire/envelope.ts"
import { makeStreamRoute, makeUnaryRoute } from "./http2/anonymousCalls.ts"
import { PROCESS_STOPPING } from "./runMain.ts"

/**
 * The options of {@link make}.
 * @inline
 */
interface Options {
  /**
   * Describes the caller that the router's interceptors have authenticated. It runs once per call,
   * after the interceptors, and handlers receive its result as `call.identity.values`. Throw a
   * `ConnectError` to reject the call.
   *
   * The values reach every node that the call reaches, so do not return credentials. If their
   * encoded size exceeds 1 KiB, the call fails with `resource_exhausted`. Calls with equal values
   * share the quotas of one client.
   *
   * @defaultValue no values, so all callers share the quotas of one client
   */
  readonly identify?: (context: HandlerContext) => Metadata
  /**
   * The names of the request headers that handlers receive as `metadata`, in any letter case. Every
   * node that the call reaches can read them, including a Byzantine node, so do not list a header
   * that contains a credential. `authorization`, `proxy-authorization`, `cookie` and the headers of
   * HTTP, Connect and gRPC themselves are never forwarded.
   *
   * @defaultValue none
   */
  readonly forwardHeaders?: ReadonlyArray<string>
}

/** The routes of one service on one node, as returned by {@link make}. */
export interface Routes {
  /**
   * Adds the service's methods, except for its phases, to a router, and returns the router. The
   * methods fail with `unavailable` while no node is running with {@link layer}.
   */
  readonly register: (router: ConnectRouter) => ConnectRouter
  /**
   * Provide this layer to `Replica.layer` to make that node serve the routes. The node fails to
   * start with `ReplicaError` if its group file lacks `"allowAnonymous": "mounted"`, or if another
   * running node already serves these routes.
   */
  readonly layer: Layer.Layer<never>
}

/**
 * Creates Connect routes for a service. The routes keep working across membership changes and
 * restarts of the node's layer. Connect sends a stream's response headers only with its first
 * message, or when the stream ends.
 *
 * The group file must set `"allowAnonymous": "mounted"`, so that clients cannot bypass the router's
 * interceptors by calling a node's own port. Also set the router's `readMaxBytes`: by default,
 * Connect decompresses up to 4 GiB of a request before the interceptors authenticate its sender.
 *
 * @param service a protocol, or the generated service class
 * @example
 * ```ts
 * import { createServer } from "node:http"
 * import { createContextKey, type Interceptor } from "@connectrpc/connect"
 * import { connectNodeAdapter } from "@connectrpc/connect-node"
 * import { Layer } from "effect"
 * import type { Protocol } from "quorate"
 * import { ConnectRoutes, NodeGroup, runMain } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 * // This interceptor verifies the caller's credentials and sets USER.
 * declare const authenticate: Interceptor
 * const USER = createContextKey("")
 *
 * const routes = ConnectRoutes.make(Bracha, {
 *   identify: ({ values }) => ({ user: values.get(USER) })
 * })
 * const adapter = connectNodeAdapter({
 *   interceptors: [authenticate],
 *   readMaxBytes: 65_536,
 *   routes: routes.register
 * })
 * // TCP keepalives end the streams of clients that have become unreachable.
 * createServer({ keepAlive: true, keepAliveInitialDelay: 20_000 }, adapter)
 *   .listen(8080, "127.0.0.1")
 *
 * Replica.layer(Bracha).pipe(
 *   Layer.provide([routes.layer, NodeGroup.layerMember("group.json", 1, { key: "node-1.pem" })]),
 *   Layer.launch,
 *   runMain
 * )
 * ```
 */
export const make = (
  { descriptor }: { readonly descriptor: DescService },
  { identify, forwardHeaders = [] }: Options = {}
): Routes => {
  const mount = new Mount()
  const forwarded = new Set(forwardHeaders.map((name) => name.toLowerCase()))
  /** Returns the handler for one request. A stream uses that handler for each of its reads. */
  const makeHandler = (context: HandlerContext): UnaryHandler => {
    const identity = identify === undefined ? NO_BYTES : encodeIdentity(identify(context))
    // Quotas apply per address. The address appears in logs, so it must not reveal the values.
    const address = `identity ${hash("sha256", identity).slice(0, 16)}`
    return { unary: (call, done) => mount.unary({ ...call, address, mounted: { identity } }, done) }
  }
  const register = (router: ConnectRouter): ConnectRouter => {
    for (const { desc, call, streams } of getMethods(descriptor)) {
      if (call === "phase") continue
      const makeRoute = streams ? makeStreamRoute : makeUnaryRoute
      const route = (request: never, context: HandlerContext) => {
        const signal = AbortSignal.any([context.signal, gracePeriod.signal])
        return makeRoute(desc, makeHandler(context), forwarded)(request, { ...context, signal })
      }
      router.rpc(desc, route as never)
    }
    return router
  }
  return { register, layer: Layer.succeed(getMountKey(descriptor.typeName), mount) }
}

/**
 * Ends the mounted calls that outlast a shutdown's grace period. The node would end them too, but
 * it stops after the application's server, which waits for them.
 */
const gracePeriod = new AbortController()
PROCESS_STOPPING.addEventListener("abort", () => {
  const reason = new ConnectError("node is shutting down", Code.Unavailable)
  setTimeout(() => gracePeriod.abort(reason), LIMITS.shutdownMs).unref()
})

const encodeIdentity = (values: Metadata): Uint8Array => {
  const invalid = Object.keys(values).find((name) => typeof values[name] !== "string")
  if (invalid !== undefined) {
    const problem = `invalid identity: "${invalid}" is ${typeof values[invalid]}`
    throw new ConnectError(`${problem}; "identify" must return strings`, Code.Internal)
  }
  const bytes = encodeMetadata(values)
  if (bytes.length <= IDENTITY_BYTES_MAX) return bytes
  const problem = `identity is too large: ${bytes.length} bytes (limit: ${IDENTITY_BYTES_MAX})`
  throw new ConnectError(problem, Code.ResourceExhausted)
}

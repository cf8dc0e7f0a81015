/**
 * Decides which WebSocket upgrades the bridge accepts, and to which node each of them leads.
 * relay.ts then moves the packets. See docs/decisions/0066-browser-client.md.
 */
import { type IncomingMessage, type Server, STATUS_CODES } from "node:http"
import type { Duplex } from "node:stream"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { WebSocketServer } from "ws"
import { toHex } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import type { Connection, ConnectionEvents } from "../../base/ports.ts"
import { type GroupConfigError, makeConfigError } from "../../group/errors.ts"
import { Group } from "../../group/Group.ts"
import { getLinkTarget } from "../../group/hostIdentity.ts"
import { requireEncryptedLinks } from "../../group/linkPolicy.ts"
import { toAddressKey } from "../../link/admission.ts"
import { Transport } from "../../runtime/transport/Transport.ts"
import { FORWARDED_FOR } from "../http2/trustedProxies.ts"
import { relay, SOCKET_OPTIONS } from "./relay.ts"

/**
 * The options of {@link layer}.
 * @inline
 */
interface Options {
  /**
   * The origins of the pages that may connect, such as `"https://bank.example"`. The bridge also
   * accepts requests without an `Origin` header, which do not come from browsers.
   */
  readonly origins: ReadonlyArray<string>
  /**
   * The URL path of the bridge. Other paths are left to the server's other `upgrade` listeners.
   * @defaultValue "/quorate"
   */
  readonly path?: string
  /**
   * The maximum number of WebSockets. A page opens one per node. Further requests receive HTTP
   * status 503.
   * @defaultValue 1,024
   */
  readonly socketsMax?: number
  /**
   * The maximum number of WebSockets from one IPv4 address or IPv6 /64 network. Further requests
   * receive HTTP status 429. Behind a reverse proxy, set it to `socketsMax` and limit each client
   * in the proxy.
   * @defaultValue 128
   */
  readonly socketsPerAddressMax?: number
}

/**
 * Relays the connections of browser clients to the group's nodes until the layer's scope closes.
 * The bridge dials only the members of the group, and needs no key. It reports each page's address
 * in `X-Forwarded-For`, so list the bridge's address in the nodes' `trustedProxies`.
 *
 * The layer fails with `GroupConfigError` if an option is invalid or the group has plaintext links.
 *
 * @param server an HTTP or HTTPS server, such as `fastify.server` or the result of Express's
 * `listen`. The bridge handles its `upgrade` event, and neither starts nor closes it.
 * @param options the allowed origins, the path and the connection limits
 * @example
 * ```ts
 * import { createServer } from "node:http"
 * import { Layer } from "effect"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 * import { WebBridge } from "quorate/platform-node/bridge"
 *
 * const server = createServer().listen(8080, "127.0.0.1")
 *
 * WebBridge.layer(server, { origins: ["https://bank.example"] }).pipe(
 *   Layer.provide(NodeGroup.layerFile("group.json", { watch: true })),
 *   Layer.launch,
 *   runMain
 * )
 * ```
 */
export const layer = (
  server: Pick<Server, "on" | "off" | "emit" | "listenerCount">,
  options: Options
): Layer.Layer<never, GroupConfigError, Group | Transport> =>
  Layer.effectDiscard(
    Effect.gen(function* () {
      const group = yield* Group
      const settings = { ...DEFAULTS, ...options }
      const problem = requireEncryptedLinks(group) ?? validateOptions(settings)
      if (problem !== undefined)
        return yield* makeConfigError("WebBridge.layer", problem.reason, problem.hint)
      const bridge = new Bridge(group, yield* Transport, settings)
      yield* Effect.acquireRelease(
        Effect.sync(() => attach(server, settings.path, bridge)),
        (detach) =>
          Effect.sync(() => {
            detach()
            bridge.close()
          })
      )
      if (group.watch !== undefined)
        yield* Effect.forkScoped(group.watch((changed) => bridge.follow(changed)))
    })
  )

/**
 * Diverts the upgrades at `path` to the bridge, until the returned function is called. An ordinary
 * listener would not do, because other listeners, such as that of the `ws` package, reject every
 * path but their own.
 */
const attach = (server: Parameters<typeof layer>[0], path: string, bridge: Bridge) => {
  let isAttached = true
  const emit: (event: string, ...args: Array<any>) => boolean = server.emit
  const divert: typeof emit = (event, ...args) => {
    const isOurs = isAttached && event === "upgrade" && args[0].url?.split("?")[0] === path
    if (!isOurs) return emit.call(server, event, ...args)
    bridge.upgrade(args[0], args[1], args[2])
    return true
  }
  // Node.js emits the event only if it has a listener, and then leaves the socket open.
  const rejectUnclaimed = (_: IncomingMessage, socket: Duplex): void => {
    if (server.listenerCount("upgrade") === 1) reject(socket, 404)
  }
  server.on("upgrade", rejectUnclaimed)
  server.emit = divert
  return (): void => {
    isAttached = false
    server.off("upgrade", rejectUnclaimed)
    if (server.emit === divert) server.emit = emit
  }
}

const DEFAULTS = {
  path: "/quorate",
  socketsMax: LIMITS.clientLinksMax,
  socketsPerAddressMax: 128
}

const validateOptions = ({ origins, path, ...limits }: Required<Options>) => {
  const origin = origins.find((it) => URL.parse(it)?.origin !== it)
  if (origin !== undefined) {
    const hint = 'expected a scheme and a host without a path, such as "https://example.com"'
    return { reason: `invalid origin "${origin}"`, hint }
  }
  if (!/^\/[^?#]*$/.test(path))
    return { reason: `invalid path "${path}"`, hint: 'expected a path such as "/quorate"' }
  for (const name of ["socketsMax", "socketsPerAddressMax"] as const) {
    if (!Number.isSafeInteger(limits[name]) || limits[name] < 1)
      return { reason: `invalid ${name} (${limits[name]})`, hint: "expected a positive integer" }
  }
  return undefined
}

class Bridge {
  private group: Group["Service"]
  private readonly transport: Transport["Service"]
  private readonly settings: Required<Options>
  private readonly webSockets = new WebSocketServer({ noServer: true, ...SOCKET_OPTIONS })
  /** The sockets that count against the limits, with the address key of each. */
  private readonly sockets = new Map<Duplex, string>()

  constructor(
    group: Group["Service"],
    transport: Transport["Service"],
    settings: Required<Options>
  ) {
    this.group = group
    this.transport = transport
    this.settings = settings
  }

  /** Routes new connections according to a new version of the group file. */
  follow(group: Group["Service"]): void {
    this.group = group
  }

  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const { origins, path, socketsMax, socketsPerAddressMax } = this.settings
    const { origin } = request.headers
    if (origin !== undefined && !origins.includes(origin)) return reject(socket, 403)
    const target = this.findTarget(new URLSearchParams(request.url!.slice(path.length)).get("node"))
    if (target === undefined) return reject(socket, 404)
    if (this.sockets.size >= socketsMax) return reject(socket, 503)
    const address = toAddressKey(`${request.socket.remoteAddress}:${request.socket.remotePort}`)
    const fromAddress = [...this.sockets.values()].filter((it) => it === address)
    if (fromAddress.length >= socketsPerAddressMax) return reject(socket, 429)
    // Another listener may have closed the socket, in which case its entry would never be deleted.
    if (socket.destroyed) return
    this.sockets.set(socket, address)
    // A connection to an unresponsive node outlives its page, so the entry remains until both ends
    // have closed. Otherwise, a page that reconnects rapidly could exhaust the file descriptors.
    let openEnds = 1
    const onEndClosed = (): void => {
      if (--openEnds === 0) this.sockets.delete(socket)
    }
    socket.once("close", onEndClosed)
    const forwardedFor = getForwardedFor(request)
    const dial = (events: ConnectionEvents): Connection => {
      openEnds++
      const onClose = (reason: string): void => {
        onEndClosed()
        events.onClose(reason)
      }
      return this.transport.dial(target.address, { ...events, onClose }, target.key, forwardedFor)
    }
    this.webSockets.handleUpgrade(request, socket, head, (page) => relay(page, dial))
  }

  close(): void {
    for (const socket of this.sockets.keys()) socket.destroy()
  }

  /** Finds the member with this public key. On plaintext links, no target has a key. */
  private findTarget(key: string | null) {
    return this.group.system.members
      .map((node) => getLinkTarget(this.group, node))
      .find((target) => target.key !== undefined && toHex(target.key) === key)
  }
}

/** The part of a page's own header that is passed on, which fits the entries that a node reads. */
const FORWARDED_LENGTH_MAX = 512

/** Appends the peer's address, as any proxy does, because the bridge may itself be behind one. */
const getForwardedFor = ({ headers, socket }: IncomingMessage): string => {
  const received = String(headers[FORWARDED_FOR] ?? "").slice(-FORWARDED_LENGTH_MAX)
  // A server that listens on a Unix socket has no peer address.
  return [received.replace(/[^!-~]/g, ""), socket.remoteAddress].filter(Boolean).join(",")
}

const reject = (socket: Duplex, status: number): void => {
  // The server has removed its own listener, and an error without a listener ends the process.
  socket.on("error", () => {})
  const head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\n`
  socket.end(`${head}Content-Length: 0\r\n\r\n`, () => socket.destroy())
}

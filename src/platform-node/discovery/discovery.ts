/**
 * Connects a source of addresses, such as multicast DNS, to the transport of a node or client.
 *
 * Discovery works like a name resolver below the links. The group's configuration and quorums never
 * see a discovered address, and nothing waits for discovery: a member that has not been found is
 * unreachable like any other, and its link is redialed until the member appears.
 *
 * Invariant: links dial only addresses from the address book (src/link/addressBook.ts), which
 * decides what to accept.
 */
import { networkInterfaces } from "node:os"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { toHex } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Connection, ConnectionEvents, Encryption, Signer } from "../../base/ports.ts"
import { type GroupConfigError, makeConfigError } from "../../group/errors.ts"
import { type Group, isAddress } from "../../group/Group.ts"
import { getLinkTarget } from "../../group/hostIdentity.ts"
import { AddressBook, type Announcement } from "../../link/addressBook.ts"
import type { LogPrinter } from "../../runtime/telemetry/operatorLog.ts"
import { RateLimitedLogger } from "../../runtime/telemetry/rateLimitedLog.ts"
import { makeClock, randomInt } from "../../runtime/transport/clocks.ts"
import {
  ENCRYPTION_HINT,
  getEncryption,
  type Transport
} from "../../runtime/transport/Transport.ts"
import { encodeAnnouncementPreimage } from "../../wire/signedBytes.ts"
import { splitHostPort } from "../http2/http2Sessions.ts"
import { isTlsAddress } from "../http2/tls.ts"
import { Prober } from "./prober.ts"

/**
 * A service discovery mechanism, which finds the addresses of a group's members. Use `multicastDns`
 * or `dnsSrv`, or implement this interface for another source.
 */
export interface Discovery {
  /** Starts the source. The source stops, and must report nothing more, when the scope closes. */
  readonly open: (
    listener: DiscoveryListener
  ) => Effect.Effect<DiscoverySession, GroupConfigError, Scope.Scope>
}

/**
 * Receives what a {@link Discovery} finds. Malformed, repeated and stale reports are harmless.
 * @inline
 */
export interface DiscoveryListener {
  /** Reports a signed announcement from an untrusted source, such as a multicast packet. */
  readonly onAnnounced: (announcement: Announcement) => void
  /** Reports a `host:port` address from a source that only the operator can write to. */
  readonly onListed: (address: string) => void
  /** Logs a warning, such as a failed lookup. The next lookup serves as the retry. */
  readonly onWarning: (message: string) => void
}

/**
 * A running {@link Discovery}, which reports its results to its listener.
 * @inline
 */
export interface DiscoverySession {
  /** Asks for the current addresses. It is called at least every five seconds. */
  readonly lookup: () => void
  /** Starts announcing a node. Call `current` for each announcement, because addresses change. */
  readonly announce?: (current: () => ReadonlyArray<Announcement>) => void
}

export interface DiscoveryOptions {
  readonly discovery: Discovery
  readonly group: Group["Service"]
  /** The path of the group file, for error messages. */
  readonly location: string
  /** The key of this host, for probes and announcements. */
  readonly signer: Signer
  /** This node's ID; absent for a client. */
  readonly self?: NodeId | undefined
  readonly print: LogPrinter
}

/** The interval between lookups doubles from the first value to the second. */
const LOOKUP_MS_MIN = 250
const LOOKUP_MS_MAX = 5_000
const ANNOUNCED_ADDRESSES_MAX = 8
const NOT_FOUND =
  "address not discovered yet: check that the node is running with discovery enabled"

/** Returns a transport that dials each member at its discovered address, until the scope closes. */
export const withDiscovery = Effect.fnUntraced(function* (
  transport: Transport["Service"],
  options: DiscoveryOptions
): Effect.fn.Return<Transport["Service"], GroupConfigError, Scope.Scope> {
  const { discovery, group, location, signer } = options
  yield* checkGroup(group, location)
  const encryption = getEncryption(transport, signer)
  if (typeof encryption === "string")
    return yield* makeConfigError(location, `cannot encrypt links: ${encryption}`, ENCRYPTION_HINT)
  const resolver = yield* Effect.acquireRelease(
    Effect.sync(() => new Resolver(transport, encryption, options)),
    (it) => Effect.sync(() => it.close())
  )
  const session = yield* discovery.open(resolver.listener)
  yield* scheduleLookups(session)
  return {
    ...transport,
    dial: (target, events, key) => resolver.dial(target, events, key!),
    listen: (address, host) =>
      Effect.tap(transport.listen(address, host), () =>
        Effect.sync(() => session.announce?.(() => makeAnnouncements(group.name, address, signer)))
      )
  }
})

const checkGroup = (
  group: Group["Service"],
  location: string
): Effect.Effect<void, GroupConfigError> => {
  if (group.security === "plaintext") {
    const reason =
      "discovery requires encrypted links, because any host could otherwise impersonate a member"
    const hint =
      group.keys.size === 0
        ? "create keys with npx quorate keygen --from FILE --out DIR"
        : 'set "security" to "encrypted"'
    return makeConfigError(location, reason, hint)
  }
  if (group.transport === "unary")
    return makeConfigError(
      location,
      'discovery does not support transport "unary"',
      'use "http2" or "tcp"'
    )
  if (new Set([...group.addresses.values()].map(isTlsAddress)).size > 1) {
    const reason = "discovery does not support a mix of TLS and non-TLS nodes"
    return makeConfigError(location, reason, 'set "tls" for all nodes or for none')
  }
  return Effect.void
}

/** Uses real time, like the links do, even if the context has a test clock. */
const scheduleLookups = (session: DiscoverySession): Effect.Effect<void, never, Scope.Scope> => {
  let timer: ReturnType<typeof setTimeout> | undefined
  const lookup = (waitMs: number): void => {
    timer = setTimeout(lookup, waitMs, Math.min(2 * waitMs, LOOKUP_MS_MAX))
    session.lookup()
  }
  return Effect.acquireRelease(
    Effect.sync(() => lookup(LOOKUP_MS_MIN)),
    () => Effect.sync(() => clearTimeout(timer))
  )
}

/** Redirects connections to the addresses in the address book. */
class Resolver {
  readonly listener: DiscoveryListener
  private readonly transport: Transport["Service"]
  private readonly prober: Prober
  private readonly book: AddressBook
  /** The open connections, each with the key of its member in hexadecimal. */
  private readonly connections = new Map<ConnectionEvents, string>()

  constructor(
    transport: Transport["Service"],
    encryption: Encryption,
    { group, self, print }: DiscoveryOptions
  ) {
    const clock = makeClock()
    const reporter = new RateLimitedLogger((line, about) => print("Warn", line, about), clock.nowMs)
    const onWarning = (message: string) => reporter.log(message, { reason: "discovery" })
    const scheme = getScheme(getLinkTarget(group, group.system.members[0]!).address)
    const ids = new Map([...group.keys].map(([id, key]) => [toHex(key), id]))
    this.transport = transport
    this.prober = new Prober({ transport, encryption, clock, limits: LIMITS, onWarning })
    this.book = new AddressBook({
      group: group.name,
      clock,
      random: randomInt,
      verify: transport.verify!,
      probe: (address, done) => this.prober.probe(scheme + address, done),
      onAddressChange: (key, address) => {
        this.disconnect(key, `the node has moved to ${address}`)
        if (self === undefined) return
        const peer = ids.get(key)
        const member = peer === undefined ? `key ${key}` : `node ${peer}`
        print("Info", `member discovered: ${member} at ${address}`, { reason: "discovery", peer })
      }
    })
    for (const key of group.keys.values()) this.book.track(key)
    this.listener = {
      onAnnounced: (it) => void (isAddress(it.address) && this.book.onAnnounced(it)),
      onListed: (address) => void (isAddress(address) && this.book.onListed(address)),
      onWarning
    }
  }

  dial(target: string, events: ConnectionEvents, key: Uint8Array): Connection {
    const found = this.resolve(target, key)
    if (found === undefined) {
      setImmediate(events.onClose, NOT_FOUND)
      return {
        remote: target,
        backlogBytes: 0,
        send: () => {},
        markAuthenticated: () => {},
        close: () => {}
      }
    }
    this.connections.set(events, toHex(key))
    const onClose = (reason: string): void =>
      void (this.connections.delete(events) && events.onClose(reason))
    return this.transport.dial(found, { ...events, onClose })
  }

  close(): void {
    this.prober.close()
  }

  /**
   * Returns the member's discovered address. It also starts tracking the key, since the member may
   * have joined after startup, and passes the configured address to the book as a hint.
   */
  private resolve(target: string, key: Uint8Array): string | undefined {
    const scheme = getScheme(target)
    this.book.track(key)
    this.book.onListed(target.slice(scheme.length))
    const address = this.book.getAddress(key)
    return address === undefined ? undefined : scheme + address
  }

  /**
   * Closes the connections to a member's old address. If the machine there has vanished, it sends
   * no reset, and the connections would stay open until they timed out.
   */
  private disconnect(key: string, reason: string): void {
    for (const [events, member] of [...this.connections]) {
      if (member !== key) continue
      this.connections.delete(events)
      events.onClose(reason)
    }
  }
}

/** Returns `https://`, `tcp://` or the empty string. */
const getScheme = (target: string): string => target.slice(0, target.lastIndexOf("/") + 1)

const makeAnnouncements = (group: string, listen: string, signer: Signer): Array<Announcement> =>
  expandWildcard(listen).map((address) => ({
    address,
    key: signer.publicKey,
    signature: signer.sign(encodeAnnouncementPreimage(group, address))
  }))

/** Expands a wildcard address to the machine's current IPv4 addresses. */
const expandWildcard = (listen: string): ReadonlyArray<string> => {
  const { host, port } = splitHostPort(listen)
  if (host !== "0.0.0.0" && host !== "::") return [listen]
  const external = Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .filter(({ family, internal }) => family === "IPv4" && !internal)
    .map(({ address }) => `${address}:${port}`)
  return external.length === 0 ? [`127.0.0.1:${port}`] : external.slice(0, ANNOUNCED_ADDRESSES_MAX)
}

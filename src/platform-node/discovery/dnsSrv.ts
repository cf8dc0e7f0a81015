/**
 * Discovery through DNS SRV records. The records need not say which member is where, because each
 * host identifies itself in the handshake.
 * @source RFC 2782
 */
import type { SrvRecord } from "node:dns"
import { lookup as lookUpHost, Resolver } from "node:dns/promises"
import { isIP } from "node:net"
import * as Effect from "effect/Effect"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { makeConfigError } from "../../group/errors.ts"
import type { Discovery } from "./discovery.ts"

/** @inline */
interface DnsSrvOptions {
  /**
   * The IP addresses of the DNS servers to ask for the SRV records and for the addresses of their
   * targets, each with an optional port. Targets are then dialed by IP address, so with TLS, set
   * `serverName` unless the certificates contain those addresses.
   * @defaultValue the servers of the operating system
   */
  readonly servers?: ReadonlyArray<string>
}

/**
 * Discovers members through DNS SRV records, which are queried at least every five seconds. A
 * failed lookup is logged and retried, and known addresses stay in use. The layer fails with
 * `GroupConfigError` if `servers` contains an invalid address.
 *
 * @param service the DNS name of the SRV records
 * @param options the DNS servers to query
 * @source RFC 2782
 * @example
 * ```ts
 * import { NodeGroup } from "quorate/platform-node"
 *
 * const discovery = NodeGroup.dnsSrv("_kv._tcp.example.org")
 * const GroupLive = NodeGroup.layerFile("group.json", { discovery })
 * ```
 */
export const dnsSrv = (service: string, { servers }: DnsSrvOptions = {}): Discovery => ({
  open: Effect.fnUntraced(function* ({ onListed, onWarning }) {
    const resolver = new Resolver({ timeout: 2_000, tries: 2 })
    yield* Effect.try({
      try: () => servers && resolver.setServers(servers),
      catch: (error) =>
        makeConfigError(service, getErrorMessage(error), 'use IP addresses in "servers"')
    })
    let state: "idle" | "resolving" | "closed" = "idle"
    yield* Effect.addFinalizer(() =>
      Effect.sync(() => {
        state = "closed"
        resolver.cancel()
      })
    )
    const report = (notify: (text: string) => void, text: string): void => {
      if (state !== "closed") notify(text)
    }
    const warn = (what: string) => (error: unknown) =>
      report(onWarning, `${what} failed: ${getErrorMessage(error)}; check the DNS records`)
    /** Dialing a name would ask the system's resolver, so use the name only if that knows it. */
    const resolveTarget = async (name: string): Promise<ReadonlyArray<string>> => {
      if (servers === undefined || isIP(name) !== 0) return lookUpHost(name).then(() => [name])
      const inBrackets = (addresses: Array<string>) => addresses.map((it) => `[${it}]`)
      return resolver
        .resolve4(name)
        .catch((error) => resolver.resolve6(name).then(inBrackets, () => Promise.reject(error)))
    }
    const list = ({ name, port }: SrvRecord) =>
      resolveTarget(name).then(
        (hosts) => {
          for (const host of hosts) report(onListed, `${host}:${port}`)
        },
        warn(`lookup of SRV target ${name}`)
      )
    const lookup = (): void => {
      if (state !== "idle") return
      state = "resolving"
      void resolver
        .resolveSrv(service)
        .then((records) => Promise.all(records.map(list)), warn("SRV lookup"))
        .finally(() => state === "resolving" && (state = "idle"))
    }
    return { lookup }
  })
})

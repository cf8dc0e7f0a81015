/** Finds the address of a client that reaches a node through the proxies that the node trusts. */
import { BlockList, isIP } from "node:net"

export const FORWARDED_FOR = "x-forwarded-for"

/** The number of entries that are examined, from the right. A client can send thousands. */
const HOPS_MAX = 8

/** Returns the first entry that is neither an IP address nor a CIDR range. */
export const findInvalidProxy = (entries: ReadonlyArray<string> = []): string | undefined =>
  entries.find((entry) => parseRange(entry) === undefined)

export class TrustedProxies {
  private readonly ranges = new BlockList()

  /** @param entries addresses and ranges that have passed {@link findInvalidProxy} */
  constructor(entries: ReadonlyArray<string> = []) {
    for (const entry of entries) this.ranges.addSubnet(...parseRange(entry)!)
  }

  has(address: string): boolean {
    return this.ranges.check(address, isIP(address) === 6 ? "ipv6" : "ipv4")
  }

  /**
   * Returns the rightmost address in an `X-Forwarded-For` header that is not a trusted proxy. Each
   * proxy appends its peer's address, so the client can have written everything further left.
   */
  findClient(header: string | ReadonlyArray<string> | undefined): string | undefined {
    if (header === undefined) return undefined
    for (const entry of String(header).split(",").slice(-HOPS_MAX).reverse()) {
      // Some proxies append the client's port.
      const address = entry.trim().replace(/^\[(.*)\](?::\d+)?$|^([\d.]+):\d+$/, "$1$2")
      if (isIP(address) === 0) return undefined
      if (!this.has(address)) return address
    }
    return undefined
  }
}

const parseRange = (entry: string): [string, number, "ipv4" | "ipv6"] | undefined => {
  const [, address = "", prefix] = /^([^/%]+)(?:\/(\d{1,3}))?$/.exec(entry) ?? []
  const version = isIP(address)
  const bits = version === 6 ? 128 : 32
  if (version === 0 || Number(prefix ?? bits) > bits) return undefined
  return [address, Number(prefix ?? bits), version === 6 ? "ipv6" : "ipv4"]
}

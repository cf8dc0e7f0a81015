import { expect, it } from "vitest"
import { findInvalidProxy, TrustedProxies } from "./trustedProxies.ts"

const proxies = new TrustedProxies(["10.0.0.0/24", "2001:db8::1"])

it("TrustedProxies matches addresses, ranges and IPv4-mapped addresses", () => {
  const addresses = ["10.0.0.9", "::ffff:10.0.0.9", "2001:db8::1", "10.0.1.9", "2001:db8::2"]
  expect(addresses.map((it) => proxies.has(it))).toEqual([true, true, true, false, false])
})

it.each([
  ["192.0.2.1", "192.0.2.1"],
  ["198.51.100.1, 192.0.2.1, 10.0.0.7", "192.0.2.1"],
  ["192.0.2.1:4000", "192.0.2.1"],
  ["[2001:db8::2]:4000", "2001:db8::2"],
  ["192.0.2.1, unknown", undefined],
  ["10.0.0.7", undefined],
  [undefined, undefined]
])("TrustedProxies finds the client of %j", (header, client) => {
  expect(proxies.findClient(header)).toBe(client)
})

it.each(["proxy.example", "10.0.0.0/33", "10.0.0.0/", "::/129", ""])(
  "findInvalidProxy rejects %j",
  (entry) => expect(findInvalidProxy(["::1", "10.0.0.0/8", entry])).toBe(entry)
)

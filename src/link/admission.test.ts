import { assert, describe, expect, it } from "vitest"
import { LIMITS } from "../base/limits.ts"
import { Admission, type PendingHandshake, toAddressKey } from "./admission.ts"

const limits = {
  ...LIMITS,
  connectionsPerAddressMax: 3,
  handshakesOpenPerAddressMax: 2,
  handshakesOpenMax: 3,
  handshakesPerSecond: 10,
  handshakesBurst: 10,
  rateBurstMs: 1_000,
  addressesMax: 4
}

const failOnClose = (): void => assert.fail("this connection stays")
/** Admits a connection from `remote`. Returns the reason if the connection is rejected. */
const connect = (port: Admission, remote: string, atMs: number, close = failOnClose) =>
  port.admitConnection(remote, close, atMs)

describe("Admission: connections", () => {
  it("evicts the least recently used connection without a link at the per-address limit", () => {
    const port = new Admission(limits)
    const closed: Array<string> = []
    const connectFrom = (remote: string) => connect(port, remote, 0, () => void closed.push(remote))
    for (const at of [1, 2, 3]) expect(connectFrom(`10.0.0.1:${at}`)).toBeUndefined()
    expect(connectFrom("10.0.0.2:1")).toBeUndefined()
    port.updateLinkCount("10.0.0.1:1", 1)
    port.touch("10.0.0.1:2")
    expect(connectFrom("::ffff:10.0.0.1:4")).toBeUndefined()
    expect(connectFrom("10.0.0.1:5")).toBeUndefined()
    expect(closed).toEqual(["10.0.0.1:3", "10.0.0.1:2"])
    for (const at of ["::ffff:10.0.0.1:4", "10.0.0.1:5"]) port.updateLinkCount(at, 1)
    expect(connectFrom("10.0.0.1:6")).toBe(
      "connection limit reached and every connection is in use"
    )
    port.updateLinkCount("10.0.0.1:1", -1)
    expect(connectFrom("10.0.0.1:6")).toBeUndefined()
    port.releaseConnection("10.0.0.1:6")
    expect(connectFrom("10.0.0.1:7")).toBeUndefined()
    expect(closed).toEqual(["10.0.0.1:3", "10.0.0.1:2", "10.0.0.1:1"])
  })

  it("evicts only connections from the same address at the per-address limit", () => {
    const port = new Admission(limits)
    const closed: Array<string> = []
    for (const remote of ["b:1", "a:1", "a:2", "a:3", "a:4"])
      connect(port, remote, 0, () => void closed.push(remote))
    expect(closed).toEqual(["a:1"])
  })

  it("evicts the least recently used connections without a link at the total limit", () => {
    const port = new Admission({ ...limits, clientLinksMax: 1, membersMax: 1 })
    const closed: Array<number> = []
    const connectFrom = (i: number) => connect(port, `10.0.0.${i}:1`, 0, () => void closed.push(i))
    for (const i of [0, 1, 2, 3]) connectFrom(i)
    port.updateLinkCount("10.0.0.0:1", 1)
    port.touch("10.0.0.1:1")
    for (const i of [4, 5, 6]) connectFrom(i)
    expect(closed).toEqual([2, 3, 1])
  })

  it("rate-limits connections per address, even if they close immediately", () => {
    const port = new Admission(limits)
    const connectAndClose = (atMs: number): boolean => {
      if (connect(port, "10.0.0.1:1", atMs) !== undefined) return false
      port.releaseConnection("10.0.0.1:1")
      return true
    }
    const at = (atMs: number): number =>
      Array.from({ length: 100 }, () => connectAndClose(atMs)).filter(Boolean).length
    expect([at(5_000), at(5_200), at(60_000)]).toEqual([11, 2, 11])
    expect(connect(port, "10.0.0.1:1", 60_000)).toBe(
      "too many connections from this address (limit: 10 per second)"
    )
  })
})

/** Returns a function that starts a handshake, and the names of the evicted handshakes. */
const makeHandshakes = (port: Admission) => {
  const evicted: Array<string> = []
  const start = (remote: string, reported?: string) =>
    port.admitStream(port.identify(remote, reported), () => evicted.push(reported ?? remote), 0)
  return { start, evicted }
}

describe("Admission: pending handshakes", () => {
  it("limits pending handshakes per address", () => {
    const port = new Admission(limits)
    const { start } = makeHandshakes(port)
    connect(port, "a:1", 0)
    const [first] = [start("a:1"), start("a:1")]
    expect(start("a:1")).toBe("too many pending handshakes from this address (limit: 2)")
    for (let i = 0; i < 2; i++) port.finishHandshake(first as PendingHandshake, true, 0)
    expect(start("a:1")).toBeTypeOf("object")
    expect(port.size().pendingHandshakes).toBe(2)
  })

  it("evicts from the source that holds the most at the total limit, or rejects it", () => {
    const port = new Admission({ ...limits, handshakesOpenPerAddressMax: 3 })
    const { start, evicted } = makeHandshakes(port)
    for (const remote of ["a:1", "b:1", "c:1"]) connect(port, remote, 0)
    for (const remote of ["a:1", "b:1", "b:1"]) start(remote)
    expect(start("b:1")).toBe("too many pending handshakes (limit: 3)")
    expect(start("c:1")).toBeTypeOf("object")
    expect(evicted).toEqual(["b:1"])
    expect(port.size().pendingHandshakes).toBe(3)
  })
})

describe("Admission: failed handshakes", () => {
  it("charges a failed handshake more against the rate limit than a successful one", () => {
    const port = new Admission(limits)
    const attempt = (remote: string, done: boolean): boolean => {
      if (connect(port, remote, 5_000) !== undefined) return false
      const handshake = port.admitStream(port.identify(remote), failOnClose, 5_000)
      port.finishHandshake(handshake as PendingHandshake, done, 5_000)
      port.releaseConnection(remote)
      return true
    }
    const times = (remote: string, done: boolean): number =>
      Array.from({ length: 20 }, () => attempt(remote, done)).filter(Boolean).length
    expect([times("a:1", false), times("b:1", true)]).toEqual([2, 11])
    expect(port.counters).toMatchObject({ failed: 2, rate: 27 })
  })
})

describe("Admission: handshakes on an open connection", () => {
  it("charges every handshake except the first against the connection rate limit", () => {
    const port = new Admission(limits)
    const shakes = (remote: string, times: number, atMs = 5_000): number =>
      Array.from({ length: times }, () => port.recordHandshake(port.identify(remote), atMs)).filter(
        (no) => !no
      ).length
    // Replacement links and links of other groups each use their own connection.
    for (let i = 0; i < 11; i++) {
      expect(connect(port, `a:${i}`, 5_000)).toBeUndefined()
      expect(shakes(`a:${i}`, 1)).toBe(1)
      port.updateLinkCount(`a:${i}`, 1)
      port.releaseConnection(`a:${i}`)
    }
    connect(port, "b:1", 5_000)
    expect(shakes("b:1", 100)).toBe(11)
    expect(port.recordHandshake(port.identify("b:1"), 5_000)).toBe(
      "too many handshakes from this address (limit: 10 per second)"
    )
    expect(connect(port, "b:2", 5_000)).toBe(
      "too many connections from this address (limit: 10 per second)"
    )
    expect([shakes("b:1", 9, 5_300), shakes("b:1", 99, 60_000)]).toEqual([3, 11])
  })
})

describe("Admission behind a trusted proxy", () => {
  const behindProxy = (change: Partial<typeof limits> = {}) => {
    const port = new Admission({ ...limits, addressesMax: 100, handshakesOpenMax: 6, ...change })
    for (let i = 0; i < 100; i++)
      expect(port.admitConnection(`proxy:${i}`, failOnClose, 0, true)).toBeUndefined()
    return { port, ...makeHandshakes(port) }
  }

  it("limits each reported client across connections", () => {
    const { port, start } = behindProxy()
    for (const remote of ["proxy:1", "proxy:2"]) start(remote, "a")
    expect(start("proxy:3", "a")).toMatch(/from this address/)
    expect(start("proxy:3", "b")).toBeTypeOf("object")
    const shake = (i: number) => port.recordHandshake(port.identify(`proxy:${i}`, "a"), 5_000)
    expect(Array.from({ length: 50 }, (_, i) => shake(i)).filter((no) => !no)).toHaveLength(11)
  })

  it("limits each connection if the proxy reports nothing", () => {
    const { start } = behindProxy()
    for (let i = 0; i < 2; i++) start("proxy:1")
    expect(start("proxy:1")).toMatch(/from this address/)
    expect(start("proxy:2")).toBeTypeOf("object")
  })

  it("ignores the reports of other hosts, and never charges a report to a direct host", () => {
    const { port } = behindProxy()
    connect(port, "a:1", 0)
    expect(port.identify("a:1", "b")).toEqual(port.identify("a:1"))
    expect(port.identify("proxy:1", "a").client).not.toBe(port.identify("a:1").client)
  })

  it("shares a full connection among the clients that it multiplexes", () => {
    const { start, evicted } = behindProxy({
      handshakesOpenPerAddressMax: 3,
      handshakesOpenPerConnectionMax: 3
    })
    for (const client of ["a", "b", "b"]) start("proxy:1", client)
    expect(start("proxy:1", "b")).toBe("too many pending handshakes per connection (limit: 3)")
    expect(start("proxy:1", "c")).toBeTypeOf("object")
    expect(evicted).toEqual(["b"])
  })

  it("evicts no other host for a client that forges reports", () => {
    const { port, start, evicted } = behindProxy({ handshakesOpenPerConnectionMax: 2 })
    connect(port, "member:1", 0)
    start("member:1")
    start("proxy:0")
    for (let i = 0; i < 50; i++) start(`proxy:${1 + (i % 2)}`, `forged${i}`)
    expect(evicted).toHaveLength(46)
    expect(evicted.filter((it) => !it.startsWith("forged"))).toEqual([])
  })
})

it("P8: Admission tracks at most addressesMax addresses and keeps those with connections", () => {
  const port = new Admission(limits)
  let closed = false
  connect(port, "stays:0", 0, () => (closed = true))
  for (let i = 0; i < 1_000; i++) {
    connect(port, `10.0.0.${i}:1`, i)
    port.releaseConnection(`10.0.0.${i}:1`)
    expect(port.size().addresses).toBeLessThanOrEqual(limits.addressesMax)
  }
  for (let i = 0; i < 2; i++) connect(port, `stays:${i + 1}`, 2_000)
  connect(port, "stays:3", 2_000)
  expect(closed).toBe(true)
})

it("Admission evicts idle addresses before an older address that is over its rate limit", () => {
  const port = new Admission(limits)
  const visit = (remote: string, atMs: number): boolean => {
    const isAdmitted = connect(port, remote, atMs) === undefined
    port.releaseConnection(remote)
    return isAdmitted
  }
  for (const remote of ["flooder:1", "a:1", "b:1", "c:1"]) visit(remote, 0)
  for (let i = 0; i < 20; i++) visit("flooder:1", 5_000)
  visit("d:1", 5_000)
  expect(port.size().addresses).toBe(2)
  expect(visit("flooder:1", 5_000)).toBe(false)
})

it("Admission delays only the address that exceeds resetsPerSecond", () => {
  const port = new Admission({ ...limits, resetsPerSecond: 5 })
  const waste = (remote: string, atMs: number) =>
    port.recordReset(port.identify(remote).client, atMs)
  for (const remote of ["a:1", "b:1"]) expect(connect(port, remote, 0)).toBeUndefined()
  const waits = Array.from({ length: 9 }, () => waste("a:1", 0))
  expect(waits).toEqual([0, 0, 0, 0, 0, 200, 400, 600, 800])
  expect(connect(port, "a:2", 0)).toMatch(/too many canceled or rejected requests/)
  expect(connect(port, "b:2", 0)).toBeUndefined()
  expect(connect(port, "a:2", 800)).toBeUndefined()
  for (let i = 0; i < 1_000; i++) waste("a:1", 800)
  expect(connect(port, "a:3", 10_700)).toMatch(/too many canceled or rejected requests/)
  expect(connect(port, "a:3", 10_800)).toBeUndefined()
})

it("toAddressKey groups IPv6 addresses by /64 prefix and unwraps IPv4-mapped addresses", () => {
  const names = {
    "127.0.0.1:7001": "127.0.0.1",
    "::ffff:192.0.2.7:7001": "192.0.2.7",
    "2001:db8:1:2:3:4:5:6:7001": "2001:db8:1:2::/64",
    "2001:db8:1:2::6:7001": "2001:db8:1:2::/64",
    "2001:0DB8:1::6:7001": "2001:db8:1:0::/64",
    "fe80::1%eth0:7001": "fe80:0:0:0::/64",
    "::1:7001": "0:0:0:0::/64"
  }
  for (const [remote, address] of Object.entries(names)) expect(toAddressKey(remote)).toBe(address)
})

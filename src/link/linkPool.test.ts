import { describe, expect, it } from "vitest"
import {
  ChannelRecorder,
  makeHello,
  phaseMessage,
  plaintextAcceptor,
  plaintextDialer,
  receivedSequences
} from "../../test/support/harnesses/link.ts"
import { recordMarks } from "../base/coverageMark.ts"
import type { ErrorCode } from "../base/errorCode.ts"
import { LIMITS, type Limits } from "../base/limits.ts"
import type { Connection, ConnectionEvents, Packet } from "../base/ports.ts"
import { Prng } from "../base/prng.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import type { PersistentChannel } from "./linkPool.ts"
import { LinkPool, type LinkTarget } from "./linkPool.ts"

/** One end of a fake connection. Packets are buffered until the test delivers them. */
class End implements Connection {
  readonly remote: string
  backlogBytes = 0
  readonly sent: Array<Packet> = []
  events: ConnectionEvents | undefined
  other: End | undefined
  closed = false
  constructor(remote: string) {
    this.remote = remote
  }
  send(packet: Packet): void {
    if (!this.closed) this.sent.push(packet)
  }
  markAuthenticated(): void {}
  close(): void {
    this.closed = true
  }
  /** Delivers all buffered packets to the other end. */
  deliver(): void {
    for (const packet of this.sent.splice(0)) this.other!.events!.onPacket(packet)
  }
}

/** A fake network of named hosts, with a manual clock and manual packet delivery. */
class Hosts {
  nowMs = 1_000
  flushesScheduled = 0
  readonly hosts = new Map<string, LinkPool>()
  readonly broke: Array<string> = []
  /** The time and the dialing host of each dial. */
  readonly dials: Array<readonly [number, string]> = []
  ends: Array<End> = []
  private readonly prng = new Prng(3)
  readonly limits: Limits
  constructor(limits: Partial<Limits> = {}) {
    this.limits = { ...LIMITS, ...limits }
  }
  host(name: string, limits = this.limits): LinkPool {
    const host = new LinkPool({
      limits,
      clock: { nowMs: () => this.nowMs },
      random: (below) => this.prng.below(below),
      dial: (address, events) => this.dial(name, address, events),
      makeAcceptHandshake: plaintextAcceptor,
      scheduleFlush: () => void this.flushesScheduled++,
      onLinkEnd: (_, end, wasOpen) =>
        this.broke.push(`${wasOpen ? "open" : "opening"}: ${end.text}`)
    })
    this.hosts.set(name, host)
    return host
  }
  private dial(from: string, address: string, events: ConnectionEvents): Connection {
    this.dials.push([this.nowMs, from])
    const near = new End(address)
    near.events = events
    this.ends.push(near)
    const listener = this.hosts.get(address)
    if (listener === undefined) return near
    const far = new End(from)
    near.other = far
    far.other = near
    this.ends.push(far)
    far.events = listener.accept(far)
    return near
  }
  /** Delivers packets until no host has anything left to send. */
  settle(): void {
    for (let moved = true; moved;) {
      moved = false
      for (const host of this.hosts.values()) host.flush()
      for (const end of [...this.ends]) moved = this.move(end) || moved
    }
  }
  private move(end: End): boolean {
    const packets = end.sent.splice(0)
    for (const packet of packets) end.other?.events?.onPacket(packet)
    const over = end.closed || end.other === undefined
    if (!over || !this.ends.includes(end)) return packets.length > 0
    this.ends = this.ends.filter((it) => it !== end && it !== end.other)
    end.events?.onClose(end.closed ? "closed locally" : "connection refused")
    end.other?.events?.onClose("closed by the peer")
    return true
  }
  /** Resets every connection. */
  cut(): void {
    const ends = this.ends.splice(0)
    for (const end of ends) end.events?.onClose("connection reset")
  }
  pass(ms: number): void {
    for (const until = this.nowMs + ms; this.nowMs < until;) {
      this.nowMs += this.limits.tickMs
      for (const host of this.hosts.values()) host.tick()
      this.settle()
    }
  }
}

const target = (address: string): LinkTarget => ({
  name: address,
  address,
  handshake: plaintextDialer
})

class Member extends ChannelRecorder {
  readonly failures: Array<string> = []
  keep: PersistentChannel | undefined
  readonly links: LinkPool
  constructor(links: LinkPool, node: number, group = "g", check?: () => Goodbye | undefined) {
    super({ hello: makeHello(node, { group }), ...(check && { check }) })
    this.links = links
  }
  dials(address: string): this {
    const onDialFailed = (end: { readonly text: string }) => void this.failures.push(end.text)
    this.keep = this.links.openPersistentChannel(target(address), { ...this.port, onDialFailed })
    return this
  }
  offers(): this {
    const { group: name, groupDigest: digest } = this.port.hello()
    this.links.offer({ name, digest }, () => this.port)
    return this
  }
}

/** Creates two hosts that share one group. Host a dials host b. */
const connectTwoHosts = (limits: Partial<Limits> = {}, check?: () => Goodbye | undefined) => {
  const hosts = new Hosts(limits)
  const [hostA, hostB] = [hosts.host("a"), hosts.host("b")]
  const b = new Member(hostB, 2, "g", check).offers()
  const a = new Member(hostA, 1).dials("b")
  hosts.settle()
  return { hosts, hostA, hostB, a, b }
}

describe("LinkPool", () => {
  it("schedules a flush only for a frame that is queued outside a turn", () => {
    const { hosts, hostA, a } = connectTwoHosts()
    hosts.flushesScheduled = 0
    hostA.flush(() => a.channel!.send(phaseMessage(1, 10)))
    expect([hosts.flushesScheduled, hosts.ends[0]!.sent.length]).toEqual([0, 1])
    a.channel!.send(phaseMessage(2, 10))
    expect(hosts.flushesScheduled).toBe(1)
  })

  it("shares one link between groups, with one channel per group", () => {
    const { hosts, hostA, hostB, a, b } = connectTwoHosts()
    const second = new Member(hostB, 7, "h").offers()
    const other = new Member(hostA, 5, "h").dials("b")
    hosts.settle()
    expect([a, b, second, other].map((it) => it.opened.length)).toEqual([1, 1, 1, 1])
    expect(hostA.size).toEqual({ links: 1, channels: 2, targets: 1 })
    other.channel!.send(phaseMessage(1, 10))
    hosts.settle()
    expect([receivedSequences(second), receivedSequences(b)]).toEqual([[1], []])
  })

  it("opens a channel on the existing link when the peer starts the group later", () => {
    const { hosts, hostA, hostB } = connectTwoHosts()
    const early = new Member(hostA, 5, "h").dials("b")
    hosts.settle()
    expect(early.ends.map((end) => end.goodbye?.code)).toEqual(["not_ready"])
    hosts.pass(LIMITS.helloTimeoutMs + LIMITS.redialMsMax)
    expect(early.ends.at(-1)?.goodbye?.code).toBe("wrong_group")
    new Member(hostB, 7, "h").offers()
    hosts.pass(LIMITS.redialRejectedMsMax)
    expect(early.opened.length).toBe(1)
    expect(hosts.dials.length, "over the link there is").toBe(1)
  })

  it("distinguishes the epochs of a group by their digests", () => {
    const hosts = new Hosts()
    const [hostA, hostB] = [hosts.host("a"), hosts.host("b")]
    const digest = (fill: number) => ({ groupDigest: new Uint8Array(32).fill(fill) })
    const [first, second] = [2, 3].map((fill) => {
      const owner = new ChannelRecorder({ hello: makeHello(2, digest(fill)) })
      hostB.offer({ name: "g", digest: digest(fill).groupDigest }, () => owner.port)
      return owner
    })
    const late = new ChannelRecorder({ hello: makeHello(1, digest(3)) })
    hostA.openPersistentChannel(target("b"), { ...late.port, onDialFailed: () => {} })
    hosts.settle()
    expect([first!.opened.length, second!.opened.length, late.opened.length]).toEqual([0, 1, 1])
  })

  it("closes a link and stops dialing when no group needs it", () => {
    const { hosts, hostA, a } = connectTwoHosts()
    a.keep!.close({ code: "canceled", detail: "" })
    hosts.pass(2 * LIMITS.helloTimeoutMs)
    expect(hostA.size).toEqual({ links: 0, channels: 0, targets: 0 })
    expect(hosts.dials.length).toBe(1)
  })
})

describe("LinkPool reconnection", () => {
  it("redials a broken link and reopens its channels", () => {
    const { hosts, a, b } = connectTwoHosts()
    hosts.cut()
    expect([a, b].map((it) => it.ends.map((end) => end.text))).toEqual([
      ["connection reset"],
      ["connection reset"]
    ])
    hosts.pass(100)
    expect([a.opened.length, b.opened.length]).toEqual([2, 2])
  })

  it("redials with exponential backoff and reports each failure while the peer is down", () => {
    const hosts = new Hosts()
    const a = new Member(hosts.host("a"), 1).dials("b")
    hosts.pass(10_000)
    expect(new Set(a.failures)).toEqual(new Set(["connection refused"]))
    const waits = hosts.dials.slice(1).map(([ms], i) => ms - hosts.dials[i]![0])
    expect(Math.max(...waits.slice(0, 1))).toBeLessThanOrEqual(100)
    for (const wait of waits.slice(-5)) expect(wait).toBeGreaterThanOrEqual(500)
    for (const wait of waits) expect(wait).toBeLessThanOrEqual(LIMITS.redialMsMax + 50)
  })

  it.each<[ErrorCode, number]>([
    ["wrong_group", LIMITS.redialRejectedMsMax],
    ["resource_exhausted", LIMITS.redialMsMax]
  ])("reopens a channel with exponential backoff while it is rejected with %s", (code, mostMs) => {
    const { hosts, a } = connectTwoHosts({}, () => ({ code, detail: "why" }))
    const at: Array<number> = []
    for (let seen = 1; at.length < 8; hosts.pass(50)) {
      if (a.ends.length === seen) continue
      seen = a.ends.length
      at.push(hosts.nowMs)
    }
    const waits = at.slice(1).map((ms, i) => ms - at[i]!)
    for (const wait of waits.slice(-2)) expect(wait).toBeGreaterThanOrEqual(mostMs / 2)
    for (const wait of waits) expect(wait).toBeLessThanOrEqual(mostMs + 100)
  })
})

describe("LinkPool link renewal", () => {
  it.each<[string, Partial<Limits>, "dialer" | "acceptor"]>([
    ["by age", { linkRenewMs: 5_000 }, "dialer"],
    ["by sent bytes", { linkBytesMax: 4_000 }, "dialer"],
    ["by received bytes", { linkBytesMax: 4_000 }, "acceptor"]
  ])("migrates channels without losing messages when a link expires (%s)", (_, limits, side) => {
    const marks = recordMarks(() => {
      const { hosts, hostA, a, b } = connectTwoHosts(limits)
      const [sender, receiver] = side === "dialer" ? [a, b] : [b, a]
      const first = a.channel
      for (let i = 1; i <= 80; i++) {
        sender.channel!.send(phaseMessage(i, 100))
        hosts.pass(100)
        receiver.channel?.release()
      }
      expect(a.channel).not.toBe(first)
      expect(receivedSequences(receiver)).toEqual(Array.from({ length: 80 }, (_, i) => i + 1))
      for (const end of a.ends) expect(end.goodbye?.code).toBe("replaced")
      expect(hostA.size.links).toBe(1)
    })
    expect(marks.get("links: channels migrated")).toBeGreaterThan(0)
  })

  /** A long tick interval, which makes it cheap to simulate several days. */
  const slowly: Partial<Limits> = { tickMs: 10_000 }
  const hourMs = 3_600_000

  it("renews a link before its maximum age while keeping the channel open", () => {
    const { hosts, a, b } = connectTwoHosts(slowly)
    for (let hour = 1; hour <= 72; hour++) {
      a.channel!.send(phaseMessage(hour, 100))
      hosts.pass(hourMs)
      b.channel!.release()
      expect([a.channel!.isOpen, b.channel!.isOpen]).toEqual([true, true])
    }
    expect(receivedSequences(b)).toEqual(Array.from({ length: 72 }, (_, i) => i + 1))
    expect([a.opened.length, hosts.dials.length]).toEqual([4, 4])
    expect(hosts.broke.filter((text) => text.includes("maximum age"))).toEqual([])
  })

  it("closes a link at the acceptor after 24 hours if the dialer does not renew it", () => {
    const hosts = new Hosts(slowly)
    const never = { linkRenewMs: Number.POSITIVE_INFINITY, linkAgeMsMax: Number.POSITIVE_INFINITY }
    const b = new Member(hosts.host("b"), 2).offers()
    new Member(hosts.host("a", { ...hosts.limits, ...never }), 1).dials("b")
    hosts.settle()
    hosts.pass(23 * hourMs)
    expect(b.ends).toEqual([])
    hosts.pass(hourMs)
    const text = "replaced: link reached its maximum age; reconnect to renew the session keys"
    expect(b.ends.map((end) => [end.by, end.text])).toEqual([["us", text]])
    hosts.pass(60_000)
    expect(b.opened.length, "the faulty host may dial again, with new keys").toBe(2)
  })

  it("migrates channels to a new link after a GOAWAY", () => {
    const { hosts, a, b } = connectTwoHosts()
    hosts.ends[0]!.events!.onGoAway("the other side takes no new streams")
    hosts.settle()
    expect([a.opened.length, b.opened.length]).toEqual([2, 2])
    expect(a.ends.map((end) => end.goodbye?.code)).toEqual(["replaced"])
    hosts.pass(LIMITS.helloTimeoutMs + 100)
    expect([...hosts.hosts.values()].map(({ size }) => size.links)).toEqual([1, 1])
  })

  it("keeps dialing after a GOAWAY until the peer accepts a new link", () => {
    const { hosts, hostB, a } = connectTwoHosts()
    hosts.hosts.delete("b")
    hosts.ends[0]!.events!.onGoAway("the other side takes no new streams")
    hosts.pass(1_000)
    hosts.hosts.set("b", hostB)
    hosts.pass(2_000)
    expect(a.opened.length).toBe(2)
  })

  it("opens a channel only once if its predecessor closes before the peer answers", () => {
    const { hosts, hostA, hostB, a, b } = connectTwoHosts()
    const [near, far] = hosts.ends
    const displaced = b.channel
    near!.events!.onGoAway("the other side takes no new streams")
    const newNear = hosts.ends[2]!
    // Complete the new link's handshake and deliver the channel opening.
    for (const [end, host] of [
      [newNear, hostB],
      [newNear.other!, hostA],
      [newNear, hostB]
    ] as const) {
      end.deliver()
      host.flush()
    }
    displaced!.close({ code: "replaced", detail: "as nodes do" })
    hostB.flush()
    far!.deliver()
    expect(a.ends.map((end) => end.goodbye?.code)).toEqual(["replaced"])
    hosts.pass(1_000)
    expect([a.opened.length, b.opened.length, b.ends.length]).toEqual([2, 2, 1])
  })

  it("keeps using the old link while the new link rejects the channel", () => {
    let refused: Goodbye | undefined
    const { hosts, hostA, a, b } = connectTwoHosts({ linkRenewMs: 5_000 }, () => refused)
    refused = { code: "resource_exhausted", detail: "1 client is connected" }
    hosts.pass(30_000)
    expect([a.opened.length, a.channel!.isOpen, b.channel!.isOpen]).toEqual([1, true, true])
    expect(hostA.size.links).toBeLessThanOrEqual(2)
    refused = undefined
    hosts.pass(2 * LIMITS.helloTimeoutMs)
    expect(a.opened.length).toBeGreaterThan(1)
  })

  it("does not replace a link that no group needs", () => {
    const { hosts, a } = connectTwoHosts()
    a.keep!.close({ code: "canceled", detail: "" })
    hosts.ends[0]!.events!.onGoAway("the other side takes no new streams")
    hosts.settle()
    expect(hosts.dials.length).toBe(1)
  })

  it("backs off when every new link immediately receives a GOAWAY", () => {
    const { hosts, a } = connectTwoHosts()
    for (let ms = 0; ms < 10_000; ms += 50) {
      for (const end of hosts.ends) if (end.remote === "b") end.events!.onGoAway("come back later")
      hosts.pass(50)
    }
    expect(a.channel!.isOpen).toBe(true)
    expect(hosts.dials.length).toBeGreaterThan(5)
    expect(hosts.dials.length).toBeLessThan(13)
  })

  it("keeps the old link and backs off while new connections are refused", () => {
    const { hosts, hostA, a } = connectTwoHosts({ linkRenewMs: 5_000 })
    hosts.hosts.delete("b")
    hosts.pass(8_000)
    expect(a.channel!.isOpen).toBe(true)
    expect(hostA.size.channels).toBe(1)
    const dials = hosts.dials.length
    expect(dials).toBeGreaterThan(2)
    expect(dials, "with pauses in between").toBeLessThan(15)
  })
})

describe("LinkPool: closing links", () => {
  it("closes a link whose handshake times out or on which no channel opens in time", () => {
    const hosts = new Hosts()
    const links = hosts.host("b")
    const [mute, idle] = [new End("x"), new End("y")]
    const events = [mute, idle].map((end) => links.accept(end))
    events[1]!.onPacket(makeOpeningPacket())
    hosts.pass(LIMITS.helloTimeoutMs + 50)
    expect(hosts.broke).toEqual([
      "opening: deadline_exceeded: handshake timed out",
      "open: replaced: idle link closed: no channel was opened in time"
    ])
    expect(links.size.links).toBe(0)
  })

  it("sends the reason to peers and rejects new links when the host shuts down", () => {
    const { hosts, hostB, a } = connectTwoHosts()
    hostB.close({ code: "not_ready", detail: "node is shutting down" })
    hosts.settle()
    expect(a.ends.map((end) => end.text)).toEqual(["not_ready: node is shutting down"])
    hosts.pass(1_000)
    expect(a.opened.length).toBe(1)
  })
})

const makeOpeningPacket = (): Packet => {
  const ends: Array<End> = []
  const links = new LinkPool({
    limits: LIMITS,
    clock: { nowMs: () => 1 },
    random: () => 0,
    dial: (address) => {
      ends.push(new End(address))
      return ends[0]!
    },
    scheduleFlush: () => {},
    onLinkEnd: () => {}
  })
  new Member(links, 1).dials("b")
  return ends[0]!.sent[0]!
}

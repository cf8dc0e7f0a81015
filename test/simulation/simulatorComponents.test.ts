import { describe, expect, it } from "vitest"
import { Prng } from "../../src/base/prng.ts"
import { runToEnd } from "../../src/base/runToEnd.ts"
import type { Wal, WalListener } from "../../src/server/wal/wal.ts"
import { WalChecker } from "../../src/testing/invariants/checkWal.ts"
import type { Endpoint } from "../../src/testing/simulator/network/endpoints.ts"
import { SimNetwork } from "../../src/testing/simulator/network/simNetwork.ts"
import { SimDisk } from "../../src/testing/simulator/replica/simDisk.ts"
import { EventHash } from "../../src/testing/simulator/time/eventHash.ts"
import { VirtualTime } from "../../src/testing/simulator/time/virtualTime.ts"
import { encodeNumbered, makeRecordingPort } from "./mutations.ts"

const runAll = (time: VirtualTime): void => {
  while (time.next());
}

describe("VirtualTime", () => {
  it("runs events in time order, breaking ties by scheduling order", () => {
    const random = new Prng(1)
    const time = new VirtualTime()
    const planned = Array.from({ length: 2000 }, (_, order) => ({ at: random.below(50), order }))
    const happened: Array<{ at: number; order: number }> = []
    for (const event of planned) time.after(event.at, () => happened.push(event))
    runAll(time)
    expect(happened).toEqual(planned.toSorted((a, b) => a.at - b.at || a.order - b.order))
    expect(time.steps).toBe(2000)
  })

  it("lets an event schedule another event for the same millisecond", () => {
    const time = new VirtualTime()
    const happened: Array<string> = []
    time.after(5, () => {
      happened.push("a")
      time.after(0, () => happened.push(`c at ${time.nowMs}`))
    })
    time.after(5, () => happened.push("b"))
    runAll(time)
    expect(happened).toEqual(["a", "b", "c at 5"])
  })

  it("rejects a delay that is not a non-negative integer", () => {
    const time = new VirtualTime()
    for (const delay of [-1, 0.5, Number.NaN, Number.POSITIVE_INFINITY]) {
      expect(() => time.after(delay, () => {})).toThrow("non-negative integer")
    }
  })
})

describe("EventHash", () => {
  const hashOf = (feed: (hash: EventHash) => unknown): string => {
    const hash = new EventHash()
    feed(hash)
    return hash.digest()
  }

  it("produces different digests for different inputs", () => {
    const digests = new Set<string>()
    const feeds: Array<(hash: EventHash) => void> = [() => {}]
    for (let i = 0; i < 300; i++) feeds.push((hash) => hash.int(i))
    for (let i = 1; i < 50; i++) feeds.push((hash) => hash.int(i * 2 ** 32))
    for (let i = 0; i < 20; i++) feeds.push((hash) => hash.bytes(new Uint8Array(i)))
    for (let i = 0; i < 20; i++) feeds.push((hash) => hash.bytes(Uint8Array.of(1, 2, i, 4, 5)))
    feeds.push((hash) => hash.text("ab"))
    feeds.push((hash) => hash.text("ba"))
    for (const feed of feeds) digests.add(hashOf(feed))
    expect(digests.size).toBe(feeds.length)
  })

  it("depends on the order of its inputs", () => {
    const ab = hashOf((hash) => [hash.int(1), hash.int(2)])
    const ba = hashOf((hash) => [hash.int(2), hash.int(1)])
    expect(ab).not.toBe(ba)
    expect(ab).toMatch(/^[0-9a-f]{16}$/)
  })
})

/** The events of an endpoint, in order. */
type Events = ReadonlyArray<string>

interface Net {
  readonly time: VirtualTime
  readonly network: SimNetwork
  readonly events: ReadonlyMap<Endpoint, Array<string>>
  readonly attach: (endpoint: Endpoint) => void
  readonly send: (from: Endpoint, to: Endpoint, value: number) => boolean
}

const TIMING = { delayMsMax: 20, slowPerMille: 100, slowMsMax: 200, dialMsMax: 30, noticeMsMax: 60 }

const net = (seed: number): Net => {
  const time = new VirtualTime()
  const network = new SimNetwork(time, new Prng(seed), TIMING)
  const events = new Map<Endpoint, Array<string>>()
  return {
    time,
    network,
    events,
    attach: (endpoint) => {
      const mine = events.get(endpoint) ?? []
      events.set(endpoint, mine)
      network.attach(endpoint, makeRecordingPort(endpoint, mine))
    },
    send: (from, to, value) => network.send(from, to, encodeNumbered(value + 1))
  }
}

/** Groups received messages by connection, and asserts that opens and closes alternate. */
const connections = (events: Events): ReadonlyArray<ReadonlyArray<number>> => {
  const all: Array<Array<number>> = []
  let open = false
  for (const what of events) {
    if (what.startsWith("open")) {
      expect(open).toBe(false)
      open = true
      all.push([])
    } else if (what.startsWith("close")) {
      expect(open).toBe(true)
      open = false
    } else {
      expect(open).toBe(true)
      all.at(-1)!.push(Number(what) - 1)
    }
  }
  return all
}

describe("SimNetwork", () => {
  it("preserves order within a connection, and loses only a suffix when it breaks", () => {
    let lost = 0
    for (let seed = 1; seed <= 50; seed++) {
      const { time, network, events, attach, send } = net(seed)
      const random = new Prng(seed)
      network.join(1, 2)
      attach(1)
      attach(2)
      const sent: Array<Array<number>> = []
      for (let at = 0; at < 3000; at += 3) {
        time.after(at, () => {
          const opens = events.get(1)!.filter((what) => what.startsWith("open")).length
          if (send(1, 2, at)) (sent[opens - 1] ??= []).push(at)
          if (random.chance(10)) network.cut(1, 2, random.below(200))
        })
      }
      runAll(time)
      const received = connections(events.get(2)!).flat()
      // Messages arrive at most once and in order, even across connections.
      expect(received).toEqual(received.toSorted((a, b) => a - b))
      expect(new Set(received).size).toBe(received.length)
      for (const connection of sent) {
        const came = connection?.filter((value) => received.includes(value)) ?? []
        expect(came).toEqual(connection?.slice(0, came.length) ?? [])
      }
      lost += sent.flat().length - received.length
      expect(network.lost).toBeGreaterThanOrEqual(sent.flat().length - received.length)
    }
    expect(lost).toBeGreaterThan(100)
  })

  it("reports opens and closes alternately, even after a crash", () => {
    for (let seed = 1; seed <= 50; seed++) {
      const { time, network, events, attach, send } = net(seed)
      const random = new Prng(seed)
      network.join(1, 2)
      attach(1)
      attach(2)
      for (let at = 5; at < 4000; at += 200 + random.below(300)) {
        time.after(at, () => network.detach(2))
        time.after(at + 100, () => {
          events.get(2)!.length = 0
          attach(2)
        })
      }
      for (let at = 0; at < 4000; at += 7) time.after(at, () => void send(2, 1, at))
      runAll(time)
      const ends = connections(events.get(1)!)
      expect(ends.length).toBeGreaterThan(3)
      connections(events.get(2)!)
      expect(
        events
          .get(1)!
          .filter((what) => what.startsWith("open"))
          .at(-1)
      ).toBe("open 2")
    }
  })

  it("reconnects when a partition expires or the network is healed", () => {
    const { time, network, events, attach } = net(3)
    network.join(1, 2)
    attach(1)
    attach(2)
    const openings: Array<number> = []
    const look = (): void => {
      const opens = events.get(2)!.filter((what) => what.startsWith("open")).length
      while (openings.length < opens) openings.push(time.nowMs)
      if (time.nowMs < 9000) time.after(1, look)
    }
    look()
    time.after(1000, () => network.cut(1, 2, 2000))
    time.after(5000, () => network.cut(1, 2, 100_000))
    time.after(6000, () => network.heal())
    runAll(time)
    expect(openings).toHaveLength(3)
    expect(openings[1]).toBeGreaterThanOrEqual(3000)
    expect(openings[2]).toBeGreaterThanOrEqual(6000)
    expect(openings[2]).toBeLessThan(6300)
  })

  it("sends nothing to an endpoint that is not connected", () => {
    const { time, attach, network, send } = net(1)
    network.join(1, 2)
    attach(1)
    runAll(time)
    expect(send(1, 2, 7)).toBe(false)
    expect(send(1, 3, 7)).toBe(false)
    expect(network.isUp(1, 2)).toBe(false)
  })
})

const DISK = { syncMsMax: 10, slowPerMille: 0, slowMsMax: 10 }

describe("SimDisk", () => {
  it("keeps synced bytes and a random prefix of unsynced bytes after a crash", () => {
    const lengths = new Set<number>()
    for (let seed = 1; seed <= 400; seed++) {
      const time = new VirtualTime()
      const disk = new SimDisk(time, new Prng(seed), DISK)
      const first = disk.mount()
      let [synced, late] = [false, false]
      first.append("log", [Uint8Array.of(1, 2, 3)], () => (synced = true))
      runAll(time)
      first.append("log", [Uint8Array.of(4, 5), Uint8Array.of(6, 7, 8)], () => (late = true))
      // Some writes complete synchronously.
      if (late) continue
      expect(disk.unsyncedBytes).toBe(5)
      disk.crash()
      runAll(time)
      const kept = [...disk.mount().read("log")]
      expect([synced, late]).toEqual([true, false])
      expect(kept).toEqual([1, 2, 3, 4, 5, 6, 7, 8].slice(0, kept.length))
      expect(kept.length).toBeGreaterThanOrEqual(3)
      lengths.add(kept.length)
    }
    expect([...lengths].sort()).toEqual([3, 4, 5, 6, 7, 8])
  })

  it("may lose an unsynced new file, or leave it empty, after a crash", () => {
    const found = new Set<string>()
    for (let seed = 1; seed <= 100; seed++) {
      const disk = new SimDisk(new VirtualTime(), new Prng(seed), DISK)
      disk.mount().append("log", [Uint8Array.of(1)], () => {})
      disk.crash()
      const after = disk.mount()
      found.add(
        after
          .list()
          .map((name) => `${name} ${after.read(name).length}`)
          .join()
      )
    }
    expect([...found].sort()).toEqual(["", "log 0", "log 1"])
  })

  it("never invokes a write callback after its process has exited", () => {
    const time = new VirtualTime()
    const disk = new SimDisk(time, new Prng(1), DISK)
    const mounted = disk.mount()
    let finished = 0
    mounted.append("log", [Uint8Array.of(1)], () => finished++)
    expect(finished).toBe(0)
    mounted.close()
    runAll(time)
    expect(finished).toBe(0)
    expect(() => mounted.read("log")).toThrow("crashed process")
  })

  it("rejects concurrent writes to the same file", () => {
    const disk = new SimDisk(new VirtualTime(), new Prng(1), DISK).mount()
    disk.append("log", [Uint8Array.of(1)], () => {})
    disk.append("other", [Uint8Array.of(1)], () => {})
    expect(() => disk.append("log", [Uint8Array.of(2)], () => {})).toThrow("concurrent writes")
  })
})

describe("WalChecker", () => {
  /**
   * Queues records 1 to 4 and an optional checkpoint, makes records 1 and 2 durable, and then
   * simulates a restart that recovers the records in `found`.
   */
  const restarted = (found: ReadonlyArray<number>, checkpoint?: number) => {
    const durable: Array<number> = []
    const broken: Array<string> = []
    const memory = new WalChecker({
      onDurable: ([record]) => durable.push(record![0]!),
      onCheckpoint: () => durable.push(0),
      onViolation: (what) => broken.push(what)
    })
    let listener: WalListener | undefined
    const first = fakeLog([], (given) => (listener = given))
    const log = memory.wrap(first)
    runToEnd(log.replaySteps(() => {}))
    log.listen({ onDurable: () => {}, onFailure: () => {} })
    for (const value of [1, 2, 3, 4]) log.queue(Uint8Array.of(value))
    if (checkpoint !== undefined) log.checkpoint([Uint8Array.of(checkpoint)])
    first.durable = 2
    listener!.onDurable()
    expect(durable).toEqual([1, 2])
    const replayed: Array<number> = []
    runToEnd(memory.wrap(fakeLog(found)).replaySteps((record) => replayed.push(record[0]!)))
    expect(replayed).toEqual(found)
    return { durable, broken }
  }

  it("accepts a recovery of all durable records and a prefix of the rest", () => {
    expect(restarted([1, 2])).toEqual({ durable: [1, 2], broken: [] })
    expect(restarted([1, 2, 3])).toEqual({ durable: [1, 2, 3], broken: [] })
    expect(restarted([1, 2, 3, 4])).toEqual({ durable: [1, 2, 3, 4], broken: [] })
  })

  it("accepts a recovery from a checkpoint that replaces the earlier records", () => {
    expect(restarted([9], 9)).toEqual({ durable: [1, 2, 3, 4, 0], broken: [] })
    expect(restarted([1, 2, 3], 9)).toEqual({ durable: [1, 2, 3], broken: [] })
    expect(restarted([8], 9).broken).toEqual([
      "1 of 2 durable records are missing",
      "record 1 differs from the record that was written"
    ])
  })

  it("accepts either recovery if a checkpoint has the same bytes as the first record", () => {
    expect(restarted([1, 2, 3], 1)).toEqual({ durable: [1, 2, 3], broken: [] })
    expect(restarted([1], 1)).toEqual({ durable: [1, 2, 3, 4, 0], broken: [] })
  })

  it("detects records that are missing, modified or were never written", () => {
    expect(restarted([1]).broken).toEqual(["1 of 2 durable records are missing"])
    expect(restarted([1, 9]).broken).toEqual(["record 2 differs from the record that was written"])
    expect(restarted([1, 2, 4]).broken).toEqual([
      "record 3 differs from the record that was written"
    ])
    expect(restarted([1, 2, 3, 4, 5]).broken).toEqual([
      "recovered 5 records, but only 4 were written"
    ])
  })
})

const fakeLog = (found: ReadonlyArray<number>, listen?: (listener: WalListener) => void) => {
  const log = {
    durable: 0,
    appended: 0,
    *replaySteps(each: (record: Uint8Array) => void) {
      for (const value of found) each(Uint8Array.of(value))
    },
    queue: () => ++log.appended,
    checkpointing: false,
    checkpoint: (parts: Iterable<Uint8Array>) => {
      log.checkpointing = true
      for (const _ of parts);
    },
    listen: (listener: WalListener) => listen?.(listener)
  }
  return log as typeof log & Wal
}

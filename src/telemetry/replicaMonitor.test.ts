import { describe, expect, it } from "vitest"
import type { OpenEffect } from "../server/engine/calls/openCalls.ts"
import { checkCheckpointSize, HealthMonitor } from "./replicaMonitor.ts"

/** Creates a monitor on a fake node, with a manual clock that ticks at a host's rate. */
const watched = () => {
  const calls = { count: 0, newest: 0, oldest: undefined as { number: number } | undefined }
  const effects: Array<OpenEffect> = []
  const engine = {
    isLagging: false,
    leader: 1 as number | undefined,
    pendingCalls: [calls],
    awaitsEffect: false,
    listEffects: () => effects
  }
  const connected = new Set<number>()
  const channelTo = (member: number) => (connected.has(member) ? {} : undefined)
  const node = { isParticipating: true, channelTo }
  const disk = { writingMs: 0 }
  const lines: Array<string> = []
  const report = (line: string): void => void lines.push(line)
  const leaders: Array<number> = []
  const replaced: Array<number> = []
  const onLeaderChange = (by: number, previous?: number): void => {
    leaders.push(by)
    if (previous !== undefined) replaced.push(previous)
  }
  const others = () => [2, 3].map((id) => [id, `node ${id}`] as const)
  const watch = new HealthMonitor({
    endpoint: node,
    status: engine,
    writingMs: () => disk.writingMs,
    others,
    report,
    onLeaderChange
  })
  let atMs = 0
  const tick = (ms: number, step = 50): void => {
    for (const endMs = atMs + ms; atMs < endMs;) watch.tick((atMs += step))
  }
  /** Marks calls `oldest` to `newest` as pending. No call is pending if `oldest` is omitted. */
  const open = (newest: number, oldest?: number): void => {
    calls.newest = newest
    calls.oldest = oldest === undefined ? undefined : { number: oldest }
    calls.count = oldest === undefined ? 0 : newest - oldest + 1
  }
  return { node, engine, effects, connected, disk, lines, leaders, replaced, watch, tick, open }
}

it("checkCheckpointSize warns from 80% of the transfer limit", () => {
  expect(checkCheckpointSize(79, 100)).toBeUndefined()
  expect(checkCheckpointSize(80, 100)).toMatch(/too large for state transfer: 80 bytes/)
})

describe("HealthMonitor", () => {
  it("names a hanging Effect once a minute, and does not blame the peers for it", () => {
    const { engine, effects, lines, watch, tick, open } = watched()
    const running = {
      handler: "p/commit",
      state: "running",
      ageMs: 0,
      attempts: 1,
      starts: 1
    } as const
    effects.push(
      { ...running, key: "a/1", runningMs: 2_000 },
      { ...running, key: "a/2", runningMs: 9_000 }
    )
    engine.awaitsEffect = true
    open(1, 1)
    tick(59_000)
    expect(lines).toEqual([
      "slow Effect: the Effect of p/commit has been running for 9 s (call a/2)",
      expect.stringContaining("cause: an Effect on this node had not finished")
    ])
    expect(watch.waiting).toMatchObject({ effect: 1, awaiting_peers: 0 })
  })

  it("reports leader changes but ignores brief periods without a leader", () => {
    const { engine, leaders, replaced, watch, tick } = watched()
    for (const leader of [1, 1, 0, 0, 1, 0, 3]) {
      engine.leader = leader
      tick(500)
    }
    expect([watch.leader, replaced]).toEqual([3, [1]])
    expect(leaders).toEqual([1, 3])
    engine.leader = 0
    tick(3_000)
    expect([watch.leader, replaced]).toEqual([0, [1]])
    expect(leaders).toEqual([1, 3, 0])
  })

  it("logs when a peer becomes unreachable and reconnects, but ignores short outages", () => {
    const { connected, lines, tick } = watched()
    tick(10_000)
    connected.add(2).add(3)
    tick(100)
    connected.delete(3)
    tick(2_000)
    connected.add(3)
    tick(100)
    expect(lines).toEqual([])
    connected.delete(3)
    tick(20_000)
    expect(lines).toEqual(["peer unreachable: node 3 has been disconnected for 3 s"])
    connected.add(3)
    tick(100)
    expect(lines.slice(1)).toEqual(["peer reconnected: node 3 was unreachable for 20 s"])
  })

  it("attributes waiting calls to the most fundamental cause", () => {
    const { node, engine, disk, watch, tick, open } = watched()
    open(5, 3)
    const reasons = (): unknown => {
      tick(50)
      return Object.entries(watch.waiting).filter(([, count]) => count > 0)
    }
    expect(reasons()).toEqual([["awaiting_peers", 3]])
    engine.leader = 0
    expect(reasons()).toEqual([["no_leader", 3]])
    disk.writingMs = 200
    expect(reasons()).toEqual([["disk", 3]])
    node.isParticipating = false
    expect(reasons()).toEqual([["no_quorum", 3]])
    engine.isLagging = true
    expect(reasons()).toEqual([["catching_up", 3]])
  })

  it("logs nothing while every call completes within a second", () => {
    const { lines, tick, open } = watched()
    for (let newest = 10; newest < 500; newest += 10) {
      open(newest, newest - 9)
      tick(100)
    }
    expect(lines).toEqual([])
  })

  it("logs the causes of slow calls when the slowdown starts and when it ends", () => {
    const { engine, disk, lines, tick, open } = watched()
    tick(2_000)
    open(1, 1)
    engine.leader = 0
    tick(900)
    engine.leader = 2
    disk.writingMs = 60
    tick(1_100)
    const why = "no leader made progress for 850 ms, the disk was writing for 150 ms"
    expect(lines).toEqual([`slow calls: latency exceeds 1000 ms; cause: ${why}`])
    open(1)
    tick(50)
    expect(lines[1]).toMatch(
      /^call latency recovered.*: the disk was writing for 1\d+ ms, no leader made progress for 8/
    )
    tick(5_000)
    expect(lines.length).toBe(2)
  })

  it("reports slow calls under sustained overload, even though calls keep completing", () => {
    const { lines, tick, open } = watched()
    for (let newest = 200; newest < 500; newest += 5) {
      open(newest, newest - 150)
      tick(50)
    }
    expect(lines.length).toBe(1)
    expect(lines[0]).toMatch(/: the group had not responded for/)
  })

  it("attributes slow calls to a process pause when ticks were missed", () => {
    const { lines, tick, open } = watched()
    tick(100)
    open(1, 1)
    tick(100)
    tick(4_000, 4_000)
    expect(lines[0]).toMatch(/: the process was paused for 4000 ms/)
  })
})

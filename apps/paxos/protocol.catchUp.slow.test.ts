/** A lagging node catches up by receiving the missing slots or by state transfer. */
import { describe, expect, it } from "vitest"
import {
  ELECTION_TIMEOUT_MS,
  PaxosGroup,
  RETAINED_SLOTS
} from "../../test/support/stepped/paxosGroup.ts"

describe("a lagging Paxos node", () => {
  it("receives the missing slots from its peers without a state transfer", () => {
    const group = new PaxosGroup(3)
    group.lost.set(3, 20)
    group.put(20)
    expect(group.applied(3)).toBe(0)
    group.later(ELECTION_TIMEOUT_MS)
    expect(group.applied(3)).toBeGreaterThanOrEqual(20)
    expect(group.fetches).toEqual([])
  })

  it("does not count a call as lost when the client is far ahead", () => {
    const group = new PaxosGroup(3)
    group.put(1)
    group.again(3, 5_000, { ackedBelow: 5_000 })
    expect(group.engines.get(3)!.status.counters).not.toHaveProperty("lost")
  })

  it("catches up and keeps the group available after the leader fails", () => {
    const group = new PaxosGroup(3)
    group.lost.set(3, 20)
    group.put(20)
    group.isolate(1)
    group.later(3 * ELECTION_TIMEOUT_MS)
    const before = group.applied(2)
    group.put(1)
    for (const id of [2, 3]) expect(group.applied(id)).toBeGreaterThan(before)
  })

  describe("whose missing slots have been compacted", () => {
    const behind = (): PaxosGroup => {
      const group = new PaxosGroup(3)
      group.lost.set(3, 2 * RETAINED_SLOTS)
      group.put(2 * RETAINED_SLOTS)
      group.later(ELECTION_TIMEOUT_MS)
      expect(group.fetches[0]).toMatchObject({ id: 3 })
      return group
    }

    it("fetches and persists a snapshot, then takes part in quorums again", () => {
      const group = behind()
      group.fetched()
      expect(group.applied(3)).toBeGreaterThanOrEqual(2 * RETAINED_SLOTS)
      group.boot(3)
      expect(group.applied(3)).toBeGreaterThanOrEqual(2 * RETAINED_SLOTS)
      group.reconnect(3)
      group.isolate(2)
      group.put(3)
      expect(group.applied(3)).toBe(group.applied(1))
    })

    it("discards values accepted before the snapshot, which may not have been chosen", () => {
      const group = new PaxosGroup(3)
      group.put(5)
      expect(group.accepted(3)).toContain(5)
      group.lost.set(3, 3 * RETAINED_SLOTS)
      group.put(2 * RETAINED_SLOTS)
      group.later(ELECTION_TIMEOUT_MS)
      group.fetched()
      const applied = group.applied(3)
      expect(applied).toBeGreaterThanOrEqual(2 * RETAINED_SLOTS)
      expect(group.accepted(3).filter((slot) => slot < applied)).toEqual([])
    })

    it("retries the state transfer if no peer has the snapshot, and after a restart", () => {
      const group = behind()
      const first = group.fetches.length
      group.fetched("no peer can provide the snapshot")
      group.later(ELECTION_TIMEOUT_MS)
      const second = group.fetches.length
      expect(second).toBeGreaterThan(first)
      group.boot(3)
      group.reconnect(3)
      group.later(ELECTION_TIMEOUT_MS)
      expect(group.fetches.length).toBeGreaterThan(second)
      group.fetched()
      expect(group.applied(3)).toBeGreaterThanOrEqual(2 * RETAINED_SLOTS)
    })
  })
})

it("a Paxos leader that receives the previous epoch's state proposes after that state", () => {
  const [previous, group] = [new PaxosGroup(3), new PaxosGroup(3)]
  previous.put(5)
  const snapshot = previous.snapshot(1)
  for (const id of group.ids) group.transferState(id, snapshot)
  group.again(1, 6)
  expect(group.applied(1)).toBe(snapshot.index + 1)
})

it("a Paxos node that has fetched a snapshot offers it to other lagging nodes", () => {
  const group = new PaxosGroup(5)
  group.lost.set(4, 2 * RETAINED_SLOTS)
  group.put(2 * RETAINED_SLOTS - 10)
  group.isolate(5)
  group.put(10)
  group.later(ELECTION_TIMEOUT_MS)
  group.fetched()
  expect(group.applied(4)).toBeGreaterThanOrEqual(2 * RETAINED_SLOTS)
  expect(group.applied(5)).toBeLessThan(2 * RETAINED_SLOTS)
  group.link(4, 5)
  group.later(ELECTION_TIMEOUT_MS)
  group.fetched()
  expect(group.applied(5)).toBeGreaterThanOrEqual(2 * RETAINED_SLOTS)
})

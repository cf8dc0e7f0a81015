/** Tests how a host schedules turns and ticks among its nodes. */
import { assert, describe, it, onTestFinished, vi } from "vitest"
import { eventually } from "../../../test/support/eventually.ts"
import { makeMemoryNetwork } from "../../../test/support/network/memoryTransport.ts"
import { LIMITS } from "../../base/limits.ts"
import type { Group } from "../../group/Group.ts"
import { STOPPING } from "../../server/endpoint.ts"
import { Host, type HostedReplica } from "./host.ts"

const makeHost = (): Host => {
  const { transport } = makeMemoryNetwork()
  const print = (): void => {}
  return new Host({ limits: LIMITS, transport, name: "host", print })
}

/** Adds a fake node that needs `turns` turns to finish its work. */
const addNode = (host: Host, log: Array<string>, name: string, turns: number): HostedReplica => {
  let left = turns
  const node: HostedReplica = {
    groups: [{ name } as Group["Service"]],
    isChanging: false,
    dialer: { dial: () => assert.fail("nobody dials") },
    drain: () => {
      log.push(name)
      if (--left > 0) host.wake(node)
    },
    tick: () => {},
    isIdle: false
  }
  host.join(node)
  return node
}

describe("Host", () => {
  it("drains every node that has work once per turn", async () => {
    const host = makeHost()
    const log: Array<string> = []
    const busy = addNode(host, log, "busy", 5)
    const other = addNode(host, log, "other", 2)
    const idle = addNode(host, log, "idle", 1)
    host.wake(busy)
    host.wake(other)
    await eventually(() => assert.isAtLeast(log.length, 7))
    assert.deepEqual(log, ["busy", "other", "busy", "other", "busy", "busy", "busy"])
    host.close(STOPPING)
    host.leave(busy)
    assert.strictEqual(host.size, 2)
    for (const node of [other, idle]) host.leave(node)
  })

  it("ticks once per second while idle, and resumes the normal rate after a turn", async () => {
    vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] })
    onTestFinished(() => void vi.useRealTimers())
    const host = makeHost()
    const log: Array<string> = []
    const node = Object.assign(addNode(host, log, "node", 1), { tick: vi.fn(), isIdle: false })
    const ticksIn = (ms: number): number => {
      node.tick.mockClear()
      vi.advanceTimersByTime(ms)
      return node.tick.mock.calls.length
    }
    assert.strictEqual(ticksIn(1_000), 20)
    node.isIdle = true
    assert.strictEqual(ticksIn(10_000), 10)
    node.isIdle = false
    host.wake(node)
    await eventually(() => assert.lengthOf(log, 1))
    assert.strictEqual(ticksIn(1_000), 20)
    host.leave(node)
    assert.strictEqual(ticksIn(1_000), 0)
  })
})

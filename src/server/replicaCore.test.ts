import { describe, expect, it } from "vitest"
import {
  bracha,
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../test/support/stepped/jsonProtocol.ts"
import { MemoryDisk } from "../../test/support/storage/memoryDisk.ts"
import { LIMITS } from "../base/limits.ts"
import type { Disk, DiskFailure } from "../base/ports.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Engine } from "./engine/engine.ts"
import type { Input } from "./engine/types/input.ts"
import type { Output } from "./engine/types/output.ts"
import type { CoreOptions } from "./node.ts"
import { makeCore } from "./node.ts"
import { READ_RETRY_BUDGET_MS, type ReplicaCore } from "./replicaCore.ts"
import { Wal } from "./wal/wal.ts"

/** A disk whose writes stay pending until the test completes them. */
class SlowDisk extends MemoryDisk {
  readonly writes: Array<(failure?: DiskFailure) => void>

  constructor() {
    const writes: Array<(failure?: DiskFailure) => void> = []
    super({ later: (run) => writes.push(() => run()) })
    this.writes = writes
  }
}
class BrokenDisk extends SlowDisk {
  override append(
    _: string,
    __: ReadonlyArray<Uint8Array>,
    done: (failure: DiskFailure) => void
  ): void {
    this.writes.push(() => done("no space left"))
  }
}

const openLog = (disk: Disk): Wal => {
  const storeId = new Uint8Array(16)
  const log = Wal.open({ disk, limits: LIMITS, init: true, storeId, owner: "node 1" })
  if (!(log instanceof Wal)) throw new Error(log.reason)
  return log
}

const nodeOn = (
  wal: Wal | undefined,
  overrides: Partial<Pick<CoreOptions, "limits" | "decorateEngine" | "protocols">> = {},
  nowMs = (): number => 2_000
) => {
  const out: Array<string> = []
  let wakes = 0
  const {
    core: node,
    engine,
    accounts
  } = makeCore({
    self: 1,
    system: makeQuorumSystem([1, 2, 3, 4], "byzantine"),
    protocols: overrides.protocols ?? [bracha],
    limits: overrides.limits ?? LIMITS,
    wal,
    isEffect: () => false,
    decorateEngine: overrides.decorateEngine,
    ports: {
      clock: { nowMs },
      sendToPeer: (peer, message) => out.push(`${message.kind} to ${peer}`),
      sendToClient: (route, reply) => out.push(`${reply.code ?? "answer"} to client ${route}`),
      run: () => out.push("run"),
      interrupt: () => out.push("interrupt"),
      report: (what) => out.push(what),
      halt: (reason) => out.push(`halt: ${reason}`),
      wake: () => wakes++,
      wakeAt: () => {}
    }
  })
  const take = () => out.splice(0)
  return { node, engine, accounts, take, wakes: () => wakes }
}
const broadcast = makeRequest("rb", "broadcast", { text: "a" })
const up = (node: ReplicaCore, peer: number) => {
  node.peerUp(peer, `store ${peer}`)
  node.receive(peer, { kind: "retransmit", sequence: 0 })
}

it("ReplicaCore fails to boot, without reporting data loss, if replay halts its engine", () => {
  const disk = new SlowDisk()
  const { node } = nodeOn(openLog(disk))
  node.boot()
  node.handleClientMessage(7, broadcast)
  node.drain()
  disk.writes.shift()!()
  const decorateEngine = (engine: Engine): Engine =>
    Object.create(engine, { step: { value: () => [{ kind: "halt", reason: "too old" }] } })
  const problem = nodeOn(openLog(disk), { decorateEngine }).node.boot()
  expect([problem?.reason, problem?.dataLoss]).toEqual(["too old", undefined])
})

it("ReplicaCore makes inherited gaps durable before it has begun, and sends nothing", () => {
  const disk = new SlowDisk()
  const { node, take } = nodeOn(openLog(disk))
  node.boot(false)
  up(node, 2)
  expect(node.inheritGaps(1, 2)).toBe(false)
  node.drain()
  disk.writes.shift()!()
  node.drain()
  expect([node.inheritGaps(1, 2), take()]).toEqual([true, ["gap"]])
  const restarted = nodeOn(openLog(disk))
  restarted.node.boot()
  expect(restarted.engine.status.gaps).toBe(2)
})

it("ReplicaCore syncs a deferred record once it has waited for a whole tick", () => {
  const disk = new SlowDisk()
  const wal = openLog(disk)
  const { node } = nodeOn(wal)
  node.boot()
  wal.queue(Uint8Array.of(1), true)
  const writes = [1, 2].map(() => {
    node.tick()
    node.drain()
    return disk.writes.length
  })
  expect(writes).toEqual([0, 1])
})

describe("ReplicaCore durability barrier", () => {
  it("P11: holds a message until its WAL record and all earlier records are durable", () => {
    const disk = new SlowDisk()
    const { node, take } = nodeOn(openLog(disk))
    node.boot()
    up(node, 2)
    node.drain()
    expect(take()).toEqual(["retransmit to 2", "rewind to 2"])
    node.handleClientMessage(7, broadcast)
    node.drain()
    expect(take()).toEqual([])
    expect(node.queues()["durability_barrier"]).toBeGreaterThan(0)
    disk.writes.shift()!()
    node.drain()
    expect(take()).toEqual(["phase to 2"])
    expect(node.queues()["durability_barrier"]).toBe(0)
  })

  it.each([true, false])(
    "P11: does not apply a decision before the node's own vote is durable (sendBeforeSync: %s)",
    (sendBeforeSync) => {
      const applied: Array<unknown> = []
      // The node's own vote is sufficient to decide a slot.
      const alone = makeProtocol(
        "alone",
        {
          submit: ["multiparty", ({ forward }) => forward.vote({ slot: 1 })],
          vote: [
            "phase",
            {
              lane: "slots",
              index: ({ slot }: { slot: number }) => slot,
              each: ({ message, apply }: any) => apply(message)
            }
          ]
        },
        {
          lanes: { slots: { window: 4 } },
          stateMachine: {
            command: jsonCodec,
            initial: () => ({}),
            apply: (_, command) => void applied.push(command),
            sendBeforeSync
          }
        }
      )
      const disk = new SlowDisk()
      const { node } = nodeOn(openLog(disk), { protocols: [alone] })
      node.boot()
      node.handleClientMessage(7, makeRequest("alone", "submit", {}))
      node.drain()
      expect(applied).toEqual([])
      disk.writes.shift()!()
      node.drain()
      expect(applied).toEqual([{ slot: 1 }])
    }
  )

  it("P11: holds a reply for a record that mixes deferrable entries with other entries", () => {
    const { session, index } = broadcast
    const body = new Uint8Array(0)
    const entries = [
      { kind: "heard", node: 2, sequence: 1 },
      { kind: "final", session, index, body }
    ] as const
    const outputs: ReadonlyArray<Output> = [
      { kind: "store", record: { entries } },
      { kind: "reply", route: 7, reply: { kind: "reply", session, index, body } }
    ]
    const decorateEngine = (engine: Engine): Engine => {
      const step = (input: Input) => (input.kind === "request" ? outputs : engine.step(input))
      return Object.create(engine, { step: { value: step } })
    }
    const disk = new SlowDisk()
    const { node, take } = nodeOn(openLog(disk), { decorateEngine })
    node.boot()
    node.handleClientMessage(7, broadcast)
    node.drain()
    expect(take()).toEqual([])
    disk.writes.shift()!()
    node.drain()
    expect(take()).toEqual(["answer to client 7"])
  })

  it("holds a sendBeforeSync message while a replaced message's record is not durable", () => {
    const slots = { lane: "slots", index: ({ slot }: { slot: number }) => slot }
    const rounds = { lane: "rounds", index: () => 1, round: ({ slot }: { slot: number }) => slot }
    const protocol = makeProtocol(
      "replacing",
      {
        submit: [
          "multiparty",
          ({ call: { index: slot }, forward }) => [forward.vote({ slot }), forward.status({ slot })]
        ],
        vote: ["phase", { ...slots, sendBeforeSync: true, each: () => [] }],
        status: ["phase", { ...rounds, each: () => [] }]
      },
      { lanes: { slots: { window: 4 }, rounds: { rounds: "latest" } } }
    )
    const disk = new SlowDisk()
    const { node, take } = nodeOn(openLog(disk), { protocols: [protocol] })
    node.boot()
    up(node, 2)
    node.drain()
    take()
    const countsAroundSync = (index: number) => {
      node.handleClientMessage(7, makeRequest("replacing", "submit", {}, { index }))
      node.drain()
      const before = take().length
      while (disk.writes.length > 0) disk.writes.shift()!()
      node.drain()
      return [before, take().length]
    }
    expect(countsAroundSync(1)).toEqual([1, 1])
    // The second status replaces the first.
    expect(countsAroundSync(2)).toEqual([0, 2])
  })

  it("lets a sendBeforeSync message overtake a reply that is waiting for the disk", () => {
    const protocol = makeProtocol(
      "overtaking",
      {
        submit: [
          "multiparty",
          ({ call, reply, forward }) => (call.index === 1 ? reply({}) : forward.vote({}))
        ],
        vote: ["phase", { lane: "slots", index: () => 1, sendBeforeSync: true, each: () => [] }]
      },
      { lanes: { slots: { window: 4 } } }
    )
    const { node, take } = nodeOn(openLog(new SlowDisk()), { protocols: [protocol] })
    node.boot()
    up(node, 2)
    node.drain()
    take()
    for (const index of [1, 2])
      node.handleClientMessage(7, makeRequest("overtaking", "submit", {}, { index }))
    node.drain()
    expect(take()).toEqual(["phase to 2"])
  })

  it("writes all records of a turn as one group commit", () => {
    const disk = new SlowDisk()
    const { node } = nodeOn(openLog(disk))
    node.boot()
    for (let index = 1; index <= 10; index++) node.handleClientMessage(7, { ...broadcast, index })
    node.drain()
    expect(disk.writes).toHaveLength(1)
    disk.writes.shift()!()
    node.drain()
    expect(node.queues()["durability_barrier"]).toBe(0)
  })

  it("does not send a held phase message over a replacement link until it is requested", () => {
    const disk = new SlowDisk()
    const { node, take } = nodeOn(openLog(disk))
    node.boot()
    up(node, 2)
    node.handleClientMessage(7, broadcast)
    node.drain()
    take()
    node.peerDown(2)
    node.peerUp(2, "store 2")
    disk.writes.shift()!()
    node.drain()
    expect(take()).toEqual(["retransmit to 2"])
    node.receive(2, { kind: "retransmit", sequence: 0 })
    node.drain()
    expect(take()).toEqual(["rewind to 2", "phase to 2"])
  })

  it("does not send a response that was meant for a closed link over its replacement", () => {
    const disk = new SlowDisk()
    const limits = { ...LIMITS, drainInputsMax: 2 }
    const { node, take } = nodeOn(openLog(disk), { limits })
    node.boot()
    node.handleClientMessage(7, broadcast)
    node.drain()
    disk.writes.shift()!()
    up(node, 2)
    node.peerDown(2)
    node.peerUp(2, "store 2")
    node.drain()
    expect(take()).toEqual([])
    disk.writes.shift()!()
    node.drain()
    expect(take()).toEqual(["retransmit to 2"])
  })

  it("P8: bounds the held outputs and rejects further calls while the disk is stalled", () => {
    const limits = { ...LIMITS, inboxMax: 8, drainInputsMax: 8 }
    const { node, take } = nodeOn(openLog(new SlowDisk()), { limits })
    node.boot()
    for (let i = 0; i < 50; i++) {
      node.handleClientMessage(7, { ...broadcast, ackedBelow: 1, body: Uint8Array.of(123) })
      node.handleClientMessage(7, broadcast)
      node.drain()
    }
    expect(node.queues()["durability_barrier"]).toBeLessThanOrEqual(16)
    expect(take()).toContain("resource_exhausted to client 7")
  })

  it("releases nothing and halts the node when a WAL write fails", () => {
    const disk = new BrokenDisk()
    const { node, take } = nodeOn(openLog(disk))
    node.boot()
    up(node, 2)
    node.handleClientMessage(7, broadcast)
    node.drain()
    take()
    disk.writes.shift()!()
    node.drain()
    expect(take()).toEqual(["halt: failed to write to the write-ahead log: no space left"])
  })

  it("releases outputs immediately without a WAL, and rejects sessions from before boot", () => {
    const { node, take } = nodeOn(undefined)
    node.boot()
    expect(node.expiryWatermarkMs).toBe(2_000 + LIMITS.sessionAheadMsMax)
    node.handleClientMessage(7, broadcast)
    node.drain()
    expect(take()).toEqual(["session_expired to client 7"])
  })
})

describe("ReplicaCore inbox", () => {
  it("rejects calls with resource_exhausted when it is full", () => {
    const { node, take } = nodeOn(undefined, {
      limits: { ...LIMITS, inboxMax: 2, drainInputsMax: 2 }
    })
    node.boot()
    for (let i = 0; i < 3; i++) node.handleClientMessage(7, broadcast)
    expect(take()).toEqual(["resource_exhausted to client 7"])
  })

  it("schedules one wakeup per turn and drains a backlog over several turns", () => {
    const { node, wakes } = nodeOn(undefined, {
      limits: { ...LIMITS, inboxMax: 10, drainInputsMax: 2 }
    })
    node.boot()
    for (let i = 0; i < 5; i++) node.handleClientMessage(7, broadcast)
    expect(wakes()).toBe(1)
    expect([node.drain(), node.drain(), node.drain()]).toEqual([true, true, false])
    expect(wakes()).toBe(3)
  })

  it("P8: drains a large backlog of peer messages, which it cannot reject, in few turns", () => {
    const { node } = nodeOn(undefined, { limits: { ...LIMITS, inboxMax: 10, drainInputsMax: 2 } })
    node.boot()
    for (let i = 0; i < 1_000; i++) node.receive(2, { kind: "progress", received: 0, finished: 0 })
    let turns = 1
    while (node.drain()) turns++
    expect(turns).toBeLessThan(10)
  })

  it("produces no output from queued inputs after stop", () => {
    const { node, take } = nodeOn(undefined)
    node.boot()
    up(node, 2)
    node.stop()
    node.drain()
    expect(take()).toEqual([])
  })
})

it("ReplicaCore.isDrained is true only while no call is pending", () => {
  const { node } = nodeOn(openLog(new SlowDisk()))
  node.boot()
  expect(node.isDrained).toBe(true)
  node.handleClientMessage(7, broadcast)
  node.drain()
  expect(node.isDrained).toBe(false)
})

describe("ReplicaCore.boot", () => {
  it("retransmits the messages that were persisted before a restart", () => {
    const disk = new SlowDisk()
    const first = nodeOn(openLog(disk))
    first.node.boot()
    first.node.handleClientMessage(7, broadcast)
    first.node.drain()
    disk.writes.shift()!()
    const second = nodeOn(openLog(disk))
    second.node.boot()
    up(second.node, 2)
    second.node.drain()
    expect(second.take()).toEqual(["retransmit to 2", "rewind to 2"])
    // The node first persists that node 2 may receive messages that it lacked at startup.
    disk.writes.shift()!()
    second.node.drain()
    expect(second.take()).toEqual(["phase to 2"])
  })

  it("fails if a WAL record has an unknown version", () => {
    const disk = new SlowDisk()
    openLog(disk).append(Uint8Array.of(99))
    disk.writes.shift()!()
    const { node } = nodeOn(openLog(disk))
    expect(node.boot()).toMatchObject({ location: "log record 1" })
  })
})

it("ReplicaCore fetches no parents from a member that has used up its work budget", () => {
  const message = {
    kind: "retransmitByDigest",
    lane: "a",
    index: 1,
    body: new Uint8Array(32)
  } as const
  const fetches = [2, 3].map((to): Output => ({ kind: "send", to, message }))
  const decorateEngine = (engine: Engine): Engine => {
    const step = (input: Input) => (input.kind === "oneWay" ? fetches : engine.step(input))
    return Object.create(engine, { step: { value: step } })
  }
  const { node, accounts, take } = nodeOn(undefined, { decorateEngine })
  node.boot()
  for (const peer of [2, 3]) up(node, peer)
  node.drain()
  take()
  accounts.charge(2, LIMITS.workBurst)
  node.receive(2, { kind: "rewind", sequence: 1 })
  node.handleClientMessage(7, { kind: "oneWay", method: 1, body: new Uint8Array(0) })
  node.drain()
  expect(take().filter((it) => it.startsWith(message.kind))).toEqual(["retransmitByDigest to 3"])
})

describe("ReplicaCore turns", () => {
  /** Returns a node whose engine takes 1 ms to process each input. */
  const slowNode = () => {
    let now = 2_000
    const decorateEngine = (engine: Engine): Engine => {
      const step = (input: Input) => {
        now++
        return engine.step(input)
      }
      return Object.create(engine, { step: { value: step } })
    }
    const { node } = nodeOn(undefined, { decorateEngine }, () => now)
    node.boot()
    return node
  }

  it("ends a turn when its time budget is spent, and defers the remaining inputs", () => {
    const node = slowNode()
    for (let i = 1; i <= 300; i++)
      node.handleClientMessage(7, { kind: "oneWay", method: i, body: new Uint8Array(0) })
    expect(node.drain()).toBe(true)
    const left = node.queues()["inbox"]!
    expect(left).toBeGreaterThanOrEqual(300 - 2 * 64)
    expect(left).toBeLessThan(300)
    let turns = 1
    while (node.drain()) turns++
    expect(turns).toBeGreaterThanOrEqual(2)
    expect(node.queues()["inbox"]).toBe(0)
  })

  it("checks the time budget more often when messages are large", () => {
    const node = slowNode()
    for (let i = 1; i <= 20; i++)
      node.handleClientMessage(7, { kind: "oneWay", method: i, body: new Uint8Array(100_000) })
    expect(node.drain()).toBe(true)
    expect(node.queues()["inbox"]).toBe(20 - LIMITS.turnMs)
  })
})

it.each([5, 0])("ReplicaCore spreads durable decisions over turns of %d ms", (turnMs) => {
  const perTurn = Math.max(turnMs, 1)
  // Executing a decision takes 1 ms.
  let executed = 0
  const decorateEngine = (engine: Engine): Engine => {
    const step = (input: Input): ReadonlyArray<Output> => {
      if (input.kind === "durable") executed = input.token
      if (input.kind !== "tick") return engine.step(input)
      return Array.from({ length: 4 * perTurn }, (_, i) => ({
        kind: "barrier",
        token: i + 1
      }))
    }
    return Object.create(engine, { step: { value: step } })
  }
  const options = { decorateEngine, limits: { ...LIMITS, turnMs } }
  const { node } = nodeOn(openLog(new SlowDisk()), options, () => 2_000 + executed)
  node.boot()
  node.tick()
  const progress: Array<number> = []
  while (node.drain()) progress.push(executed)
  expect([...progress, executed]).toEqual([0, 1, 2, 3, 4].map((turns) => turns * perTurn))
})

it("ReplicaCore spends at most READ_RETRY_BUDGET_MS per tick on retrying waiting reads", () => {
  let [atMs, retries] = [2_000, 0]
  const decorateEngine = (engine: Engine): Engine => {
    const step = (input: Input) => {
      if (input.kind !== "retryReads") return engine.step(input)
      retries++
      atMs += 12
      return []
    }
    return Object.create(engine, { readsDue: { value: true }, step: { value: step } })
  }
  const { node } = nodeOn(undefined, { decorateEngine }, () => atMs)
  node.boot()
  for (let ticks = 0; ticks < 100; ticks++) {
    node.tick()
    for (let turns = 0; turns < 3; turns++) node.drain()
  }
  expect(retries).toBe(Math.ceil((100 * READ_RETRY_BUDGET_MS) / 12))
})

/** P11: A node sends nothing until the WAL records that it depends on are durable. */

import { describe, expect, it } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import { Prng } from "../../../src/base/prng.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import type { WalEntry } from "../../../src/server/engine/types/walRecord.ts"
import { makeCore } from "../../../src/server/node.ts"
import type { ReplicaCore } from "../../../src/server/replicaCore.ts"
import { RecentBodies } from "../../../src/server/wal/recentBodies.ts"
import { decodeRecord } from "../../../src/server/wal/recordCodec.ts"
import { Wal } from "../../../src/server/wal/wal.ts"
import { getMethodId, type PeerMessage, type Reply } from "../../../src/wire/messages/message.ts"
import { broadcastRequest, echo } from "../../support/stepped/engineHelpers.ts"
import { bracha, jsonCodec } from "../../support/stepped/jsonProtocol.ts"
import { MemoryDisk } from "../../support/storage/memoryDisk.ts"

/** A node whose disk writes complete only when the test runs the callbacks in `writes`. */
class ManualDiskNode {
  readonly core: ReplicaCore
  readonly left: Array<PeerMessage | Reply> = []
  readonly writes: Array<() => void> = []
  private readonly disk = new MemoryDisk({ later: (run) => this.writes.push(run) })
  private readonly log: Wal

  constructor(protocol = bracha) {
    const open = { disk: this.disk, limits: LIMITS, init: true, owner: "node 1" }
    const wal = Wal.open({ ...open, storeId: new Uint8Array(16) })
    if (!(wal instanceof Wal)) throw new Error(wal.reason)
    this.log = wal
    this.core = makeCore({
      self: 1,
      system: makeQuorumSystem([1, 2, 3, 4], "byzantine"),
      protocols: [protocol],
      limits: LIMITS,
      wal,
      isEffect: () => false,
      ports: {
        clock: { nowMs: () => 2_000 },
        sendToPeer: (_, message) => this.left.push(message),
        sendToClient: (_, reply) => this.left.push(reply),
        run: () => {},
        interrupt: () => {},
        report: () => {},
        halt: (reason) => expect.unreachable(reason),
        wake: () => {},
        wakeAt: () => {}
      }
    }).core
    this.core.boot()
  }

  /** Returns the WAL entries that would survive a crash at this point. */
  durable(): ReadonlyArray<WalEntry> {
    const entries: Array<WalEntry> = []
    const open = { disk: this.disk, limits: LIMITS, init: false, owner: "node 1" }
    const log = Wal.open({ ...open, storeId: this.log.storeId })
    if (!(log instanceof Wal)) throw new Error(log.reason)
    let count = 0
    const repeats = new RecentBodies()
    log.replay((record) => {
      if (++count <= this.log.durable) entries.push(...decodeRecord(record, repeats)!.entries)
    })
    return entries
  }
}

describe("P11: persist before send", () => {
  it("persists every message and reply before sending it, at any disk speed", () => {
    let [messages, answers] = [0, 0]
    for (let seed = 1; seed <= 15; seed++) {
      const random = new Prng(seed)
      const node = new ManualDiskNode()
      for (const peer of [2, 3, 4]) {
        node.core.peerUp(peer, `store ${peer}`)
        node.core.receive(peer, { kind: "retransmit", sequence: 0 })
      }
      for (let i = 1; i <= 12; i++) {
        node.core.handleClientMessage(7, broadcastRequest(i))
        for (const peer of [2, 3, 4]) {
          const body = jsonCodec.encode({ text: `m${i}` })
          const vote = { index: i, body, method: getMethodId("rb/ready") }
          if (random.chance(900)) node.core.receive(peer, echo(i, vote))
        }
        node.core.drain()
        while (random.chance(400)) node.writes.shift()?.()
        const durable = node.durable()
        for (const message of node.left.splice(0)) {
          if (message.kind === "phase") {
            messages++
            expect(durable).toContainEqual(expect.objectContaining({ sequence: message.sequence }))
          } else if (message.kind === "reply") {
            answers++
            const { index, body } = message
            expect(durable).toContainEqual(expect.objectContaining({ kind: "final", index, body }))
          }
        }
      }
    }
    expect(messages).toBeGreaterThan(100)
    expect(answers).toBeGreaterThan(100)
  })

  it("sends a sendBeforeSync message without an fsync, but never out of order", () => {
    const methods = bracha.methods.map((method) => {
      const handler = method.handler as object
      return method.name === "echo"
        ? { ...method, handler: { ...handler, sendBeforeSync: true } }
        : method
    })
    const node = new ManualDiskNode({ ...bracha, methods })
    const leaves = (): ReadonlyArray<string> => {
      node.core.drain()
      const left = node.left.splice(0).filter((message) => message.kind === "phase")
      return left.map(({ index, method }) => {
        return `${method === getMethodId("rb/echo") ? "echo" : "ready"} ${index}`
      })
    }
    node.core.peerUp(2, "store 2")
    node.core.receive(2, { kind: "retransmit", sequence: 0 })
    node.core.handleClientMessage(7, broadcastRequest(1))
    expect(leaves()).toEqual(["echo 1"])
    // A quorum of echoes makes the node send a ready, which must be persisted first.
    for (const peer of [2, 3, 4]) node.core.receive(peer, echo(1))
    node.core.handleClientMessage(7, broadcastRequest(2))
    expect(leaves()).toEqual([])
    while (node.writes.length > 0) node.writes.shift()!()
    expect(leaves()).toEqual(["ready 1", "echo 2"])
  })
})

/**
 * A Byzantine node and a colluding client send "a" to nodes 1 and 2, and "b" to node 3. Node 1
 * sends an echo and a ready for "a", and node 2 delivers "a". Node 1 then restarts and is asked to
 * vote for "b". No node may deliver "b".
 */
import { describe, expect, it } from "vitest"
import { decodeLane } from "../../../src/wire/messages/laneKey.ts"
import { getMethodId, isAbandonment, type PeerMessage } from "../../../src/wire/messages/message.ts"
import { bracha, jsonCodec, makeRequest, makeSession } from "../../support/stepped/jsonProtocol.ts"
import { WalGroup } from "../../support/stepped/walGroup.ts"
import { SteppedDisk } from "../../support/storage/wal.ts"

const FAULTY = 4
const OPENED_MS = 99_000
const broadcast = (text: string) =>
  makeRequest("rb", "broadcast", { text }, { session: makeSession(1, OPENED_MS) })

class Attack extends WalGroup {
  constructor(durable: boolean) {
    super(bracha, 4, { faulty: [FAULTY], durable })
    for (const id of [1, 2, 3]) this.cut(id, FAULTY)
    this.atMs = OPENED_MS + 1_000
  }

  /** Sends a vote from the Byzantine node to each of the given nodes. */
  vote(phase: "echo" | "ready", text: string, ...to: ReadonlyArray<number>): void {
    for (const id of to) {
      this.link(id, FAULTY)
      this.send(FAULTY, id, phase, { text }, { openedMs: OPENED_MS })
    }
  }

  /** Nodes 1 and 2 form a quorum for "a" with the Byzantine node, unseen by node 3. */
  first(): void {
    this.call(1, broadcast("a"))
    this.call(2, broadcast("a"))
    this.call(3, broadcast("b"))
    for (const phase of ["echo", "ready"] as const) this.vote(phase, "a", 1, 2)
    const ready = (m: PeerMessage) => m.kind === "phase" && m.method === getMethodId("rb/ready")
    // Node 1 will crash before it receives node 2's ready.
    this.settle((from, to, m) => from !== 3 && to !== 3 && !(to === 1 && ready(m)))
    expect(this.answers()).toEqual(['2: {"text":"a"}'])
    expect(this.votes(1)).toEqual(["echo a", "ready a"])
  }

  /** Returns the phase messages in a node's WAL. */
  votes(id: number): ReadonlyArray<string> {
    const { entries } = this.engines.get(id)!.checkpoint()
    return entries.flatMap((e) => {
      if (e.kind !== "phase" || isAbandonment(e)) return []
      const phase = ["echo", "ready"].find((name) => e.method === getMethodId(`rb/${name}`))
      return `${phase} ${(jsonCodec.decode(e.body) as { text: string }).text}`
    })
  }

  /** Node 3, the client and the Byzantine node try to form a quorum for "b". */
  second(): void {
    if (this.cores.has(1)) {
      this.link(1, 3)
      this.call(1, broadcast("b"))
    }
    for (const phase of ["echo", "ready"] as const) {
      this.vote(phase, "b", ...[1, 3].filter((id) => this.cores.has(id)))
      this.settle((from, to) => from !== 2 && to !== 2)
    }
    // Finally, deliver every message to every node.
    this.cut(2, 3)
    this.link(2, 3)
    if (this.cores.has(1)) this.link(1, 2)
    this.settle()
  }

  /** The successful replies, in the order in which they were sent. */
  get delivered(): ReadonlyArray<string> {
    return this.replies.flatMap(({ from, reply }) =>
      reply.code === undefined ? [`${from}: ${decodeLane(reply.body)}`] : []
    )
  }
}

describe("a node that restarts between two conflicting quorums", () => {
  it("resends its votes from disk, so that all nodes deliver the first value", () => {
    const group = new Attack(true)
    group.first()
    group.crash(1)
    expect(group.open(1)).toBeUndefined()
    group.second()
    expect(group.delivered).toEqual([2, 3, 1].map((id) => `${id}: {"text":"a"}`))
    expect(group.votes(1)).toEqual(["echo a", "ready a"])
  })

  it("does not start if its disk is empty", () => {
    const group = new Attack(true)
    group.first()
    group.crash(1)
    group.disks.set(1, new SteppedDisk())
    expect(group.open(1)?.reason).toBe("data directory is empty or missing")
    group.second()
    expect(group.delivered).toEqual(['2: {"text":"a"}'])
  })

  it("is rejected by its peers if its empty disk was initialized by mistake", () => {
    const group = new Attack(true)
    group.first()
    group.crash(1)
    group.disks.set(1, new SteppedDisk())
    expect(group.open(1, true)).toBeUndefined()
    group.second()
    expect(group.delivered).toEqual(['2: {"text":"a"}'])
    expect(new Set(group.refused)).toEqual(
      new Set(["3 refuses 1: wrong_store", "2 refuses 1: wrong_store"])
    )
  })

  it("does not take part in earlier sessions if the group is not durable", () => {
    const group = new Attack(false)
    group.first()
    group.crash(1)
    group.open(1)
    group.second()
    expect(group.delivered).toEqual(['2: {"text":"a"}'])
    expect(group.votes(1)).toEqual([])
    expect(group.answers()).toContain("1: session_expired")
  })
})

/**
 * Call 1 reaches only one node and is then interrupted, so no node ever finishes it. It must not
 * block the session's window, fill a table, or hold back that node's later messages.
 */
import { describe, expect, it } from "vitest"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import { CallTable } from "../../../src/client/callTable.ts"
import type { CallResult } from "../../../src/client/callTypes.ts"
import { matching } from "../../../src/quorum/Policy.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { decodeLane, makeSessionKey } from "../../../src/wire/messages/laneKey.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { bracha, jsonCodec } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

/** Four nodes and a real client call table. Initially, the client can reach only node 1. */
class Scene {
  readonly nodes: SteppedGroup
  readonly client: CallTable
  readonly heard = new Set([1])
  readonly sessions = new Set<string>()
  lastIndex = 0

  constructor(limits: Partial<Limits> = {}) {
    this.nodes = new SteppedGroup(bracha, 4, "byzantine", limits)
    this.client = new CallTable({
      system: makeQuorumSystem(this.nodes.ids, "byzantine"),
      durable: true,
      limits: LIMITS,
      ports: {
        clock: { nowMs: () => this.nodes.atMs },
        sessionKey: (ms) => makeSessionKey(ms, new Uint8Array(16).fill(7)),
        send: (to, message) => {
          if (!this.heard.has(to)) return true
          this.nodes.take(to, message, 1)
          if (message.kind !== "request") return true
          this.sessions.add(message.session)
          this.lastIndex = message.index
          return true
        },
        random: () => 0,
        wake: () => {}
      }
    })
    const hello = { expiryWatermarkMs: 0, clockMs: this.nodes.atMs }
    for (const id of this.nodes.ids) this.client.linkUp(id, hello)
  }

  start(text: string): { readonly id: number; result: CallResult<string> | undefined } {
    const id = this.client.start<string, string>({
      method: getMethodId("rb/broadcast"),
      call: "multiparty",
      body: () => jsonCodec.encode({ text }),
      targets: this.nodes.ids,
      decode: decodeLane,
      policy: matching((reply: string) => reply),
      timeoutMs: 60_000,
      done: (result) => {
        call.result = result
      }
    })
    const call: ReturnType<Scene["start"]> = { id, result: undefined }
    return call
  }

  /** Delivers all messages, including replies to the client. */
  settle(): void {
    this.nodes.pass()
    for (const { from, reply } of this.nodes.takeReplies()) this.client.onReply(from, reply)
  }
}

/** Interrupts call 1, and then makes calls 2 to `last` sequentially. */
const run = (last: number, limits: Partial<Limits> = {}): Scene => {
  const scene = new Scene(limits)
  const first = scene.start("lost")
  scene.settle()
  scene.client.cancel(first.id)
  scene.settle()
  for (const id of scene.nodes.ids) scene.heard.add(id)
  for (let n = 2; n <= last; n++) {
    const call = scene.start(`m${n}`)
    scene.settle()
    if (call.result?.ok !== true) expect(call.result, `call ${n}`).toMatchObject({ ok: true })
  }
  expect(first.result).toBeUndefined()
  expect(scene.sessions.size).toBe(1)
  expect(scene.lastIndex).toBe(last)
  for (const id of scene.nodes.ids) {
    const size = scene.nodes.sizes(id)
    // Call 1 stays open because it could still be decided. The last call's reply is cached.
    expect(size).toMatchObject({ sessions: 1, instances: id === 1 ? 1 : 0, replies: 1 })
    expect(size["earlyVotes"]).toBe(id === 1 ? 0 : 1)
  }
  return scene
}

describe("an abandoned call that reached only one node", () => {
  it("blocks neither its session nor that node, although it never finishes", () => {
    const sentLogBytesMax = 65_536
    const { nodes } = run(2_000, { sentLogBytesMax })
    const { sentBytes, sent } = nodes.sizes(1)
    expect(sentBytes).toBeLessThan(sentLogBytesMax)
    // The node rejected no calls, and still retains its message for call 1.
    expect(sent).toBeGreaterThan(0)
    expect(nodes.counts(1)["resource_exhausted"]).toBeUndefined()
    nodes.compact(1)
    expect(nodes.sent(1).filter(({ index }) => index === 1)).toHaveLength(1)
  })

  it("does not starve other clients, even if one client makes 400 such calls", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", { sentLogBytesMax: 4_000 })
    const made = (index: number): object => ({ text: `${index}`.padEnd(100, "x") })
    for (let index = 1; index <= 400; index++) {
      group.call(1, "broadcast", made(index), { index })
      if (index % 2 === 0) group.pass()
    }
    group.callAll("broadcast", made(0), { client: 2 })
    group.pass()
    expect(group.clientReplies.map(({ code }) => code)).toEqual([
      undefined,
      undefined,
      undefined,
      undefined
    ])
    // The node retains its message for each abandoned call.
    group.compact(1)
    expect(group.sent(1).length).toBeGreaterThanOrEqual(400)
  })
})

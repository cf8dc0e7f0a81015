/** A call goes to the leader, which may change while the call is in flight. */
import { describe, expect, it } from "vitest"
import { LIMITS } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { CallTable } from "../../../src/client/callTable.ts"
import type { CallResult } from "../../../src/client/callTypes.ts"
import { matching } from "../../../src/quorum/Policy.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { decodeLane, makeSessionKey } from "../../../src/wire/messages/laneKey.ts"
import { getMethodId, type Reply, type Request } from "../../../src/wire/messages/message.ts"
import { jsonCodec, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

/** A replicated log whose leader assigns slots. The test sets each node's leader directly. */
const led = makeProtocol(
  "led",
  {
    submit: [
      "multiparty",
      ({ message, call, self, state, lanes, refuse, update, forward, wait }) =>
        state.leader !== self
          ? refuse.redirect(state.leader)
          : state.pending.has(call.key)
            ? wait
            : lanes.slots.last < state.next
              ? refuse.overloaded()
              : [
                  update.pending(new Set(state.pending).add(call.key)),
                  forward.accept({
                    ...message,
                    slot: state.next,
                    session: call.session,
                    index: call.index
                  })
                ],
      { forwards: ["accept"] }
    ],
    lead: [
      "rpc",
      ({ message, persist, reply }) => [persist({ leader: message.leader }), reply({})]
    ],
    accept: [
      "phase",
      {
        lane: "slots",
        index: (m) => m.slot,
        each: ({ message, persist, forward, reply }) => {
          const { session, index } = message
          const call = { session, index, method: "submit" }
          return [
            persist({ slot: message.slot }),
            reply.tentative({ slot: 0 }, { call }),
            forward.learn(message)
          ]
        }
      },
      { replies: ["submit"] }
    ],
    learn: [
      "phase",
      {
        lane: "slots",
        index: (m) => m.slot,
        each: ({ votes, system, apply, wait }) => {
          const { text, session, index } = votes.value
          const call = { session, index, method: "submit" }
          return votes.agreed(system.quorum) ? apply({ text }, { call }) : wait
        }
      }
    ]
  },
  {
    state: () => ({ leader: 1, next: 1 }),
    volatile: () => ({ pending: new Set<string>() }),
    record: jsonCodec,
    evolve: (state, record) => {
      if (record.leader !== undefined) state.leader = record.leader
      if (record.slot !== undefined) state.next = Math.max(state.next, record.slot + 1)
    },
    lanes: { slots: { window: 8 } },
    stateMachine: {
      command: jsonCodec,
      initial: () => ({ log: [] as Array<string> }),
      apply: (state, { text }) => {
        state.log.push(text)
        return { slot: state.log.length, log: state.log.join() }
      }
    }
  }
)

/** Three nodes and one client, running production code except for links and disks. */
class Scene {
  readonly nodes = new SteppedGroup(led, 3, "crash")
  readonly client: CallTable
  readonly up = new Set<NodeId>()
  readonly attempts: Array<string> = []
  /** The client's last attempt. */
  request: Request | undefined
  nowMs = 2_000
  private wakeMs = Number.POSITIVE_INFINITY
  private calls = 0

  constructor() {
    this.client = new CallTable({
      system: makeQuorumSystem(this.nodes.ids, "crash"),
      durable: true,
      limits: LIMITS,
      ports: {
        clock: { nowMs: () => this.nowMs },
        sessionKey: (ms) => makeSessionKey(ms, new Uint8Array(16).fill(7)),
        send: (to, message) => {
          if (!this.up.has(to)) return false
          if (message.kind !== "request") return true
          this.attempts.push(`${to}/${message.index}`)
          this.request = message
          this.nodes.take(to, message, 10 + to)
          return true
        },
        random: () => 0,
        wake: (atMs) => {
          this.wakeMs = atMs
        }
      }
    })
  }

  connect(...ids: ReadonlyArray<NodeId>): this {
    for (const id of ids) {
      this.up.add(id)
      this.client.linkUp(id, { expiryWatermarkMs: 0, clockMs: this.nowMs })
    }
    return this
  }

  lead(leader: NodeId, ...at: ReadonlyArray<NodeId>): void {
    for (const id of at) this.nodes.call(id, "lead", { leader }, { client: ++this.calls })
  }

  submit(text: string): { result: CallResult<string> | undefined } {
    const caller: { result: CallResult<string> | undefined } = { result: undefined }
    this.client.start<string, string>({
      method: getMethodId("led/submit"),
      call: "multiparty",
      body: () => jsonCodec.encode({ text }),
      targets: this.nodes.ids,
      decode: decodeLane,
      policy: matching((reply: string) => reply, { quorum: (system) => system.quorum }),
      timeoutMs: 60_000,
      done: (result) => {
        caller.result = result
      }
    })
    return caller
  }

  /** Delivers all messages, and returns the replies to clients. */
  settle(): ReadonlyArray<{ readonly from: NodeId; readonly reply: Reply }> {
    this.nodes.pass()
    const replies = this.nodes.takeReplies()
    for (const { from, route, reply } of replies)
      if (route > 10 && this.up.has(from)) this.client.onReply(from, reply)
    return replies
  }

  pass(ms: number): void {
    this.nowMs += ms
    this.nodes.atMs += ms
    if (this.wakeMs > this.nowMs) return
    this.wakeMs = Number.POSITIVE_INFINITY
    this.client.tick()
  }
}

describe("a redirected call", () => {
  it("is accepted by a node that redirected it earlier and is now the leader", () => {
    const scene = new Scene()
    const { nodes } = scene
    for (const id of [2, 3]) nodes.cut(1, id)
    scene.connect(2, 3)
    const call = scene.submit("a")
    scene.settle()
    expect(scene.attempts).toEqual(["2/1", "3/1"])
    scene.lead(2, 2, 3)
    scene.pass(2_000)
    scene.settle()
    expect(scene.attempts).toEqual(["2/1", "3/1", "2/1", "3/1"])
    expect(call.result).toEqual({ ok: true, value: '{"slot":1,"log":"a"}' })
    // The former leader learns the decision, and returns the same reply as the other nodes.
    for (const id of [2, 3]) nodes.link(1, id)
    scene.lead(2, 1)
    nodes.pass()
    expect(nodes.decided(1)).toHaveLength(1)
    nodes.take(1, scene.request!, 5)
    const { from, route, reply } = nodes.takeReplies().at(-1)!
    expect([from, route, decodeLane(reply.body)]).toEqual([1, 5, '{"slot":1,"log":"a"}'])
  })

  it("executes once if two successive leaders propose it", () => {
    const scene = new Scene().connect(1, 2, 3)
    const { nodes } = scene
    for (const id of [2, 3]) nodes.cut(1, id)
    const call = scene.submit("a")
    scene.settle()
    // Node 1 has proposed the call, but no other node received the proposal.
    expect(nodes.sent(1)).not.toEqual([])
    scene.lead(2, 2, 3)
    scene.pass(2_000)
    scene.settle()
    expect(call.result).toEqual({ ok: true, value: '{"slot":1,"log":"a"}' })
    for (const id of [2, 3]) nodes.link(1, id)
    scene.settle()
    const finals = nodes.ids.map((id) => nodes.sizes(id)["replies"])
    // Nodes 2 and 3 also cache their replies to the `lead` call.
    expect(finals).toEqual([1, 2, 2])
  })

  it("receives tentative and final replies from a node that redirected it", () => {
    const scene = new Scene().connect(1, 2, 3)
    const call = scene.submit("a")
    // Node 2 redirects the attempt, but still replies once it learns about the slot.
    const told = scene.settle().flatMap(({ from, reply }) => (from === 2 ? [reply] : []))
    expect(told.map(({ code, tentative }) => code ?? (tentative ? "tentative" : "final"))).toEqual([
      "redirect",
      "tentative",
      "final"
    ])
    expect(call.result).toEqual({ ok: true, value: '{"slot":1,"log":"a"}' })
    scene.pass(10_000)
    expect(scene.attempts).toEqual(["1/1", "2/1", "3/1"])
  })
})

/** The event log of real nodes and clients, read both directly and as a stream. */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as Quorum from "../../src/quorum/Policy.ts"
import * as Telemetry from "../../src/runtime/telemetry/Telemetry.ts"
import { readRun } from "../../src/viewer/run.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Bracha, ReliableBroadcast } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

type Sent = Extract<Telemetry.LoggedEvent, { readonly kind: "sent" }>

const NODES = [1, 2, 3, 4]

describe.each<NetworkKind>(["memory", "http2"])("EventLog over %s", (kind) => {
  it.live("records matching send and receive events for messages", () =>
    Effect.gen(function* () {
      const eventLog = new Telemetry.EventLog()
      const { node, client } = yield* SocketGroup.effect({
        network: kind,
        size: 4,
        faults: "byzantine"
      })
      const observed = Telemetry.layerEventLog(eventLog)
      for (const id of NODES) yield* Effect.provide(Layer.build(node(id, Bracha)), observed)
      yield* Effect.gen(function* () {
        const all = ReliableBroadcast.use((it) =>
          it.broadcast({ text: "a" }, { ...LONG_TIMEOUT, policy: Quorum.all() })
        )
        yield* Effect.retry(all, { times: 20 })
        yield* all
      }).pipe(
        Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(client), Layer.provide(observed)))
      )
      const events = eventLog.events()
      const replies = events.filter((it) => it.kind === "received" && it.message === "reply")
      assert.isAtLeast(replies.length, 4)
      const sent = events.filter((it) => it.kind === "sent" && it.message === "request")
      assert.isAtLeast(sent.length, 8)
      const [first] = sent
      assert.match(String(first!.at), /^client [0-9a-f]{8}$/)
      const run = readRun({ events })
      const arrived = run.messages.filter((message) => message.arrived !== undefined)
      const requests = arrived.filter((message) => sent.includes(run.events[message.sent] as Sent))
      assert.isAtLeast(requests.length, 8)
      const last = events.filter((it) => it.kind === "received" && it.message === "reply").at(-1)
      const here = events.filter(
        (it) => "lane" in it && last !== undefined && "lane" in last && it.lane === last.lane
      )
      for (const id of NODES) {
        const kinds = new Set(here.filter(({ at }) => at === id).map(({ kind: it }) => it))
        for (const kind of ["received", "handled", "logged", "sent", "final"] as const) {
          assert.isTrue(kinds.has(kind), `node ${id}: ${kind}`)
        }
      }
    }).pipe(Effect.scoped)
  )
})

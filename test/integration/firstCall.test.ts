/** The first call to a non-durable group, made as soon as its last node has started. */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Layer } from "effect"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { ReliableBroadcast as BroadcastDescriptor } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_pb.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const broadcast = ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }, LONG_TIMEOUT))
const Relay = Kv.protocol({
  ...unusedHandlers,
  plain: ({ reply }) => Effect.orDie(Effect.as(broadcast, reply({})))
})

const CALLERS = {
  "a Quorate client": ({ client }: SocketGroup) =>
    Effect.runPromise(Effect.provide(broadcast, Layer.provide(ReliableBroadcast.layer, client))),
  "a standard client": (group: SocketGroup) =>
    createClient(BroadcastDescriptor, connect(group)).broadcast({ text: "a" }),
  "a handler": (group: SocketGroup) => createClient(KvDescriptor, connect(group)).plain({})
}
const connect = (group: SocketGroup) =>
  createConnectTransport({ baseUrl: `http://${group.address(1)}`, httpVersion: "1.1" })

/** Ages the running nodes, so that their watermarks no longer suggest that others are starting. */
const advanceClock = (): void => {
  const now = performance.now.bind(performance)
  const spy = vi.spyOn(performance, "now")
  spy.mockImplementation(() => now() + LIMITS.sessionAheadMsMax + 1_000)
  onTestFinished(() => spy.mockRestore())
}

describe.each([
  ["crash", {}],
  ["Byzantine", BYZANTINE]
])("in a %s group, a call that needs every vote", (_, options) => {
  it.each(Object.entries(CALLERS))("executes once on each node for %s", async (_, call) => {
    const group = await SocketGroup.make({ ...options, durable: false, allowAnonymous: true })
    const executed: Array<number> = []
    const Unanimous = ReliableBroadcast.protocol({
      broadcast: ({ self, message, forward }) => {
        executed.push(self)
        return forward.echo(message)
      },
      echo: { agreeOn: ({ text }) => text, agreed: { all: ({ reply }) => reply({}) } },
      ready: { each: () => [] }
    })
    for (const id of group.ids) {
      if (id === group.ids.length) advanceClock()
      await group.run(id, group.node(id, Unanimous, Relay))
    }
    await call(group)
    expect(executed.toSorted()).toEqual(group.ids)
  })
})

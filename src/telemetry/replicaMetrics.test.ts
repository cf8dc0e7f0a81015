import { expect, it } from "vitest"
import { bracha, makeProtocol } from "../../test/support/stepped/jsonProtocol.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { compose } from "../server/engine/subprotocols/compose.ts"
import { getMethodId } from "../wire/messages/message.ts"
import { ReplicaMetrics } from "./replicaMetrics.ts"

it("counts a subprotocol's messages by key, in a bounded number of series", () => {
  const parent = makeProtocol("parent", {}, { lanes: { epochs: { window: 2 } } })
  const key = { slot: 200, epoch: { lane: "epochs" } }
  const protocols = [compose(parent, { child: { spec: bracha, call: "broadcast", key } }, {})]
  const system = makeQuorumSystem([1, 2, 3], "crash")
  const metrics = new ReplicaMetrics({ protocols, system, nowMs: () => 0 })
  const method = getMethodId("parent/child.echo")
  const echo = { kind: "phase", sequence: 1, ackedBelow: 0, lane: "epochs", method } as const
  for (const index of [1, 2])
    for (let round = 0; round < 200; round++)
      metrics.sent({ ...echo, index, round, body: new Uint8Array() })

  const sent = metrics.metrics({}).find(({ name }) => name === "quorate_node_messages_sent_total")!
  const series = sent.samples.filter(({ labels }) => labels["phase"] === "parent/child.echo")
  expect(series).toHaveLength(129)
  expect([series[7], series.at(-1)]).toMatchObject([
    { labels: { key: "slot=7" }, value: 2 },
    { labels: { key: "other" }, value: 144 }
  ])
})

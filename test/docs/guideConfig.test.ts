/** Runs the `Config` example of docs/operations/bootstrapping.md with real nodes and keys. */
import { Config, ConfigProvider, Effect, Layer } from "effect"
import { Group, type GroupConfig } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { expect, it } from "vitest"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const makeLayers = (nodePublicKeys: ReadonlyArray<string>, clientPublicKey: string) => {
  // NODES is a list such as "10.0.0.1:7001, 10.0.0.2:7001, 10.0.0.3:7001".
  const group = Config.map(
    Config.String("NODES"),
    (addresses): GroupConfig => ({
      group: "news",
      faults: "crash",
      durable: true,
      nodes: Group.nodes(addresses).map((node) => ({ ...node, key: nodePublicKeys[node.id - 1]! })),
      clients: [clientPublicKey]
    })
  )
  // KEY_FILE is the path of this process's own private key.
  const key = Config.String("KEY_FILE")
  const member = NodeGroup.layerMemberConfig({
    group,
    key,
    id: Config.Int("NODE_ID"),
    dataDir: Config.String("DATA_DIR"),
    init: Config.Boolean("INIT").pipe(Config.withDefault(false))
  })
  return {
    node: Layer.provide(Replica.layer(Bracha), member),
    client: Layer.provide(ReliableBroadcast.layer, NodeGroup.layerConfig({ group, key }))
  }
}

it("a client calls nodes when both are configured by environment variables", async () => {
  const group = await SocketGroup.make({ keys: true, security: "encrypted" })
  const publicKeys = group.config.nodes.map(({ key }) => key!)
  const { node, client } = makeLayers(publicKeys, group.makeKey("client"))
  const NODES = group.ids.map((id) => group.address(id)).join()
  const withEnv = <A, E>(layer: Layer.Layer<A, E>, env: Record<string, string>) =>
    Layer.provide(layer, ConfigProvider.layer(ConfigProvider.fromEnv({ env: { NODES, ...env } })))
  for (const id of group.ids) {
    const files = { KEY_FILE: group.keyFile(id), DATA_DIR: group.dataDir(id) }
    await group.run(id, withEnv(node, { ...files, NODE_ID: `${id}`, INIT: "true" }))
  }
  const reply = await ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" }, LONG_TIMEOUT)).pipe(
    Effect.provide(withEnv(client, { KEY_FILE: group.keyFile("client") })),
    Effect.runPromise
  )
  expect(reply.text).toBe("a")
})

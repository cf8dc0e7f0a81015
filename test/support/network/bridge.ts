/** Starts the bridge for browser clients on a loopback port, until the group closes. */
import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo, Socket } from "node:net"
import { Effect, Layer } from "effect"
import { Transport } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { WebBridge } from "quorate/platform-node/bridge"
import type { GroupFiles } from "../groupFiles.ts"

export const ORIGIN = "https://bank.example"

type Dial = Transport["Service"]["dial"]

export interface BridgeOptions extends Partial<Parameters<typeof WebBridge.layer>[1]> {
  /** Wraps the function with which the bridge connects to nodes. */
  readonly wrapDial?: (dial: Dial) => Dial
}

export const startBridge = async (
  group: GroupFiles,
  { wrapDial = (dial) => dial, ...options }: BridgeOptions = {}
) => {
  const server = createServer().listen(0, "127.0.0.1")
  await once(server, "listening")
  /** The bridge's end of each open WebSocket. */
  const sockets = new Set<Socket>()
  server.on("connection", (socket) => {
    sockets.add(socket.once("close", () => sockets.delete(socket)))
  })
  const transport = Effect.map(Transport, (it) => ({ ...it, dial: wrapDial(it.dial) }))
  const runtime = group.makeRuntime(
    WebBridge.layer(server, { origins: [ORIGIN], ...options }).pipe(
      Layer.provide(Layer.effect(Transport, transport)),
      Layer.provide(NodeGroup.layerFile(group.groupFile, { watch: true })),
      Layer.provide(Layer.effectDiscard(Effect.addFinalizer(() => Effect.succeed(server.close()))))
    )
  )
  await runtime.context()
  const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}/quorate`
  return { url, server, sockets, stop: () => runtime.dispose() }
}

/** A `SocketGroup` whose nodes have keys and run a service with signed methods. */
import { Effect, Layer } from "effect"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import * as Replica from "../../../src/runtime/host/Replica.ts"
import { Transport } from "../../../src/runtime/transport/Transport.ts"
import { BYZANTINE } from "../groupFiles.ts"
import { type Committed, makeProofProtocol } from "../protocols/signedProtocol.ts"
import { type NetworkKind, SocketGroup, type SocketGroupOptions } from "./socketGroup.ts"

export interface SigningOptions extends SocketGroupOptions {
  /** Wraps a node's transport, for example to make the node Byzantine. */
  readonly wrapTransport?: (id: number, transport: Transport["Service"]) => Transport["Service"]
}

/** Starts all nodes, and returns layers for a `client` with a key and a `keyless` client. */
export const startSigning = Effect.fnUntraced(function* (
  network: NetworkKind,
  committed: Array<Committed>,
  { wrapTransport = (_, it) => it, ...options }: SigningOptions = {}
) {
  const group = yield* SocketGroup.effect({
    ...BYZANTINE,
    network,
    keys: true,
    security: "plaintext",
    ...options
  })
  for (const id of group.ids) {
    const member = group.member(id, { wrapTransport: (it) => wrapTransport(id, it) })
    yield* Layer.build(
      Layer.fresh(Layer.provide(Replica.layer(makeProofProtocol(committed)), member))
    )
  }
  const clientWith = (change: (transport: Transport["Service"]) => Transport["Service"]) =>
    Layer.provideMerge(Layer.effect(Transport, Effect.map(Transport, change)), group.client)
  return {
    // The in-memory transport cannot generate keys, so borrow the real transport's generator.
    client: clientWith((it) => ({ ...it, makeKey: makeConnectTransport().makeKey! })),
    keyless: clientWith(({ makeKey: _, ...it }) => it),
    group: group.parsed,
    config: group.config
  }
})

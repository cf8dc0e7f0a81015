/** Starts groups whose nodes have keys and run a service with signed methods. */
import { Effect, Layer } from "effect"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import { nodeVerifier, parseSigner } from "../../../src/platform-node/keys/nodeKeys.ts"
import { generateKey } from "../../../src/platform-node/NodeGroup.ts"
import { Group, type GroupConfig } from "../../../src/runtime/group/Group.ts"
import { Member } from "../../../src/runtime/server/Member.ts"
import * as Replica from "../../../src/runtime/server/Replica.ts"
import { Transport } from "../../../src/runtime/transport/Transport.ts"
import { type Committed, makeProofProtocol } from "../protocols/signedProtocol.ts"
import { makeTestGroup, type NetworkKind } from "./socketGroup.ts"

const pairs = [1, 2, 3, 4].map(() => generateKey())

export interface SigningOptions {
  readonly size?: number
  readonly faults?: GroupConfig["faults"]
  /** Wraps a node's transport, for example to make the node Byzantine. */
  readonly wrapTransport?: (id: number, transport: Transport["Service"]) => Transport["Service"]
}

/** Starts all nodes, and returns layers for a `client` with a key and a `keyless` client. */
export const startSigning = (
  kind: NetworkKind,
  committed: Array<Committed>,
  options: SigningOptions = {}
) =>
  Effect.gen(function* () {
    const { size = 4, faults = "byzantine", wrapTransport = (_, it) => it } = options
    const testGroup = yield* makeTestGroup(kind, { size, faults })
    const nodes = testGroup.config.nodes.map((n, i) => ({ ...n, key: pairs[i]!.publicKey }))
    const config = { ...testGroup.config, security: "plaintext", nodes } as const
    const group = Layer.orDie(Group.layer(config))
    const over = (layer: typeof testGroup.layer, change: (it: Transport["Service"]) => typeof it) =>
      Layer.merge(
        group,
        Layer.effect(Transport, Effect.map(Transport, change)).pipe(Layer.provide(layer))
      )
    for (const [i, { privateKey }] of pairs.slice(0, size).entries()) {
      const id = i + 1
      const signer = parseSigner(privateKey)!
      const member = { id, disk: undefined, init: false, signer, verifier: nodeVerifier }
      yield* Layer.build(
        Layer.fresh(
          Replica.layer(makeProofProtocol(committed)).pipe(
            Layer.provide(Layer.succeed(Member, member)),
            Layer.provide(over(testGroup.layer, (it) => wrapTransport(id, it)))
          )
        )
      )
    }
    // The in-memory transport cannot generate keys, so borrow the real transport's generator.
    const client = over(testGroup.client, (it) => ({
      ...it,
      makeKey: makeConnectTransport().makeKey!
    }))
    const keyless = over(testGroup.client, ({ makeKey: _, ...it }) => it)
    return { client, keyless, group: yield* Effect.provide(Group, group), config }
  })

/**
 * Ablations that measure the cost of features that users cannot disable. Each one patches or
 * bypasses part of the library within its own processes, deliberately giving up a guarantee.
 */
import crypto from "node:crypto"
import { syncBuiltinESMExports } from "node:module"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { LIMITS } from "../../src/base/limits.ts"
import type { CallPort } from "../../src/client/callTypes.ts"
import { matching } from "../../src/quorum/Policy.ts"
import { getCallPort } from "../../src/runtime/client/callFunctions.ts"
import { ReplyCache } from "../../src/server/engine/replication/replyCache.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { connect, serve } from "../harness/quorate.ts"
import type { ClusterBench } from "../harness/types.ts"
import { untypedBracha } from "../micro/engine.ts"
import { allToAll } from "./allToAll.ts"
import { paxos } from "./paxos.ts"
import { pbft } from "./pbft.ts"

const ablate = (
  { virtual: _, ...bench }: ClusterBench,
  description: string,
  patch: () => void
): ClusterBench => ({
  ...bench,
  description,
  node: (settings, id) => {
    patch()
    return bench.node(settings, id)
  },
  client: (settings) => {
    patch()
    return bench.client(settings)
  }
})

export const noSessions = ablate(
  paxos,
  "Ablation of paxos without deduplication or cached responses",
  () => {
    ReplyCache.prototype.add = () => {}
    ReplyCache.prototype.canExecute = () => true
    ReplyCache.prototype.isIndependent = () => true
  }
)

export const unsigned = ablate(
  pbft,
  "Ablation of pbft without signing or signature verification",
  () => {
    const { privateKey } = crypto.generateKeyPairSync("ed25519")
    const signature = crypto.sign(null, new Uint8Array(), privateKey)
    const verify = (...args: ReadonlyArray<any>) =>
      args.length < 5 || setImmediate(args[4], null, true)
    Object.assign(crypto, { sign: () => signature, verify })
    syncBuiltinESMExports()
  }
)

const { virtual: _, ...typed } = allToAll

export const untyped: ClusterBench = {
  ...typed,
  description: "Ablation of all-to-all without codecs or Effect",
  node: (settings, id) => serve(settings, id, { ...Bracha, spec: untypedBracha }),
  client: async (settings) => {
    let port: CallPort | undefined
    const { close } = await connect(settings, ReliableBroadcast, (client) => {
      port = getCallPort(client)
      return client.broadcast({})
    })
    const bytes = new Uint8Array(2 + settings.payloadBytes)
    const call = {
      method: getMethodId(untypedBracha.methods[0]!.fullName),
      call: "multiparty",
      body: () => bytes,
      targets: port!.system.members,
      decode: (body: Uint8Array) => body,
      policy: matching((body: Uint8Array) => body),
      timeoutMs: LIMITS.callTimeoutMs
    } as const
    return { operation: (done) => port!.start({ ...call, done: ({ ok }) => done(!ok) }), close }
  }
}

import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { ThresholdCrypto } from "../runtime/host/ThresholdCrypto.ts"
import { loadCurve } from "./curve.ts"
import { hashMessage, startWorkerScheme } from "./workerScheme.ts"

/**
 * Provides threshold signatures to `Replica.layer`. It starts one worker thread, which stops when
 * the layer is released. The layer dies if `mcl-wasm` is not installed.
 *
 * The worker loads a file of this package, so a bundler must treat `quorate/bls` as external.
 * Signing is not guaranteed to take constant time, so do not share a CPU with untrusted code.
 *
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { Protocol } from "quorate"
 * import { Bls } from "quorate/bls"
 * import { NodeGroup } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 *
 * export const makeServer = <Self>(protocol: Protocol<Self, never>, id: number) =>
 *   Replica.layer(protocol).pipe(
 *     Layer.provide(Bls.layer),
 *     Layer.provide(NodeGroup.layerMember("group.json", id))
 *   )
 * ```
 */
export const layer: Layer.Layer<ThresholdCrypto> = Layer.effect(
  ThresholdCrypto,
  Effect.acquireRelease(
    Effect.promise(() => startWorkerScheme()),
    (scheme) => Effect.promise(scheme.close)
  )
)

/**
 * Returns a function that verifies a threshold signature or a signature share outside a node, for
 * example in an auditor. The function blocks the calling thread for several milliseconds, and
 * returns false if the key or the signature is malformed.
 */
export const makeVerify = async (): Promise<
  (key: Uint8Array, message: Uint8Array, signature: Uint8Array) => boolean
> => {
  const curve = await loadCurve()
  return (key, message, signature) => curve.verify(key, hashMessage(message), signature)
}

import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { isNodeId, type NodeId } from "../base/NodeId.ts"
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
 * One member's part of a threshold key.
 * @inline
 */
type MemberShare = {
  /** The member's secret key share (32 bytes). Give it only to that member. */
  readonly keyShare: Uint8Array
  /** The public key under which the member's signature shares verify (96 bytes). */
  readonly publicShare: Uint8Array
}

/**
 * A threshold key, as returned by {@link deal}.
 * @inline
 */
type Dealing = {
  /** The public key under which combined signatures verify (96 bytes). */
  readonly publicKey: Uint8Array
  /** The share of each member. */
  readonly shares: ReadonlyMap<NodeId, MemberShare>
}

/**
 * Generates a random threshold key and splits it among the members, as `quorate keygen` does. The
 * caller is a trusted dealer: anyone who keeps `threshold` key shares can predict every coin.
 *
 * @param threshold the number of signature shares that combine into a signature. For a group, it
 * must be the size of `system.quorum`.
 * @param members the members' IDs
 * @throws RangeError if the IDs are invalid or repeated, or the threshold is not an integer from 1
 * to the number of members
 * @example
 * ```ts
 * import { Bls } from "quorate/bls"
 *
 * export const { publicKey, shares } = await Bls.deal(3, [1, 2, 3, 4])
 * ```
 */
export const deal = async (threshold: number, members: ReadonlyArray<NodeId>): Promise<Dealing> => {
  // The share for the ID 0 would be the group's secret key.
  if (!members.every(isNodeId) || new Set(members).size < members.length)
    throw new RangeError(`invalid members [${members.join(", ")}]: expected distinct node IDs`)
  if (!Number.isInteger(threshold) || threshold < 1 || threshold > members.length)
    throw new RangeError(`invalid threshold ${threshold}: expected 1 to ${members.length}`)
  const curve = await loadCurve()
  const getSecretAt = curve.drawPolynomial(threshold)
  const shares = members.map((id): [NodeId, MemberShare] => {
    const keyShare = getSecretAt(id)
    return [id, { keyShare, publicShare: curve.getPublicKey(keyShare) }]
  })
  return { publicKey: curve.getPublicKey(getSecretAt(0)), shares: new Map(shares) }
}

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

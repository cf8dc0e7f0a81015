/**
 * Building blocks for Byzantine fault-tolerant protocols. None of them needs a leader or timeouts.
 * Run a block behind a client's call, or inside your own protocol with `subprotocol`.
 *
 * | Protocol | Service and call | Purpose |
 * | --- | --- | --- |
 * | {@link Bracha} | `ReliableBroadcast.broadcast` | Reliable broadcast of a string |
 * | {@link RbcNode} | `Rbc.broadcast` | Reliable broadcast of a node's bytes |
 * | {@link VcbcNode} | `Vcbc.broadcast` | Consistent broadcast of a node's bytes, with a proof |
 * | {@link AvidNode} | `Avid.disperse` | Erasure-coded broadcast of a dealer's bytes |
 * | {@link CoinNode} | `Coin.toss` | A common coin |
 * | {@link BinaryAgreementNode} | `BinaryAgreement.agree` | Agreement on one bit |
 * | {@link CommonSubsetNode} | `CommonSubset.propose` | Agreement on at least n - f proposals |
 *
 * @packageDocumentation
 */
import { Bracha as TemplateBracha } from "../reliable-broadcast/bracha.ts"

export { BinaryAgreement } from "../../gen/agreement/v1/agreement_quorate.ts"
export { Avid } from "../../gen/avid/v1/avid_quorate.ts"
export { Coin } from "../../gen/coin/v1/coin_quorate.ts"
export { Rbc } from "../../gen/rbc/v1/rbc_quorate.ts"
export { CommonSubset } from "../../gen/subset/v1/subset_quorate.ts"
export { Vcbc } from "../../gen/vcbc/v1/vcbc_quorate.ts"
export { ReliableBroadcast } from "../reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
export { BinaryAgreementNode } from "./agreement.ts"
export { AvidNode } from "./avid.ts"
export { CoinNode } from "./coin.ts"
export { CommonSubsetNode } from "./commonSubset.ts"
export { RbcNode } from "./rbc.ts"
export type { Validity } from "./validity.ts"
export { isVcbcProof, VcbcNode } from "./vcbc.ts"

// The README and the project template show bracha.ts in full, so its doc comment is here.
/**
 * Bracha's reliable broadcast of a string. If one correct node outputs a string, all correct nodes
 * output the same string, which is the sender's if the sender is correct. It needs n ≥ 3f + 1.
 *
 * The sender is a client. To broadcast from a node, as a subprotocol does, use {@link RbcNode}.
 *
 * @example
 * ```ts
 * import { Bracha } from "quorate/blocks"
 * import { Replica } from "quorate/runtime"
 *
 * const node = Replica.layer(Bracha)
 * ```
 *
 * @source Bracha, Asynchronous Byzantine agreement protocols, Information and Computation, 1987
 */
export const Bracha: typeof TemplateBracha = TemplateBracha

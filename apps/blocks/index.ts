/**
 * Building blocks for Byzantine fault-tolerant protocols. None of them needs a leader or timeouts.
 * Run a block behind a client's call, or inside your own protocol with `subprotocol`.
 *
 * | Protocol | Service and call | Purpose |
 * | --- | --- | --- |
 * | {@link Bracha} | `ReliableBroadcast.broadcast` | Reliable broadcast of a string |
 * | {@link AvidNode} | `Avid.disperse` | Erasure-coded broadcast of a dealer's bytes |
 * | {@link CoinNode} | `Coin.toss` | A common coin |
 * | {@link AgreementNode} | `BinaryAgreement.agree` | Agreement on one bit |
 * | {@link CommonSubsetNode} | `CommonSubset.propose` | Agreement on at least n - f proposals |
 *
 * @packageDocumentation
 */
import { Bracha as TemplateBracha } from "../reliable-broadcast/bracha.ts"

export { BinaryAgreement } from "../../gen/agreement/v1/agreement_quorate.ts"
export { Avid } from "../../gen/avid/v1/avid_quorate.ts"
export { Coin } from "../../gen/coin/v1/coin_quorate.ts"
export { CommonSubset } from "../../gen/subset/v1/subset_quorate.ts"
export { ReliableBroadcast } from "../reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
export { AgreementNode } from "./agreement.ts"
export { AvidNode } from "./avid.ts"
export { CoinNode } from "./coin.ts"
export { CommonSubsetNode } from "./commonSubset.ts"

// The README and the project template show bracha.ts in full, so its doc comment is here.
/**
 * Bracha's reliable broadcast of a string. If one correct node outputs a string, all correct nodes
 * output the same string, which is the sender's if the sender is correct. It needs n ≥ 3f + 1.
 *
 * The sender is a client, so the protocol has no phase in which a node sends the string. When it
 * runs as a subprotocol, each node's input is the text that the node received from the sender. To
 * broadcast from a node without such a phase in the parent, use {@link AvidNode}.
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

/**
 * Building blocks for Byzantine fault-tolerant protocols. None of them needs a leader or timeouts.
 * Run a block behind a client's call, or inside your own protocol with `subprotocol`.
 *
 * | Protocol | Service and call | Purpose |
 * | --- | --- | --- |
 * | {@link Bracha} | `ReliableBroadcast.broadcast` | Reliable broadcast of a string |
 * | {@link AvidNode} | `Avid.disperse` | Reliable broadcast of a dealer's bytes, with an erasure code |
 * | {@link CoinNode} | `Coin.toss` | A common coin |
 * | {@link AgreementNode} | `BinaryAgreement.agree` | Agreement on one bit |
 * | {@link CommonSubsetNode} | `CommonSubset.propose` | Agreement on at least n - f proposals |
 *
 * @packageDocumentation
 */
export { BinaryAgreement } from "../../gen/agreement/v1/agreement_quorate.ts"
export { Avid } from "../../gen/avid/v1/avid_quorate.ts"
export { Coin } from "../../gen/coin/v1/coin_quorate.ts"
export { CommonSubset } from "../../gen/subset/v1/subset_quorate.ts"
export { AgreementNode } from "./agreement.ts"
export { AvidNode } from "./avid.ts"
export { CoinNode } from "./coin.ts"
export { CommonSubsetNode } from "./commonSubset.ts"

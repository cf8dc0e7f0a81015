import { Coin } from "../../gen/coin/v1/coin_quorate.ts"

/**
 * A common coin from threshold signatures. Every node outputs the same 32 bytes, which no node can
 * predict until a quorum has tossed the coin. The group needs threshold keys.
 *
 * @source Cachin, Kursawe and Shoup, Random oracles in Constantinople, PODC 2000, section 4
 */
export const CoinNode = Coin.protocol({
  toss: ({ forward }) => forward.share({}),
  share: { agreed: ({ votes, reply }) => reply({ value: votes.coin }) }
})

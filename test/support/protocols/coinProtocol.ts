/**
 * Implements the code generator's golden `Coin` service. Each node tosses a common coin and
 * announces it. A node replies with the first valid certificate that it receives, so a forged
 * certificate that passed verification would make the replies differ.
 */
import { Proof } from "quorate"
import { bytesEqual } from "../../../src/base/bytes.ts"
import { sha256 } from "../../../src/base/sha256.ts"
import { Coin } from "../golden/ts/coin/v1/coin_quorate.ts"

export { Coin }
export const TOSS = "coin.v1.Coin/Toss"

export const CoinNode = Coin.protocol({
  flip: ({ message, forward }) => forward.toss(message),
  toss: {
    agreed: ({ votes, forward }) =>
      forward.announce({ coin: votes.coin, certificate: votes.certificate })
  },
  announce: ({ message: { coin, certificate }, call, system, forward, reply, ignore }) => {
    const isValid =
      certificate?.thresholdSignature !== undefined &&
      Proof.agreed(Coin, "toss", certificate, system, system.quorum)?.index === call.index &&
      bytesEqual(certificate.lane, call.session) &&
      bytesEqual(coin, sha256(certificate.thresholdSignature))
    if (!isValid) return ignore("invalid announcement")
    // The reply ends this node's instance, perhaps before it has sent its share. Relaying the
    // certificate lets the other nodes finish without that share.
    return [forward.announce({ coin, certificate }), reply({ coin, certificate })]
  }
})

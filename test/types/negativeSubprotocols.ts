/** Mistakes in subprotocols and declared quorums that must not compile. */
import { Effect } from "effect"
import { subprotocol } from "quorate"
import { AvidNode, CoinNode, CommonSubset } from "quorate/blocks"
import { ReliableBroadcast } from "../support/protocols/services.ts"

const key = { proposer: "member" } as const
const rbc = subprotocol(AvidNode, { call: "disperse", key })

subprotocol(AvidNode, {
  call: "disperse",
  key,
  parameters: ({ key }, parent: { max: number }) => ({
    dealer: key.proposer,
    valueBytesMax: parent.max
  })
})

// @ts-expect-error only a MULTIPARTY method is an input
subprotocol(AvidNode, { call: "echo", key })
// @ts-expect-error a misspelled parameter would keep its default
subprotocol(AvidNode, { call: "disperse", key, parameters: () => ({ dealr: 1, valueBytesMax: 1 }) })
// @ts-expect-error the coin has no parameters
subprotocol(CoinNode, { call: "toss", key, parameters: () => ({ dealer: 1 }) })
const withEffect = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: { agreed: ({ votes, forward }) => Effect.succeed(forward.ready(votes.value)) },
  ready: () => []
})
// @ts-expect-error a second run of the Effect would see the parent's newer state
subprotocol(withEffect, { call: "broadcast", key })

CommonSubset.protocol(
  { subprotocols: { rbc } },
  {
    propose: ({ start }) => [
      // @ts-expect-error the key lacks its field
      start.rbc({}, {}),
      // @ts-expect-error the input has the wrong type
      start.rbc({ proposer: 1 }, { data: "a" })
    ],
    // @ts-expect-error the output has no such field
    rbc: ({ output, ignore }) => ignore(output.text)
  }
)

ReliableBroadcast.protocol(
  // @ts-expect-error the quorum is not declared
  { quorums: { large: ({ n }) => n }, intersecting: [["large", "small"]] },
  { broadcast: () => [], echo: () => [], ready: () => [] }
)
ReliableBroadcast.protocol(
  { quorums: { large: ({ n }) => n } },
  {
    broadcast: () => [],
    // @ts-expect-error the quorum is not declared
    echo: { agreed: { lareg: () => [] } },
    // @ts-expect-error the quorum is not declared
    ready: ({ votes, quorums, wait }) => (votes.agreed(quorums.lareg) ? [] : wait)
  }
)

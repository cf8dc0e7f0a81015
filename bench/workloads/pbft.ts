/** Benchmarks PBFT puts, optionally with an equivocating node. */
import { Effect } from "effect"
import { ATTACKS } from "../../apps/pbft/cli/attacks.ts"
import { makeClient } from "../../apps/pbft/client.ts"
import { Pbft, pbft as protocol } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { makeBench } from "../harness/program.ts"

const KEYS = 1000

export const pbft = makeBench("Durable PBFT puts (apps/pbft)", {
  service: Pbft,
  protocol: ({ timeoutMs }) => protocol(store, timeoutMs ? { tickMs: timeoutMs } : {}),
  faults: "byzantine",
  attack: ATTACKS["equivocate"]!,
  leader: Pbft.use((pbft) => Effect.map(pbft.status(1, {}), ({ primary }) => primary)),
  call: ({ payloadBytes }) => {
    const value = "a".repeat(payloadBytes)
    const { submit } = makeClient(store, LONG_TIMEOUT)
    let last = 0
    return Effect.suspend(() =>
      submit({ operation: { case: "put", value: { key: `key-${++last % KEYS}`, value } } })
    )
  }
})

/** Calls must outlast a view change, which takes six seconds with `--timeout 2000`. */
const LONG_TIMEOUT = { timeout: 30_000 }

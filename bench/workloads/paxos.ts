/** Puts to the replicated key-value store. Each is ordered, persisted by a majority and applied. */
import * as Effect from "effect/Effect"
import { defineSystem } from "quorate/bench"
import { submit } from "../../apps/paxos/kv/client.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { replicate } from "../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Paxos } from "../../apps/paxos/protocol.ts"
import { makeValue } from "./makeValue.ts"

const KEYS = 1000

/** Latency depends on the leader's site. */
const electFirstNode = Paxos.use(({ transferLeadership, status }) =>
  transferLeadership(1, {}).pipe(
    Effect.andThen(Effect.sleep(100)),
    Effect.andThen(status({})),
    Effect.repeat({ until: (nodes) => nodes.every(({ message }) => message.leader === 1) })
  )
)

export const paxos = defineSystem({
  service: Paxos,
  protocol: (point) => replicate(store, point),
  // The systems that it is compared with do not encrypt either.
  group: { security: "plaintext" },
  setup: electFirstNode,
  call: ({ payloadBytes, deadlineMs }) => {
    const value = makeValue(payloadBytes)
    let last = 0
    return Effect.suspend(() => submit(put(`key-${++last % KEYS}`, value), { timeout: deadlineMs }))
  }
})

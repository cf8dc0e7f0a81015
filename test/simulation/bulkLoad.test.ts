import { StateMachine } from "quorate"
import { describe, expect, it } from "vitest"
import { paxos } from "../../apps/paxos/protocol.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { mutateContext } from "../support/protocols/mutateHandlers.ts"
import { BULK_BYTES, type BulkSystem, runBulkLoad } from "./bulkLoad.ts"

/** The bulk clients' own calls wait for each other. */
const PATIENT = { timeout: 60_000 }

const PAXOS: BulkSystem = {
  protocol: paxos(store),
  nodes: 3,
  proposal: "accept",
  put: (key, value) => StateMachine.client(Store, Paxos, PATIENT).put({ key, value })
}
const PBFT: BulkSystem = {
  protocol: pbft(store),
  nodes: 4,
  byzantine: 0,
  proposal: "prePrepare",
  put: (key, value) => StateMachine.client(Store, Pbft, PATIENT).put({ key, value })
}
const NETWORK = {
  network: "envelopes",
  mbitPerSec: 100,
  roundTripMs: 4,
  bulkInFlight: 2,
  durationMs: 3_000
} as const

describe("beside clients that write 1 MB values at 100 Mbit/s", () => {
  it.each([
    ["Multi-Paxos", PAXOS],
    ["PBFT", PBFT]
  ])("%s keeps its leader, and delays a small write by at most two of them", (_, system) => {
    const alone = runBulkLoad(system, { ...NETWORK, bulkClients: 0 })
    const loaded = runBulkLoad(system, { ...NETWORK, bulkClients: 8 })
    const sendMs = ((system.nodes - 1) * 8 * BULK_BYTES) / (1_000 * NETWORK.mbitPerSec)
    expect(loaded).toMatchObject({ failures: [], leaders: 1 })
    expect(loaded.medianMs).toBeLessThanOrEqual(alone.medianMs + 2 * sendMs)
    expect(loaded.longestMs).toBeLessThan(1_000)
    expect(loaded.bulkPerSec).toBeGreaterThan((0.8 * 1_000) / sendMs)
    // Over 25 large batches are ordered, so their size must have caused the log to be compacted.
    expect(loaded.openSlotsMax).toBeLessThan(24)
  })

  it("PBFT replaces a primary that serves them but censors the small writes", () => {
    const protocol = mutateContext(PBFT.protocol, ["onTurnEnd"], ({ self, calls, lanes }) => {
      const after = (cursor: unknown) => [...calls.after(cursor)].filter((it) => it.bytes > 1_000)
      return self === 1 && lanes.slots.applied > 0
        ? { calls: { count: calls.count, bytes: calls.bytes, after } }
        : {}
    })
    const load = { ...NETWORK, bulkClients: 1, bulkInFlight: 4, durationMs: 4_000 }
    const { failures, leaders, longestMs } = runBulkLoad({ ...PBFT, protocol }, load)
    expect({ failures, leaders }).toEqual({ failures: [], leaders: 2 })
    expect(longestMs).toBeLessThan(5_000)
  })
})

it.each([
  ["Multi-Paxos", 5, 20, "envelopes", PAXOS],
  ["Multi-Paxos", 7, 10, "links", PAXOS],
  ["PBFT", 7, 10, "links", PBFT]
] as const)(
  "%s on %i nodes keeps a leader that sends at %i Mbit/s (%s)",
  (_, nodes, mbitPerSec, network, system) => {
    const load = { network, mbitPerSec, roundTripMs: 20, bulkClients: 1, bulkInFlight: 1 }
    const result = runBulkLoad({ ...system, nodes }, { ...load, durationMs: 20_000 })
    expect(result).toMatchObject({ failures: [], leaders: 1 })
    expect(result.bulkPerSec).toBeGreaterThan(0)
  }
)

/** The group file of a cluster that `quorate-kv` starts on this machine. */
import type { GroupConfig } from "quorate"

export const makeLocalGroup = (ports: ReadonlyArray<number>): GroupConfig => ({
  group: "paxos-kv",
  faults: "crash",
  durable: true,
  nodes: ports.map((port, i) => ({ id: i + 1, address: `127.0.0.1:${port}` }))
})

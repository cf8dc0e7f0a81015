/** Benchmarks Heterogeneous Paxos as a replicated log. */

import { Attack } from "quorate/testing"
import { makeClient } from "../../apps/hetpaxos/client.ts"
import { log } from "../../apps/hetpaxos/log.ts"
import { HetPaxos, hetpaxos as protocol } from "../../apps/hetpaxos/protocol.ts"
import { makeBench } from "../harness/program.ts"

export const hetpaxos = makeBench("Durable Heterogeneous Paxos appends (apps/hetpaxos)", {
  service: HetPaxos,
  protocol: protocol(log),
  faults: "byzantine",
  call: ({ payloadBytes }) =>
    makeClient(log).submit({ operation: { case: "append", value: "a".repeat(payloadBytes) } }),
  // The Byzantine leader equivocates: half of the nodes receive a batch without its first request.
  attack: Attack.equivocate(HetPaxos, {
    propose: ({ value }) => {
      if (value.case !== "batch") return undefined
      const batch = { ...value.value, requests: value.value.requests.slice(1) }
      return { value: { case: "batch" as const, value: batch } }
    }
  })
})

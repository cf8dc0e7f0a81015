/** Benchmarks Heterogeneous Paxos, both as a replicated log and as its rules without any I/O. */

import { Attack } from "quorate/testing"
import { LatencyHistogram } from "#internal/platform-node"
import { makeClient } from "../../apps/hetpaxos/client.ts"
import type { LearnerGraph } from "../../apps/hetpaxos/learnerGraph.ts"
import { log } from "../../apps/hetpaxos/log.ts"
import { HetPaxos, hetpaxos as protocol } from "../../apps/hetpaxos/protocol.ts"
import {
  addMessage,
  type Draft,
  draftPromise,
  draftVote,
  makeSlot
} from "../../apps/hetpaxos/slot.ts"
import { makeBench } from "../harness/program.ts"
import type { LocalBench, Measurement } from "../harness/types.ts"
import { readOwnUsage } from "../harness/usage.ts"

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

/** A real slot accumulates this many messages only if it stays undecided for a long time. */
const MESSAGES = 100_000
/** Messages are timed in tenths, to show whether their cost grows with the size of the slot. */
const PART = MESSAGES / 10
const NODES = 4

export const hetpaxosRules: LocalBench = {
  kind: "local",
  description: `Heterogeneous Paxos rules, applied to ${MESSAGES} messages in one slot`,
  transports: ["http2"],
  nodes: NODES,
  inflight: 1,
  payloadBytes: 0,
  run: () => Promise.resolve(runRules())
}

const threeOfFour = { needed: 3, of: [0, 1, 2, 3] }
const GRAPH: LearnerGraph = {
  acceptors: ["1", "2", "3", "4"],
  learners: ["everybody"],
  quorums: [threeOfFour],
  trust: [[threeOfFour]],
  isMerged: true,
  allowStalls: false
}

/** Has four acceptors promise and vote in successive ballots, and times the first acceptor. */
const runRules = (): Measurement => {
  const slots = Array.from({ length: NODES }, (_, self) => makeSlot(GRAPH, self))
  const durations = new LatencyHistogram()
  const partsNs: Array<number> = []
  let messages = 0
  const send = (draft: Draft | undefined): void => {
    if (draft === undefined) return
    const message = { ...draft, name: `${++messages}` }
    const start = performance.now()
    addMessage(GRAPH, slots[0]!, message)
    const ns = (performance.now() - start) * 1e6
    durations.add(ns)
    const part = Math.floor(messages / PART)
    partsNs[part] = (partsNs[part] ?? 0) + ns
    for (const slot of slots.slice(1)) addMessage(GRAPH, slot, message)
  }
  const { cpuUs } = readOwnUsage()
  for (let number = 0; messages < MESSAGES; number++) {
    const ballot = { number, value: `value ${number % 3}` }
    for (const slot of slots) send(draftPromise(slot, ballot))
    for (const slot of slots) send(draftVote(GRAPH, slot))
  }
  const end = readOwnUsage()
  const elapsedUs = partsNs.reduce((sum, ns) => sum + ns, 0) / 1000
  return {
    operations: messages,
    errors: 0,
    elapsedUs,
    ...durations.latencies(),
    cpuUs: { client: end.cpuUs - cpuUs, nodes: 0 },
    rssBytes: end.rssBytes,
    extraMetrics: {
      firstNsPerMessage: Math.round(partsNs[1]! / PART),
      lastNsPerMessage: Math.round(partsNs[9]! / PART)
    }
  }
}

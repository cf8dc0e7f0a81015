/** The benchmark of Heterogeneous Paxos, in which each call appends to a replicated log. */
import { StateMachine } from "quorate"
import { defineSystem } from "quorate/bench"
import { Attack } from "quorate/testing"
import { log } from "../../apps/hetpaxos/log.ts"
import { HetPaxos, hetpaxos as makeHetpaxos } from "../../apps/hetpaxos/protocol.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { makeValue } from "./makeValue.ts"

export const hetpaxos = defineSystem({
  service: HetPaxos,
  protocol: makeHetpaxos(log),
  group: { faults: "byzantine" },
  call: ({ payloadBytes, deadlineMs }) =>
    StateMachine.client(Log, HetPaxos, { timeout: deadlineMs }).append({
      text: makeValue(payloadBytes)
    }),
  // The Byzantine leader equivocates: half of the nodes receive a batch without its first request.
  attack: Attack.equivocate(HetPaxos, {
    propose: ({ value }) => {
      if (value.case !== "batch") return undefined
      const batch = { ...value.value, requests: value.value.requests.slice(1) }
      return { value: { case: "batch" as const, value: batch } }
    }
  })
})

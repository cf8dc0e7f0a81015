import { Attack } from "quorate/testing"
import { describe, expect, it } from "vitest"
import { HetPaxos } from "../../../apps/hetpaxos/protocol.ts"
import { encodeCalls, simulate } from "../../../src/testing/internal.ts"
import { RUNS } from "../../sim/protocols.ts"
import { recordEvents } from "../../support/telemetry/recordEvents.ts"

/** The leader of the first ballot of slot 1. */
const FAULTY = 2

const eventsUnder = (attack: Attack.Attack): ReadonlyArray<string> => {
  const { events, decorate } = recordEvents()
  const { spec, model, guarantees, nodes, calls } = RUNS["hetpaxos-homogeneous"]!
  const group = { spec, model, guarantees, nodes, choices: encodeCalls(spec, calls) }
  const faulty = { byzantine: [FAULTY], byzantineSpec: spec, attack }
  const calm = { seed: 1, faults: "none", crash: false, clients: 1, callsPerClient: 3 } as const
  expect(simulate({ ...group, ...faulty, ...calm, decorate }).failure).toBeUndefined()
  return [...new Set(events.filter(({ by }) => by !== FAULTY).map(({ text }) => text))]
}

describe("Heterogeneous Paxos under attack", () => {
  it("reports a leader that sends different proposals to different acceptors", () => {
    const attack = Attack.equivocate(HetPaxos, {
      propose: ({ value }) =>
        value.case === "batch"
          ? { value: { case: "batch" as const, value: { ...value.value, requests: [] } } }
          : undefined
    })
    const accused = eventsUnder(attack).filter((text) => text.startsWith("equivocation"))
    expect(accused).toEqual([`equivocation ${FAULTY}`])
  })

  it("reports the ballot change that replaces an unresponsive leader", () => {
    expect(eventsUnder({ toMember: () => undefined })).toContain(`ballot change ${FAULTY}`)
  })
})

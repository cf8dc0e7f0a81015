/** A timestamp that is not finite would become cluster time while the skew check is suspended. */
import { expect, it } from "vitest"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import type { PhaseSpec } from "../../src/server/engine/types/protocol.ts"
import { RUNS } from "../sim/protocols.ts"

const system = makeQuorumSystem([1, 2, 3, 4], "byzantine")

it.each([
  { protocol: "pbft", toProposal: (batch: object) => ({ view: 1, slot: 1, batch }) },
  {
    protocol: "hetpaxos-homogeneous",
    toProposal: (value: object) => ({ slot: 1, ballot: 1, value: { case: "batch", value } })
  },
  { protocol: "simplex", toProposal: (batch: object) => ({ view: 2, parent: 0, ...batch }) }
])("$protocol accepts a proposal only if its timestamp is finite", ({ protocol, toProposal }) => {
  const { methods } = RUNS[protocol]!.spec
  const { isValid } = methods.find(({ name }) => /^(prePrepare|propose)$/.test(name))!
    .handler as PhaseSpec
  const isAccepted = (timeMs: number): boolean => {
    const message = toProposal({ requests: [], timeMs })
    return system.members.some((author) =>
      isValid!({ message, author, system, bodyBytesMax: 1024, parameters: undefined })
    )
  }
  const timestamps = [1e12, Number.NaN, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY]
  expect(timestamps.filter(isAccepted)).toEqual([1e12])
})

import * as fc from "fast-check"
import { expect, it } from "vitest"
import * as Ballot from "./Ballot.ts"
import { makeQuorumSystem } from "./QuorumSystem.ts"

it("Ballot.next returns a ballot that the node leads and that exceeds any promise", async () => {
  const system = makeQuorumSystem([2, 5, 9, 11, 40], "crash")
  const node = fc.constantFrom(...system.members)
  await fc.assert(
    fc.property(fc.nat(), node, (promised, id) => {
      const ballot = Ballot.next(promised, id, system)
      expect(ballot).toBeGreaterThan(promised)
      expect(Ballot.getLeader(ballot, system)).toBe(id)
    })
  )
})

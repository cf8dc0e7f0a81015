/** test/simulation and test/models cover whole changes. This file covers what they cannot forge. */
import { expect, it } from "vitest"
import { NO_BYTES } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import { makeMembershipStatus } from "../../wire/membershipStatus.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import { EMPTY_MANIFEST, Membership, type MembershipPorts } from "./membership.ts"

interface Plan extends EpochPlan {
  readonly security: string
}

const makePlan = (
  number: number,
  members: ReadonlyArray<number>,
  security = "encrypted"
): Plan => ({
  number,
  security,
  system: makeQuorumSystem(members, "byzantine"),
  encodedConfig: new TextEncoder().encode(`${number} ${members} ${security}`),
  digest: new TextEncoder().encode(`${number} ${members}`),
  addresses: new Map(members.map((id) => [id, `host-${id}`])),
  keys: new Map()
})

/** Asks members 1 to 4 for the group's first epoch. Returns the claim that node 5 believes. */
const findRoot = (...claims: ReadonlyArray<Plan | undefined>): Plan | undefined => {
  const replies: Array<() => void> = []
  const ports: Partial<MembershipPorts<Plan>> = {
    clock: { nowMs: () => 0 },
    save: () => {},
    getNode: () => undefined,
    parsePlan: (config) => claims.find((it) => it?.encodedConfig === config),
    getLinkSettings: ({ security }) => security,
    requestStatus: ({ id }, _, done) => {
      const root = claims[id - 1]?.encodedConfig ?? NO_BYTES
      replies.push(() => done(makeMembershipStatus({ root })))
    }
  }
  const candidate = new Membership<Plan>({
    self: 5,
    signer: undefined,
    protocols: [],
    limits: LIMITS,
    manifest: EMPTY_MANIFEST,
    ports: ports as MembershipPorts<Plan>
  })
  candidate.request(makePlan(2, [1, 2, 3, 4, 5]))
  candidate.tick()
  for (const reply of replies.splice(0)) reply()
  candidate.tick()
  return candidate.manifest.root
}

const GENUINE = makePlan(1, [1, 2, 3, 4])

it.each([
  ["members", makePlan(1, [1, 6, 7, 8])],
  ["link settings", makePlan(1, [1, 2, 3, 4], "plaintext")]
])("a candidate ignores one Byzantine member's claim of other %s", (_, forged) => {
  expect(findRoot(forged)).toBeUndefined()
  expect(findRoot(forged, GENUINE)).toBeUndefined()
  expect(findRoot(forged, GENUINE, GENUINE)).toBe(GENUINE)
})

/** test/simulation and test/models cover whole changes. This file covers what they cannot forge. */
import { expect, it } from "vitest"
import { NO_BYTES } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import { makeQuorumSystem } from "../../quorum/QuorumSystem.ts"
import { makeMembershipStatus } from "../../wire/membershipStatus.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"
import {
  decodeChain,
  HANDOVER,
  makeStatement,
  RECOVERY,
  type Statement
} from "../../wire/statement.ts"
import { EMPTY_MANIFEST, type Manifest, Membership, type MembershipPorts } from "./membership.ts"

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

const makeNode = (manifest: Manifest<Plan>, overrides: Partial<MembershipPorts<Plan>>) => {
  const defaults = { clock: { nowMs: () => 0 }, save: () => {}, getNode: () => undefined }
  const ports = { ...defaults, ...overrides } as MembershipPorts<Plan>
  return new Membership({
    self: 5,
    signer: undefined,
    protocols: [1],
    limits: LIMITS,
    manifest,
    ports
  })
}

/** Asks members 1 to 4 for the group's first epoch. Returns the claim that node 5 believes. */
const findRoot = (...claims: ReadonlyArray<Plan | undefined>): Plan | undefined => {
  const replies: Array<() => void> = []
  const candidate = makeNode(EMPTY_MANIFEST, {
    parsePlan: (config) => claims.find((it) => it?.encodedConfig === config),
    getLinkSettings: ({ security }) => security,
    requestRange: () => {},
    requestStatus: ({ id }, _, done) => {
      const root = claims[id - 1]?.encodedConfig ?? NO_BYTES
      replies.push(() => done(makeMembershipStatus({ root })))
    }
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

it("a client of an unknown epoch learns of a recovery, however long the chain is", () => {
  const makeLink = (kind: Statement["kind"], epoch: number) => ({
    certificate: makeStatement(kind, makePlan(epoch, [1]), { next: new Uint8Array(20_000) }),
    plan: makePlan(kind === RECOVERY ? 1_000 : epoch + 1, [1])
  })
  const chain = [...[1, 2, 3, 4].map((epoch) => makeLink(HANDOVER, epoch)), makeLink(RECOVERY, 5)]
  const survivor = makeNode({ ...EMPTY_MANIFEST, root: GENUINE, chain }, {})
  expect(decodeChain(survivor.getChain(1))).toHaveLength(3)
  expect(decodeChain(survivor.getRecoveries())).toMatchObject([{ kind: RECOVERY, epoch: 5 }])
})

it("only a correct member can tell a node that it has already run an epoch", () => {
  const next = makePlan(2, [1, 2, 3, 4, 5])
  const chain = [{ certificate: makeStatement(HANDOVER, GENUINE, { next: NO_BYTES }), plan: next }]
  const hear = (...claimants: ReadonlyArray<number>) => {
    const replies: Array<() => void> = []
    const status = makeMembershipStatus({ opened: 2, digest: next.digest })
    const node = makeNode(
      { ...EMPTY_MANIFEST, root: GENUINE, chain },
      {
        requestStatus: ({ id }, _, done) =>
          claimants.includes(id) && replies.push(() => done(status))
      }
    )
    node.tick()
    for (const reply of replies.splice(0)) reply()
    node.tick()
  }
  expect(() => hear(1)).not.toThrow()
  expect(() => hear(1, 2)).toThrow("data directory is stale")
})

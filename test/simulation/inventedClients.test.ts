/**
 * In an open group, a Byzantine member can sign requests with keys that it has generated. If it
 * fills the reply cache with sessions that are dated in the future, the cache evicts one of them,
 * and from then on treats the session of every real client as expired.
 */
import { describe, expect, it, vi } from "vitest"
import { toBigEndian } from "../../src/base/bytes.ts"
import { LIMITS, type Limits, REPLY_CACHE_LIMITS } from "../../src/base/limits.ts"
import { sha256 } from "../../src/base/sha256.ts"
import { validateGroup } from "../../src/group/requirements.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId, type Request } from "../../src/wire/messages/message.ts"
import { RUNS } from "../sim/protocols.ts"
import { SteppedGroup } from "../support/stepped/steppedGroup.ts"

const YEAR_MS = 365 * 86_400_000
// With a small cache, the attack needs only one batch.
vi.spyOn<{ sessionsMax: number }, "sessionsMax">(
  REPLY_CACHE_LIMITS,
  "sessionsMax",
  "get"
).mockReturnValue(32)

/** An open group, in which one node has its own limits. Every request is from a new client. */
const makeGroup = (name: string, node: number, limits: Partial<Limits>) => {
  const { spec, nodes, calls } = RUNS[name]!
  const group = new SteppedGroup(spec, nodes, "byzantine")
  group.engines.set(node, new SteppedGroup(spec, nodes, "byzantine", limits).engines.get(node)!)
  group.isolate(node)
  group.reconnect(node)
  const { fullName, input } = spec.methods.find(({ name }) => name === "submit")!
  const [method, body] = [getMethodId(fullName), input.encode(calls["submit"]![0]!)]
  let clients = 0
  const makeRequest = (openedMs: number): Request => {
    const clientKey = sha256(toBigEndian(++clients, 4))
    const session = makeSessionKey(openedMs, clientKey.subarray(0, 16))
    const proof = { clientKey, nonce: new Uint8Array(16), signature: new Uint8Array(64) }
    return { kind: "request", session, index: 1, ackedBelow: 1, deadlineMs: 0, method, body, proof }
  }
  return { group, makeRequest }
}

/** Sends a new client's call to every node, and returns its outcome within 10 s. */
const call = ({ group, makeRequest }: ReturnType<typeof makeGroup>) => {
  const request = makeRequest(group.atMs)
  const findReply = () =>
    group.replies.find(({ from, reply }) => from === 3 && reply.session === request.session)
  for (const node of group.ids) group.call(node, request)
  for (let steps = 0; steps < 100 && findReply() === undefined; steps++) group.later(100)
  return findReply() && (findReply()!.reply.code ?? "success")
}

/** Returns the outcome of the last of ten real calls, during which node 1 gets its turn to lead. */
const attack = (name: string) => {
  // Node 1 follows the protocol, except that it accepts sessions from the future.
  const open = makeGroup(name, 1, { sessionAheadMsMax: YEAR_MS })
  for (let i = 0; i <= REPLY_CACHE_LIMITS.sessionsMax; i++)
    open.group.call(1, open.makeRequest(YEAR_MS))
  return Array.from({ length: 10 }, () => call(open)).at(-1)
}

const validateOpen = (name: string) => {
  const { spec, nodes } = RUNS[name]!
  const members = Array.from({ length: nodes }, (_, i) => i + 1)
  return validateGroup([spec], makeQuorumSystem(members, "byzantine"), "any")?.reason
}

describe.each(["pbft", "simplex", "minimmit", "hetpaxos-homogeneous"])("%s, if open,", (name) => {
  it("serves the real clients while a member invents clients", () => {
    expect([validateOpen(name), attack(name)]).toEqual([undefined, "success"])
  })

  it.each([
    ["a year", YEAR_MS, LIMITS.clientSessionsMax],
    ["as far as allowed", LIMITS.sessionAheadMsMax, 1]
  ])(
    "continues if each node has its own sessions that are dated %s ahead",
    (_, aheadMs, sessions) => {
      const open = makeGroup(name, 1, {})
      for (const node of open.group.ids)
        for (let i = 0; i < sessions; i++) open.group.call(node, open.makeRequest(aheadMs))
      expect([call(open), call(open)]).toEqual(["success", "success"])
    }
  )

  it("continues if each node has its own new session, and the session tables are full", () => {
    const { spec, nodes } = RUNS[name]!
    const group = new SteppedGroup(spec, nodes, "byzantine", { sessionsMax: 16 })
    const open = { ...makeGroup(name, 1, {}), group }
    group.later(100)
    for (let i = 0; i < 16; i++) call(open)
    group.later(LIMITS.sessionEvictAgeMs)
    for (const node of group.ids) group.call(node, open.makeRequest(group.atMs))
    expect([call(open), call(open)]).toEqual(["success", "success"])
  })
})

it.each(["hotstuff", "mysticeti", "alea", "honey-badger", "tendermint"])(
  "%s rejects an open group, in which invented clients would lock out the real ones",
  (name) => {
    expect(attack(name)).toBe("outcome_unknown")
    expect(validateOpen(name)).toMatch(/requires listed clients/)
  }
)

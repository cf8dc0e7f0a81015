/** How penalties affect the links between members. */
import { randomBytes } from "node:crypto"
import { readFileSync } from "node:fs"
import { assert, describe, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import type { Signer } from "../../src/base/ports.ts"
import { parseSigner, verify } from "../../src/platform-node/keys/nodeKeys.ts"
import { type Evidence, verifyEvidence } from "../../src/protocol/Proof.ts"
import type { EpochRuntime } from "../../src/runtime/host/epochRuntime.ts"
import type { PenaltyConfig } from "../../src/runtime/host/penaltyOptions.ts"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../src/wire/messages/message.ts"
import { encodePhasePreimage } from "../../src/wire/signedBytes.ts"
import { eventually } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const signed: ProtocolSpec = {
  ...Bracha.spec,
  methods: Bracha.spec.methods.map((m) => (m.call === "phase" ? { ...m, signed: true } : m))
}
const BROADCAST = Bracha.spec.methods.find(({ call }) => call === "multiparty")!
const PHASE = signed.methods.find(({ call }) => call === "phase")!
/** A non-durable node rejects sessions that were opened earlier than this long after its start. */
const AHEAD_MS = 200
const HASTY = { redialMsMin: 5, redialMsMax: 20, redialRejectedMsMax: 20 }

const open = async (penalties: PenaltyConfig, change: Partial<Limits> = {}, spec = Bracha.spec) => {
  const limits = { ...LIMITS, ...HASTY, sessionAheadMsMax: AHEAD_MS, ...change }
  const options = { size: 4, faults: "byzantine", keys: true, clients: "any", limits } as const
  const group = await SocketGroup.make({ ...options, security: "encrypted" })
  const nodes = await Promise.all(
    group.ids.map((id) => group.start(id, { ...Bracha, spec }, { penalties }))
  )
  return { group, hosts: nodes.map(({ runtime }) => runtime), printed: nodes[0]!.printed }
}

const until = (condition: () => boolean): Promise<void> =>
  eventually(() => assert.isTrue(condition()))

/** Makes `count` calls on each host and waits for all replies. */
const broadcast = async (hosts: ReadonlyArray<EpochRuntime>, count: number): Promise<void> => {
  const sinceMs = Date.now()
  await until(() => Date.now() > sinceMs + 3 * AHEAD_MS)
  // On a busy machine, nodes may take a while to learn the cluster time.
  const session = makeSessionKey(sinceMs + 2 * AHEAD_MS, new Uint8Array(randomBytes(16)))
  const body = BROADCAST.input.encode({ text: "x".repeat(50) })
  let missing = hosts.length * count
  for (const host of hosts) {
    const answer = (code: string | undefined): void => {
      assert.isUndefined(code)
      missing--
    }
    const route = host.node.endpoint.openRoute({ send: ({ code }) => answer(code) })
    for (let index = 1; index <= count; index++) {
      const call = { session, index, ackedBelow: 1, deadlineMs: 0, body }
      const method = getMethodId(BROADCAST.fullName)
      host.node.endpoint.handleClientMessage(route, { kind: "request", ...call, method })
    }
  }
  await until(() => missing === 0)
}

it("a node throttles a member that exceeds its work budget without losing messages", async () => {
  const slow = { workBurst: 10_000, creditBytes: 40_000 }
  const narrow = { batchBytesTarget: 1024, fragmentBytes: 4096 }
  const { hosts } = await open({}, { ...slow, ...narrow })
  await broadcast(hosts, 1)
  const { accounts } = hosts[0]!.node
  accounts.charge(2, 60 * LIMITS.workPerTick)
  await broadcast(hosts, 200)
  await until(() => hosts[0]!.node.core.isDrained)
  assert.isAbove(accounts.counters.throttled, 0)
  assert.deepStrictEqual(
    hosts.map(({ counters }) => counters.linksDropped),
    [0, 0, 0, 0]
  )
})

it("a node bans a member that violates the protocol, and the group continues", async () => {
  const { hosts, printed } = await open({}, { faultsMax: 3, penaltyMsMin: 60_000 })
  const { accounts } = hosts[0]!.node
  for (let i = 0; i <= 3; i++) accounts.recordFault(4, "malformed")
  await until(() =>
    printed.some((line) => line.includes("resource_exhausted: node 4 is temporarily banned"))
  )
  await broadcast(hosts.slice(0, 3), 3)
  assert.isTrue(printed.some((line) => line.startsWith("node 1: ")))
})

describe("a member that equivocates with signed messages", () => {
  const equivocate = (group: { digest: Uint8Array }, signer: Signer, session: string) =>
    ["a", "b"].map((text, i): PhaseMessage => {
      const place = { lane: session, index: 1, method: getMethodId(PHASE.fullName), round: 0 }
      const vote = { ...place, body: PHASE.input.encode({ text }) }
      const preimage = encodePhasePreimage(
        { digest: group.digest, epoch: 0 },
        { ...vote, author: 2 }
      )
      const sequence = 1_000 + i
      return {
        kind: "phase",
        ...vote,
        sequence,
        ackedBelow: 1,
        signature: signer.sign(preimage)
      }
    })

  it("is reported to the operator with independently verifiable evidence", async () => {
    const shown: Array<Evidence> = []
    const onEvidence = (evidence: Evidence): void => void shown.push(evidence)
    const { hosts, group } = await open({ onEvidence }, {}, signed)
    const [first] = hosts
    await broadcast(hosts, 1)
    const session = makeSessionKey(Date.now(), new Uint8Array(randomBytes(16)))
    // Open a call on the first node only.
    const body = BROADCAST.input.encode({ text: "c" })
    const call = { session, index: 1, ackedBelow: 1, deadlineMs: 0, body }
    const route = first!.node.endpoint.openRoute({ send: () => {} })
    first!.node.endpoint.handleClientMessage(route, {
      kind: "request",
      ...call,
      method: getMethodId(BROADCAST.fullName)
    })
    const signer = parseSigner(readFileSync(group.keyFile(2), "utf8"))!
    for (const message of equivocate(group.parsed, signer, session))
      first!.node.core.receive(2, message)
    await until(() => shown.length === 1)
    assert.isTrue(shown[0]!.proven)
    const verdict = verifyEvidence(group.parsed, shown[0]!, { verify })
    assert.deepStrictEqual(verdict, { isValid: true, author: 2 })
    await broadcast(hosts, 1)
  })
})

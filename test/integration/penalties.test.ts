/** How penalties affect the links between members. */
import { randomBytes } from "node:crypto"
import { Effect } from "effect"
import { assert, describe, it, onTestFinished } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { toHex } from "../../src/base/bytes.ts"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import type { Signer } from "../../src/base/ports.ts"
import { parseGroup } from "../../src/group/Group.ts"
import { makeSigner, nodeVerifier, verify } from "../../src/platform-node/keys/nodeKeys.ts"
import { type Evidence, verifyEvidence } from "../../src/protocol/Proof.ts"
import { Host } from "../../src/runtime/host/host.ts"
import { HostBinding } from "../../src/runtime/host/hostBinding.ts"
import { type PenaltyConfig, toPenaltyOptions } from "../../src/runtime/host/penaltyOptions.ts"
import { STOPPING } from "../../src/server/endpoint.ts"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../src/wire/messages/message.ts"
import { encodePhasePreimage } from "../../src/wire/signedBytes.ts"
import { eventually } from "../support/eventually.ts"
import { makeMemoryNetwork } from "../support/network/memoryTransport.ts"

const signed: ProtocolSpec = {
  ...Bracha.spec,
  methods: Bracha.spec.methods.map((m) => (m.call === "phase" ? { ...m, signed: true } : m))
}
const BROADCAST = Bracha.spec.methods.find(({ call }) => call === "multiparty")!
const PHASE = signed.methods.find(({ call }) => call === "phase")!
/** A non-durable node rejects sessions that were opened earlier than this long after its start. */
const AHEAD_MS = 200
const HASTY = { redialMsMin: 5, redialMsMax: 20, redialRejectedMsMax: 20 }

const open = async (
  penalties: (id: number) => PenaltyConfig,
  change: Partial<Limits> = {},
  spec: ProtocolSpec = Bracha.spec
) => {
  const signers = new Map<number, Signer>([1, 2, 3, 4].map((id) => [id, makeSigner()]))
  const nodes = [...signers].map(([id, { publicKey }]) => {
    return { id, address: `127.0.0.1:${7000 + id}`, key: toHex(publicKey) }
  })
  const config = { group: "p", faults: "byzantine", durable: false, security: "plaintext", nodes }
  const group = parseGroup(config, "test")
  if (!("system" in group)) throw group
  const { transport } = makeMemoryNetwork()
  const printed: Array<string> = []
  const hosts: Array<HostBinding> = []
  for (const [id, signer] of signers) {
    const scope = { digest: group.digest, epoch: 0 }
    const name = `node ${id}`
    const all = { ...LIMITS, ...HASTY, sessionAheadMsMax: AHEAD_MS, ...change }
    const print = (_level: string, line: string) => void printed.push(line)
    const process = new Host({ limits: all, transport, name, print })
    const host = new HostBinding({
      host: process,
      group,
      self: id,
      protocols: [spec],
      transport,
      wal: undefined,
      limits: all,
      ports: { run: () => {}, interrupt: () => {}, halt: () => {} },
      keyring: { scope, keys: group.keys, signer, verifier: nodeVerifier },
      penalties: toPenaltyOptions(penalties(id), true)
    })
    host.node.endpoint.boot()
    const listener = await Effect.runPromise(
      transport.listen(group.addresses.get(id)!, {
        accept: (connection) => process.accept(connection),
        services: [],
        unary: () => () => {},
        onProtocolError: () => {}
      })
    )
    onTestFinished(async () => {
      host.stop()
      process.close(STOPPING)
      await Effect.runPromise(listener.close)
    })
    hosts.push(host)
  }
  for (const host of hosts) host.start()
  return { hosts, group, signers, printed }
}

const until = (condition: () => boolean): Promise<void> =>
  eventually(() => assert.isTrue(condition()))

/** Makes `count` calls on each host and waits for all replies. */
const broadcast = async (hosts: ReadonlyArray<HostBinding>, count: number): Promise<void> => {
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

it("a node throttles members that exceed their rate without losing messages", async () => {
  const slow = { memberMessagesPerSecond: 500, rateBurstMs: 20, creditBytes: 40_000 }
  const narrow = { batchBytesTarget: 1024, fragmentBytes: 4096 }
  const { hosts } = await open(() => ({ onSpam: "throttle" }), { ...slow, ...narrow })
  await broadcast(hosts, 200)
  const slowed = hosts.map(({ node }) => node.penalties.counters.throttled)
  assert.isAbove(Math.max(...slowed), 0)
  assert.deepStrictEqual(
    hosts.map(({ counters }) => counters.linksDropped),
    [0, 0, 0, 0]
  )
})

it("a node bans a member that violates the protocol, and the group continues", async () => {
  const { hosts, printed } = await open(() => ({}), { faultsMax: 3, penaltyMsMin: 60_000 })
  const { penalties } = hosts[0]!.node
  for (let i = 0; i <= 3; i++) penalties.recordFault(4, "malformed", Date.now())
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
    const { hosts, group, signers } = await open(() => ({ onEvidence }), {}, signed)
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
    for (const message of equivocate(group, signers.get(2)!, session))
      first!.node.core.receive(2, message)
    await until(() => shown.length === 1)
    assert.isTrue(shown[0]!.proven)
    const verdict = verifyEvidence(group, shown[0]!, { verify })
    assert.deepStrictEqual(verdict, { isValid: true, author: 2 })
    await broadcast(hosts, 1)
  })
})

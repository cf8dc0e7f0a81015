/** Simulated keys, and a node whose asynchronous cryptography runs when the test calls `work`. */

import { LIMITS } from "../../../src/base/limits.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import type { CoreOptions } from "../../../src/server/node.ts"
import { makeCore } from "../../../src/server/node.ts"
import { type Defer, SimKeys } from "../../../src/testing/simulator/network/simKeys.ts"
import type { PeerMessage, PhaseMessage } from "../../../src/wire/messages/message.ts"
import { encodePhasePreimage, type Keyring } from "../../../src/wire/signedBytes.ts"

export const MEMBERS = [1, 2, 3, 4]
export const SYSTEM = makeQuorumSystem(MEMBERS, "byzantine")
export const DIGEST = new Uint8Array(32).fill(7)
const simulated = new SimKeys()
const soon = (then: () => void): void => then()
export const getSigner = (node: number) => simulated.signer(`node ${node}`)
export const keys = new Map(MEMBERS.map((node) => [node, getSigner(node).publicKey]))

export const makeKeyring = (self: number, later = soon): Keyring => ({
  scope: { digest: DIGEST, epoch: 0 },
  keys,
  signer: simulated.signer(`node ${self}`),
  verifier: simulated.verifier(later)
})

/** Signs a message as `author`. `as` overrides fields in the signed bytes only, for forgeries. */
export const signAs = (
  author: number,
  message: PhaseMessage,
  as: Partial<PhaseMessage> = {},
  digest = DIGEST
) => ({
  ...message,
  signature: getSigner(author).sign(
    encodePhasePreimage({ digest, epoch: 0 }, { ...message, ...as, author: as.author ?? author })
  )
})

/** Marks all phases and multiparty methods as signed, except the named ones. */
export const withAllSigned = (spec: ProtocolSpec, ...but: ReadonlyArray<string>): ProtocolSpec => ({
  ...spec,
  methods: spec.methods.map((m) => ({
    ...m,
    signed: (m.call === "phase" || m.call === "multiparty") && !but.includes(m.name)
  }))
})

/** Creates node 1's core with its links up. `later` holds the pending cryptographic jobs. */
export const makeSigningHost = (
  protocol: ProtocolSpec,
  override?: (later: Defer) => Partial<CoreOptions>
) => {
  const sent: Array<{ readonly to: number; readonly message: PeerMessage }> = []
  const out: Array<string> = []
  const later: Array<() => void> = []
  let nowMs = 2_000
  const { core: host, engine } = makeCore({
    self: 1,
    system: SYSTEM,
    protocols: [protocol],
    limits: LIMITS,
    wal: undefined,
    isEffect: () => false,
    keyring: makeKeyring(1, (then) => later.push(then)),
    ports: {
      clock: { nowMs: () => nowMs },
      sendToPeer: (to, message) => sent.push({ to, message }),
      sendToClient: (route, reply) => out.push(`${reply.code ?? "answer"} to client ${route}`),
      run: () => {},
      interrupt: () => {},
      report: (type, detail) => out.push(`${type}: ${detail}`),
      halt: (reason) => out.push(`halt: ${reason}`),
      wake: () => {},
      wakeAt: () => {}
    },
    ...override?.((then) => later.push(then))
  })
  host.boot()
  // A node without a WAL does not take part in sessions that may predate its start.
  nowMs = 10_000
  for (const peer of [2, 3, 4]) {
    host.peerUp(peer, `store ${peer}`)
    host.receive(peer, { kind: "retransmit", sequence: 0 })
  }
  host.drain()
  sent.length = 0
  const take = () => [...sent.splice(0), ...out.splice(0)]
  const work = () => {
    for (const then of later.splice(0)) then()
  }
  return { host, engine, take, later, work }
}

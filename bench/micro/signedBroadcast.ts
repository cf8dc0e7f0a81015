/**
 * Runs reliable broadcast among four nodes in this process, with or without signatures. The nodes
 * are complete except for their I/O: they pass messages by direct calls, and persist nothing.
 */
import { LIMITS } from "../../src/base/limits.ts"
import { ClientKey } from "../../src/client/clientKey.ts"
import { makeSigner, nodeVerifier } from "../../src/platform-node/keys/nodeKeys.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import type {
  AnyHandler,
  Codec,
  MethodSpec,
  ProtocolSpec
} from "../../src/server/engine/types/protocol.ts"
import type { ReplicaPorts } from "../../src/server/ports.ts"
import { ReplicaCore } from "../../src/server/replicaCore.ts"
import { decodeMessage, encodeMessage } from "../../src/wire/envelope.ts"
import type { LaneKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId, type PeerMessage, type Request } from "../../src/wire/messages/message.ts"
import type { Keyring } from "../../src/wire/signedBytes.ts"

const MEMBERS = [1, 2, 3, 4]
/**
 * How far the boot is backdated. A node without a write-ahead log rejects client sessions that may
 * predate its start, so the nodes must appear to have started well before the client.
 */
const BOOTED_AGO_MS = 120_000
const ROUTE = 1

const codec: Codec = {
  decode: (body) => ({ body }),
  encode: (message) => (message as { readonly body: Uint8Array }).body
}

/** @source Bracha, Asynchronous Byzantine agreement protocols, 1987 */
const makeBracha = (signed: boolean): ProtocolSpec => {
  const method = (name: string, handler: AnyHandler, forwards: string): MethodSpec => ({
    name,
    fullName: `rb/${name}`,
    call: name === "broadcast" ? "multiparty" : "phase",
    input: codec,
    output: codec,
    forwards: [forwards],
    replies: name === "broadcast" ? [] : ["broadcast"],
    handler,
    signed
  })
  return {
    name: "rb",
    methods: [
      method("broadcast", ({ message, forward }) => forward.echo(message), "echo"),
      method("echo", { agreed: ({ votes, forward }) => forward.ready(votes.value) }, "ready"),
      method(
        "ready",
        {
          agreed: {
            oneCorrect: ({ votes, forward }) => forward.ready(votes.value),
            quorum: ({ votes, reply }) => reply(votes.value)
          }
        },
        "ready"
      )
    ]
  }
}

const signers = new Map(MEMBERS.map((node) => [node, makeSigner()]))
const keys = new Map(MEMBERS.map((node) => [node, signers.get(node)!.publicKey]))
const scope = { digest: new Uint8Array(32).fill(1), epoch: 0 }
const makeKeyring = (node: number): Keyring => ({
  scope,
  keys,
  signer: signers.get(node)!,
  verifier: nodeVerifier
})

export class SignedBroadcast {
  /** The number of broadcasts to which all four nodes have replied. */
  finished = 0
  /** The number of error replies, reported incidents and halts. */
  errors = 0
  private readonly cores = new Map<number, ReplicaCore>()
  private readonly client: ClientKey
  private readonly session: LaneKey
  private readonly payload: number
  private readonly signed: boolean
  private requestsSent = 0
  private replyCounts = new Map<number, number>()
  private next = (): void => {}
  private agoMs = BOOTED_AGO_MS
  private readonly timers = new Map<number, NodeJS.Timeout>()

  constructor(signed: boolean, payload: number) {
    this.signed = signed
    this.payload = payload
    const signer = makeSigner()
    const random = (length: number): Uint8Array => crypto.getRandomValues(new Uint8Array(length))
    this.client = new ClientKey({ scope, publicKey: signer.publicKey, signer, random, members: 4 })
    this.session = this.client.createSession(Date.now())
    for (const node of MEMBERS) this.cores.set(node, this.core(node))
    this.agoMs = 0
    for (const [node, core] of this.cores) {
      for (const peer of MEMBERS) if (peer !== node) core.peerUp(peer, `store ${peer}`)
    }
  }

  /** Runs `count` broadcasts, with at most `inflight` of them in flight. */
  async run(count: number, inflight: number): Promise<void> {
    const until = this.finished + count
    await new Promise<void>((resolve) => {
      this.next = () => {
        if (this.finished + this.errors >= until) return resolve()
        if (this.requestsSent < until) this.sendRequest()
      }
      for (let i = Math.min(inflight, count); i > 0; i--) this.sendRequest()
    })
    // Let the last messages arrive, so that their cost is attributed to this run.
    await new Promise((resolve) => setTimeout(resolve, 2))
    for (const core of this.cores.values()) core.tick()
  }

  close(): void {
    for (const timer of this.timers.values()) clearTimeout(timer)
  }

  private sendRequest(): void {
    const index = ++this.requestsSent
    const body = new Uint8Array(this.payload)
    const plain: Request = {
      kind: "request",
      session: this.session,
      index,
      method: getMethodId("rb/broadcast"),
      body,
      ackedBelow: this.finished > 64 ? this.finished - 64 : 1,
      deadlineMs: 0
    }
    const wire = encodeMessage(this.signed ? this.client.attachProof(plain) : plain)
    for (const core of this.cores.values()) {
      core.handleClientMessage(ROUTE, decodeMessage(wire, 0, wire.length) as Request)
    }
  }

  private handleReply(index: number, failed: boolean): void {
    if (failed) this.errors++
    const count = (this.replyCounts.get(index) ?? 0) + 1
    this.replyCounts.set(index, count)
    if (count < MEMBERS.length) return
    this.replyCounts.delete(index)
    this.finished++
    this.next()
  }

  private core(self: number): ReplicaCore {
    let woken = false
    const nowMs = (): number => Date.now() - this.agoMs
    const scheduleDrain = (): void => {
      if (woken) return
      woken = true
      setImmediate(() => {
        woken = false
        core.drain()
      })
    }
    const ports: ReplicaPorts = {
      clock: { nowMs },
      sendToPeer: (to, message) => {
        const wire = encodeMessage(message)
        this.cores.get(to)!.receive(self, decodeMessage(wire, 0, wire.length) as PeerMessage)
      },
      sendToClient: (_, reply) => this.handleReply(reply.index, reply.code !== undefined),
      run: () => {},
      interrupt: () => {},
      report: () => this.errors++,
      halt: () => this.errors++,
      wake: scheduleDrain,
      wakeAt: (atMs) => {
        clearTimeout(this.timers.get(self))
        const delayMs = Math.max(0, atMs - nowMs())
        this.timers.set(
          self,
          setTimeout(() => core.handleTimer(), delayMs)
        )
      }
    }
    const core: ReplicaCore = new ReplicaCore({
      self,
      system: makeQuorumSystem(MEMBERS, "byzantine"),
      protocols: [makeBracha(this.signed)],
      limits: LIMITS,
      wal: undefined,
      isEffect: () => false,
      ...(this.signed && { keyring: makeKeyring(self) }),
      ports
    })
    core.boot()
    return core
  }
}

/**
 * A Byzantine client that attacks the nodes' handling of sessions. A session's ID contains the time
 * at which it was opened, and nodes track only a limited window of its call indexes.
 *
 * This client opens many sessions with false times, uses indexes far beyond the window,
 * acknowledges calls that it never made, sends different requests under one index, and calls
 * methods that are not meant for clients. If the protocol needs signatures, the group lists this
 * client, and most of its sessions sign validly.
 *
 * Correct clients must be unaffected, which the run's ordinary checks verify.
 */
import type { Limits } from "../../../base/limits.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { ClientKey } from "../../../client/clientKey.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import { encodeMessage } from "../../../wire/envelope.ts"
import { type LaneKey, makeSessionKey } from "../../../wire/messages/laneKey.ts"
import { type ClientMessage, getMethodId } from "../../../wire/messages/message.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import type { CallChoice } from "../../invariants/simCall.ts"
import { type Endpoint, makeClientChannels } from "../network/endpoints.ts"
import { START_MS, type World } from "../network/world.ts"
import type { SimProofs } from "../replica/simProofs.ts"

export interface ByzantineClientOptions {
  readonly world: World
  readonly endpoint: Endpoint
  readonly system: QuorumSystem
  readonly limits: Limits
  readonly random: Prng
  readonly checkers: Checkers
  readonly spec: ProtocolSpec
  readonly choices: ReadonlyArray<CallChoice>
  readonly proofs: SimProofs | undefined
  readonly epoch: number
  /** Whether to send different requests under one index. Only Byzantine groups tolerate that. */
  readonly equivocates: boolean
}

/** An index that no correct client reaches. */
const HUGE_INDEX = 2 ** 40
const SESSIONS_MAX = 24
const INVENTED_EVERY = 4
const MALFORMED = Uint8Array.of(0xff)
/** Long enough for a claim to reach the leader before the other nodes can relay the call. */
const CLAIM_LEAD_MS = 50

export class ByzantineClient {
  /** Describes the client in a failure report. */
  static readonly strategy = "floods the nodes with invalid sessions, call numbers and methods"
  readonly endpoint: Endpoint
  private readonly options: ByzantineClientOptions
  private readonly key: ClientKey | undefined
  private readonly sessions: Array<LaneKey> = []

  constructor(options: ByzantineClientOptions) {
    const { endpoint, world, system, proofs, random, epoch } = options
    this.options = options
    this.endpoint = endpoint
    this.key = proofs?.makeClientKey(`client ${endpoint}`, random, epoch)
    world.network.attach(endpoint, makeClientChannels(endpoint))
    for (const node of system.members) world.network.join(endpoint, node)
  }

  start(fromMs: number, untilMs: number): void {
    const { world, random } = this.options
    const act = (): void => {
      if (world.time.nowMs > untilMs) return
      const burst = random.chance(100) ? 1 + random.below(12) : 1
      for (let i = 0; i < burst; i++) this.act()
      world.time.after(1 + random.below(150), act)
    }
    world.time.after(fromMs, act)
  }

  /** Tries to make the leader drop a call, and then sends that call to the other nodes only. */
  discredit(leader: NodeId): void {
    const { world, system, random, limits, choices } = this.options
    const { method, body } = random.pick(choices.filter((it) => it.method.call === "multiparty"))
    const session = this.openSession(START_MS + world.time.nowMs)
    const id = getMethodId(method.fullName)
    const call = { kind: "request", session, index: 1, ackedBelow: 1, method: id } as const
    const request = { ...call, deadlineMs: 0, body }
    const far = 2 * limits.windowCalls + 2
    const claims = [
      { ...request, index: far, ackedBelow: far, body: MALFORMED },
      { ...request, body: MALFORMED },
      { ...request, deadlineMs: 1, body: random.pick(choices).body },
      undefined
    ]
    const claim = random.pick(claims)
    if (claim !== undefined) this.send(leader, claim)
    world.time.after(CLAIM_LEAD_MS, () => {
      for (const node of system.members) if (node !== leader) this.send(node, request)
    })
  }

  private send(node: NodeId, message: ClientMessage): void {
    const { world, proofs } = this.options
    const signed = this.key === undefined ? message : proofs!.signRequest(this.key, message)
    world.network.send(this.endpoint, node, encodeMessage(signed), message.kind)
  }

  private openSession(openedMs: number): LaneKey {
    return this.key?.createSession(openedMs) ?? this.inventSession(openedMs)
  }

  /** No key owns such a session, so its requests stay unsigned. */
  private inventSession(openedMs: number): LaneKey {
    return makeSessionKey(openedMs, this.options.random.bytes(16))
  }

  private act(): void {
    const { random, system } = this.options
    const session = this.drawSession()
    const number = 1 + random.below(6)
    const index = random.chance(150) ? this.drawIndex(number) : number
    const ackedBelow = random.chance(300) ? this.drawIndex(index) : 1
    for (const node of system.members) {
      if (random.chance(200)) continue
      this.send(node, this.drawMessage(session, index, ackedBelow))
    }
  }

  private drawMessage(session: LaneKey, index: number, ackedBelow: number): ClientMessage {
    const { random, choices, spec, equivocates } = this.options
    const number = (session.charCodeAt(9) + index) % choices.length
    const choice = equivocates ? random.pick(choices) : choices[number]!
    const { body } = choice
    const roll = random.below(100)
    if (roll < 8) return { kind: "cancel", session, index }
    if (roll < 12) {
      return { kind: "oneWay", method: getMethodId(random.pick(spec.methods).fullName), body }
    }
    const target = roll < 18 ? random.pick(spec.methods) : choice.method
    const method = roll < 20 && roll > 17 ? random.below(2 ** 31) : getMethodId(target.fullName)
    const deadlineMs = random.pick([0, 0, 1, 500, 2 ** 31])
    return { kind: "request", session, index, ackedBelow, method, deadlineMs, body }
  }

  /** Returns an existing session, or a new one whose timestamp is current, past or future. */
  private drawSession(): LaneKey {
    const { random, world } = this.options
    const full = this.sessions.length >= SESSIONS_MAX
    if (full || (this.sessions.length > 0 && random.chance(700))) {
      return random.pick(this.sessions)
    }
    const offsetMs = random.pick([0, 0, 0, -10_000, 50_000, 10_000_000])
    const openedMs = START_MS + world.time.nowMs + offsetMs
    const isOwn = this.sessions.length % INVENTED_EVERY !== INVENTED_EVERY - 1
    const session = isOwn ? this.openSession(openedMs) : this.inventSession(openedMs)
    this.sessions.push(session)
    return session
  }

  private drawIndex(from: number): number {
    const { random, limits } = this.options
    const { windowCalls } = limits
    return random.pick([
      from,
      from + 1,
      from + windowCalls - 1,
      from + windowCalls,
      2000,
      HUGE_INDEX
    ])
  }
}

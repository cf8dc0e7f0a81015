/**
 * A Byzantine client that attacks the nodes' handling of sessions. A session's ID contains the time
 * at which it was opened, and nodes track only a limited window of its call indexes.
 *
 * This client opens many sessions with false times, uses indexes far beyond the window,
 * acknowledges calls that it never made, sends different requests under one index, and calls
 * methods that are not meant for clients.
 *
 * Correct clients must be unaffected, which the run's ordinary checks verify.
 */
import type { Limits } from "../../../base/limits.ts"
import type { Prng } from "../../../base/prng.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import { encodeMessage } from "../../../wire/envelope.ts"
import { type LaneKey, makeSessionKey } from "../../../wire/messages/laneKey.ts"
import { type ClientMessage, getMethodId } from "../../../wire/messages/message.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import { type Endpoint, makeClientChannels } from "../network/endpoints.ts"
import { START_MS, type World } from "../network/world.ts"
import type { CallChoice } from "./randomCalls.ts"

export interface ByzantineClientOptions {
  readonly world: World
  readonly endpoint: Endpoint
  readonly system: QuorumSystem
  readonly limits: Limits
  readonly random: Prng
  readonly checkers: Checkers
  readonly spec: ProtocolSpec
  readonly choices: ReadonlyArray<CallChoice>
  /** Whether to send different requests under one index. Only Byzantine groups tolerate that. */
  readonly equivocates: boolean
}

/** An index that no correct client reaches. */
const HUGE_INDEX = 2 ** 40
const SESSIONS_MAX = 24

export class ByzantineClient {
  /** Describes the client in a failure report. */
  static readonly strategy = "floods the nodes with invalid sessions, call numbers and methods"
  readonly endpoint: Endpoint
  private readonly options: ByzantineClientOptions
  private readonly sessions: Array<LaneKey> = []

  constructor(options: ByzantineClientOptions) {
    this.options = options
    this.endpoint = options.endpoint
  }

  start(fromMs: number, untilMs: number): void {
    const { world, system, random } = this.options
    world.network.attach(this.endpoint, makeClientChannels(this.endpoint))
    for (const node of system.members) world.network.join(this.endpoint, node)
    const act = (): void => {
      if (world.time.nowMs > untilMs) return
      const burst = random.chance(100) ? 1 + random.below(12) : 1
      for (let i = 0; i < burst; i++) this.act()
      world.time.after(1 + random.below(150), act)
    }
    world.time.after(fromMs, act)
  }

  private act(): void {
    const { random, system, world } = this.options
    const session = this.drawSession()
    const number = 1 + random.below(6)
    const index = random.chance(150) ? this.drawIndex(number) : number
    const ackedBelow = random.chance(300) ? this.drawIndex(index) : 1
    for (const node of system.members) {
      if (random.chance(200)) continue
      const message = this.drawMessage(session, index, ackedBelow)
      world.network.send(this.endpoint, node, encodeMessage(message), message.kind)
    }
  }

  private drawMessage(session: LaneKey, index: number, ackedBelow: number): ClientMessage {
    const { random, choices, spec, checkers, equivocates } = this.options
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
    checkers.onByzantineCall(session, index, ackedBelow)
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
    const session = makeSessionKey(openedMs, random.bytes(16))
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

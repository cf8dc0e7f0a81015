/**
 * Byzantine nodes that collude, and send only messages that their peers accept.
 *
 * The members run the unmodified protocol, which keeps them in step with the group. They sign
 * correctly, share what they receive, and deviate in these ways (behaviors.ts selects among them):
 * - They mutate what their handlers send (messageMutator.ts). The member processes the mutant too,
 *   and so builds on it. To equivocate, it gives some nodes the original or other mutants.
 * - mirror: they repeat a correct node's vote, so that each node finds its own opinion confirmed.
 * - conceal: when a triggered fault isolates a node, they hide from the others what they have sent
 *   to that node, or equivocate.
 * - silence: they stop sending, so that every quorum needs every correct node.
 *
 * The coalition decides about a message when it arrives. That is equivalent to having sent it just
 * then, because the adversary also controls the delays.
 *
 * Invariants:
 * - It learns only from messages that are addressed to a member, so secrets stay secret.
 * - No node receives two values at one position, which would expose the sender.
 */

import * as Effect from "effect/Effect"
import { bytesEqual } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import { wrapHandlers } from "../../../server/engine/handlers/wrapHandlers.ts"
import {
  type CallId,
  type Directive,
  flattenStep,
  type Position
} from "../../../server/engine/types/directive.ts"
import {
  describeRound,
  formatPhase,
  getPhaseSpec,
  locate,
  type MethodSpec,
  makeGroupView,
  type ProtocolSpec
} from "../../../server/engine/types/protocol.ts"
import { isStanding } from "../../../server/engine/voting/lanes.ts"
import { encodeMessage } from "../../../wire/envelope.ts"
import { decodeLane } from "../../../wire/messages/laneKey.ts"
import { getMethodId, type MethodId, type PhaseMessage } from "../../../wire/messages/message.ts"
import { formatNodes } from "../network/endpoints.ts"
import type { Network } from "../network/simNetwork.ts"
import type { SimProofs } from "../replica/simProofs.ts"
import type { Behavior } from "./behaviors.ts"
import type { FaultLog } from "./faultLog.ts"
import { getCodec, isMutation, MessageMutator, type Mutant } from "./messageMutator.ts"
import { formatMessage, type InstanceFormatter } from "./protocolObserver.ts"
import type { Tactic } from "./strategies.ts"

/** The probability of another mutation in one phase and round, which often undoes the first. */
const AGAIN_PER_MILLE = 250

export interface CoalitionOptions {
  readonly members: ReadonlyArray<NodeId>
  readonly spec: ProtocolSpec
  readonly system: QuorumSystem
  readonly bodyBytesMax: number
  readonly epoch: number
  readonly network: Pick<Network, "send">
  readonly proofs: SimProofs | undefined
  readonly behaviors: ReadonlyArray<Behavior>
  readonly log: FaultLog
  readonly formatInstance: InstanceFormatter
}

interface Concealment {
  /** The only correct node that may still receive the round's messages. */
  readonly witness: NodeId
  readonly position: number
  /** Present if the others receive a mutated message instead of none. */
  readonly random: Prng | undefined
}

interface Equivocation {
  readonly method: MethodSpec
  readonly mutant: Uint8Array
  /** What some nodes receive instead: the original, or mutants of their own. */
  readonly versions: ReadonlyMap<NodeId, Uint8Array>
}

/** The Byzantine nodes of one epoch. */
export class Coalition {
  private readonly options: CoalitionOptions
  private readonly methods: ReadonlyMap<MethodId, MethodSpec>
  private readonly mutator: MessageMutator
  /** The messages that have been overheard, by sender and position. */
  private readonly heard = new Set<string>()
  /** What each node has received from each member at each position. */
  private readonly received = new Map<string, Uint8Array>()
  /** The last sequence number on each link. A mirrored message reuses it, to leave no gap. */
  private readonly sequences = new Map<string, number>()
  /** The first sender at each position, and the phases that have had several at one position. */
  private readonly senders = new Map<string, NodeId>()
  private readonly votes = new Set<MethodSpec>()
  private readonly equivocations: Array<Equivocation> = []
  private readonly mutatedRounds = new Set<string>()
  /** The round in which a member last forked the log. Mutations pause for it and the next round. */
  private forkRound = Number.NEGATIVE_INFINITY
  /** The rounds in which members have sent messages, and whether they are concealed. */
  private readonly rounds = new Map<string, Concealment | undefined>()
  /** The messages to hide if their round is concealed, and their replacements, by position. */
  private readonly secrets = new Map<string, Array<Uint8Array>>()
  private readonly substitutes = new Map<string, Mutant | undefined>()
  private hasConcealed = false
  private isSilent = false

  constructor(options: CoalitionOptions) {
    this.options = options
    this.methods = new Map(options.spec.methods.map((it) => [getMethodId(it.fullName), it]))
    this.mutator = new MessageMutator(
      makeGroupView(options.spec, options.system, options.bodyBytesMax)
    )
  }

  /** Makes a member's handlers mutate some of their messages and replies. */
  wrap(spec: ProtocolSpec, member: NodeId): ProtocolSpec {
    const falsifyStep = (result: unknown, called: string | undefined, current: Position) => {
      return flattenStep(result).flatMap((directive): ReadonlyArray<Directive> => {
        if (directive?.kind !== "forward" && directive?.kind !== "reply") return [directive]
        const method = spec.methods.find(({ name }) => name === (directive.method ?? called))
        if (method === undefined || (method.call === "phase") !== (directive.kind === "forward"))
          return [directive]
        const at = (directive.kind === "forward" && directive.at) || current
        return this.falsify(member, method, directive.message, at).map((message) => ({
          ...directive,
          message
        }))
      })
    }
    return wrapHandlers(spec, (run, info) => (context) => {
      const called = info.kind === "method" ? info.method.name : undefined
      const call: CallId | undefined = context.call
      const at = { lane: call ? decodeLane(call.session) : "", index: call?.index ?? 0, round: 0 }
      const result = run(context)
      return Effect.isEffect(result)
        ? Effect.map(result, (step) => falsifyStep(step, called, at))
        : falsifyStep(result, called, at)
    })
  }

  /** Returns the messages that a member sends instead of `message`. */
  private falsify(
    member: NodeId,
    method: MethodSpec,
    message: object,
    at: Position
  ): ReadonlyArray<object> {
    const { behaviors, system, log } = this.options
    const hasMutations = behaviors.some((it) => it.method === method.name && isMutation(it.tactic))
    if (this.isSilent || !hasMutations) return [message]
    const original = getCodec(method).encode(message)
    if (method.call !== "phase") this.mutator.remember(method, original)
    const hasRounds = (method.nested?.rounds ?? 1) !== 1 || getPhaseSpec(method).round !== undefined
    const own = hasRounds ? locate(method, method.input.decode(original), at) : undefined
    const round = own && describeRound(method.nested, own, system).round
    const what =
      method.call !== "phase"
        ? `a reply to ${method.name}`
        : `${formatPhase(method, at, system)}${round ? ` of round ${round}` : ""}`
    if (round !== undefined && [0, 1].includes(round - this.forkRound)) return [message]
    const result = this.mutate(member, method, original, at, this.mutatedRounds.has(what))
    if (result === undefined) return [message]
    const { mutant, tactic, random, position } = result
    if (round) this.mutatedRounds.add(what)
    const equivocates = !mutant.isMoved && method.call === "phase" && random.chance(400)
    const spared = system.members.filter((it) => equivocates && it !== member && random.chance(500))
    const drawVersion = (): Uint8Array => {
      const other = this.mutator.mutate(tactic, method, member, original, random, at)
      return other?.isMoved === false ? other.body : original
    }
    const hasMany = spared.length > 1 && random.chance(400)
    const versions = new Map(
      spared.map((it, i) => [it, hasMany && i > 0 ? drawVersion() : original])
    )
    if (spared.length > 0) this.equivocations.push({ method, mutant: mutant.body, versions })
    const except = spared.length === 0 ? "" : `, except to ${formatNodes(spared)}`
    const name =
      method.call === "phase" ? this.format(method, locate(method, mutant.message, at)) : what
    log.add(position, tactic, `node ${member} sent ${name} with ${mutant.change}${except}`)
    // A higher index or round usually goes out in addition to the original, as an early message.
    // A replayed one usually replaces the original, which forks the log at an earlier index.
    const isExtra =
      mutant.isMoved && random.chance(tactic === "nudge" || tactic === "leap" ? 700 : 100)
    if (round && mutant.isMoved && tactic === "replay") this.forkRound = round
    return isExtra ? [message, mutant.message] : [mutant.message]
  }

  /** Returns the mutant of the first behavior that applies to a message, with that behavior. */
  private mutate(
    member: NodeId,
    method: MethodSpec,
    body: Uint8Array,
    at: Position,
    isAgain = false
  ) {
    for (const behavior of this.options.behaviors) {
      const { tactic, random, perMille, isForProposals } = behavior
      if (behavior.method !== method.name || !isMutation(tactic)) continue
      if (isForProposals && this.votes.has(method)) continue
      if (!random.chance(isAgain ? AGAIN_PER_MILLE : perMille)) continue
      const mutant = this.mutator.mutate(tactic, method, member, body, random, at)
      if (mutant !== undefined) return { ...behavior, tactic, mutant }
    }
    return undefined
  }

  /** Stops all further messages, if that is one of this run's behaviors. */
  fallSilent(): void {
    const { members, log } = this.options
    const silence = this.find("silence")
    if (silence === undefined || this.isSilent || members.length === 0) return
    this.isSilent = true
    log.add(silence.position, "silence", `${formatNodes(members)} stopped sending messages`)
  }

  /** Hides the members' messages in all rounds so far from every correct node but `witness`. */
  conceal(witness: NodeId, position: number, random: Prng): void {
    this.hasConcealed = true
    const concealment = { witness, position, random: random.chance(800) ? random : undefined }
    for (const round of this.rounds.keys()) this.rounds.set(round, concealment)
  }

  /** Observes a message that any node is sending. */
  onSent(from: NodeId, to: NodeId, message: PhaseMessage): void {
    const { members } = this.options
    const isOwn = members.includes(from)
    if (isOwn) this.sequences.set(`${from} ${to}`, message.sequence)
    const position = toPosition(message)
    const method = this.methods.get(message.method)!
    if ((this.senders.get(position) ?? from) !== from) this.votes.add(method)
    this.senders.set(position, from)
    const key = `${from} ${position}`
    if (this.isSilent || (!isOwn && !members.includes(to)) || this.heard.has(key)) return
    this.heard.add(key)
    if (isOwn || this.rounds.get(toRound(message))?.witness === from) this.keepSecret(message)
    else this.mirror(from, method, message)
    this.mutator.remember(method, message.body)
  }

  private mirror(from: NodeId, method: MethodSpec, message: PhaseMessage): void {
    const mirror = this.find("mirror", method)
    if (mirror === undefined || !mirror.random.chance(mirror.perMille)) return
    const { members, system, log, network } = this.options
    // The nodes that a concealment has left behind need the members' votes for every quorum.
    const reach = this.hasConcealed || message.to !== undefined ? 1000 : 333
    const audience = (message.to ?? system.members).filter(
      (it) => !members.includes(it) && (it === from || mirror.random.chance(reach))
    )
    for (const member of members) {
      const recipients = audience.filter(
        (to) => !this.received.has(`${member} ${to} ${toPosition(message)}`)
      )
      if (recipients.length === 0 || !this.mutator.isValid(method, member, message.body, message))
        continue
      if (this.rounds.get(toRound(message)) === undefined) this.keepSecret(message)
      // A rival proposal is harmful if the protocol does not check who may propose.
      const rival = this.votes.has(method)
        ? undefined
        : this.mutate(member, method, message.body, message)
      const mutant = rival?.mutant.isMoved === false ? rival.mutant : undefined
      const body = mutant?.body ?? message.body
      const change = mutant === undefined ? "" : ` with ${mutant.change}`
      const what = `node ${from}'s ${this.format(method, message)}${change}`
      log.add(
        mirror.position,
        "mirror",
        `node ${member} repeated ${what} to ${formatNodes(recipients)}`
      )
      for (const to of recipients) {
        const sequence = this.sequences.get(`${member} ${to}`) ?? 1
        network.send(
          member,
          to,
          encodeMessage(this.sign(member, { ...message, sequence, body })),
          "phase"
        )
      }
    }
  }

  private keepSecret(message: PhaseMessage): void {
    const { lanes, stateMachine } = this.options.spec.stateful ?? {}
    const lane = lanes?.[message.lane]
    // Next to a log, a standing lane carries the view changes, for which the others need help.
    if (lane !== undefined && isStanding(lane) && stateMachine !== undefined) return
    const [round, position] = [toRound(message), toPosition(message)]
    this.rounds.set(round, this.rounds.get(round))
    this.secrets.set(position, [...(this.secrets.get(position) ?? []), message.body])
  }

  /** Returns what `to` receives instead of a message that is arriving, if anything. */
  onArrival(from: NodeId, to: NodeId, message: PhaseMessage): PhaseMessage | undefined {
    const { members } = this.options
    if (!members.includes(from) || members.includes(to)) return message
    if (this.isSilent) return undefined
    const isRelayed = message.sequence === 0 || (message.author ?? from) !== from
    if (isRelayed) return message
    const key = `${from} ${to} ${toPosition(message)}`
    const body = this.received.get(key) ?? this.choose(from, to, message)
    if (body === undefined) return undefined
    this.received.set(key, body)
    return bytesEqual(body, message.body) ? message : this.sign(from, { ...message, body })
  }

  /** Returns the body that `to` receives, or `undefined` to leave the position open for now. */
  private choose(from: NodeId, to: NodeId, message: PhaseMessage): Uint8Array | undefined {
    const method = this.methods.get(message.method)!
    const { body } = message
    const at = toPosition(message)
    const concealment = this.rounds.get(toRound(message))
    const isSecret = this.secrets.get(at)?.some((it) => bytesEqual(it, body))
    if (concealment === undefined || concealment.witness === to || !isSecret) {
      const equivocation = this.equivocations.findLast(
        (it) => it.method === method && bytesEqual(it.mutant, body)
      )
      return equivocation?.versions.get(to) ?? body
    }
    const { random, position } = concealment
    if (random !== undefined && !this.substitutes.has(at)) {
      const mutant = this.mutator.mutate(
        method.proofs === undefined ? random.pick(["trim", "replay"]) : "replay",
        method,
        from,
        body,
        random,
        message
      )
      this.substitutes.set(at, mutant?.isMoved ? undefined : mutant)
    }
    const substitute = this.substitutes.get(at)
    const what = this.format(method, message)
    const deed =
      substitute === undefined
        ? `withheld ${what} from node ${to}`
        : `sent ${what} with ${substitute.change} to node ${to}`
    this.options.log.add(position, "conceal", `node ${from} ${deed}`)
    return substitute?.body
  }

  private format(method: MethodSpec, message: Position): string {
    return formatMessage(method, message, this.options.system, this.options.formatInstance)
  }

  private find(tactic: Tactic, method?: MethodSpec): Behavior | undefined {
    return this.options.behaviors.find((it) => it.tactic === tactic && it.method === method?.name)
  }

  /** Makes a message the member's own, without the original's signature and cached encoding. */
  private sign(member: NodeId, original: PhaseMessage): PhaseMessage {
    const { proofs, epoch } = this.options
    const { kind, sequence, lane, index, method, round, ackedBelow, body } = original
    const message = { kind, sequence, lane, index, method, round, ackedBelow, body }
    return proofs?.sign(member, message, epoch) ?? message
  }
}

const toRound = ({ lane, index, round }: PhaseMessage): string => `${round} ${index} ${lane}`
const toPosition = (message: PhaseMessage): string => `${message.method} ${toRound(message)}`

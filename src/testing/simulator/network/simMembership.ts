/**
 * The configurations of a simulated group, and the network on which its hosts change them.
 *
 * Requests bypass the network's queues, but they fail while two hosts are disconnected, so that
 * partitions affect a change as they affect the protocol.
 */
import { create } from "@bufbuild/protobuf"
import {
  InitialStateSchema,
  type MembershipStatus,
  StateInfoSchema,
  type StatusRequest
} from "../../../../gen/quorate/v1/membership_pb.ts"
import { bytesEqual, NO_BYTES } from "../../../base/bytes.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { Membership } from "../../../server/membership/membership.ts"
import type { Peer } from "../../../server/membership/survey.ts"
import type { FetchResult } from "../../../server/transfer/download.ts"
import type { FetchRange } from "../../../server/transfer/offers.ts"
import type { EpochPlan } from "../../../wire/messages/epochState.ts"
import { ENDORSEMENT, HANDOVER, makeStatement, signStatement } from "../../../wire/statement.ts"
import type { Checkers } from "../../invariants/checkers.ts"
import { forgeFetchReply } from "../replica/serveFetches.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { makeHello } from "./endpoints.ts"
import { SimFetches } from "./simFetches.ts"
import { type NetworkTiming, SimNetwork } from "./simNetwork.ts"
import { getSigner, makePlan, NOWHERE } from "./simPlans.ts"

interface SimMembershipOptions {
  readonly random: Prng
  readonly timing: NetworkTiming
  readonly epochs: ReadonlyArray<{ readonly plan: EpochPlan; readonly checkers: Checkers }>
  readonly time: VirtualTime
  readonly byzantine: ReadonlySet<NodeId>
}

/** Observes a Byzantine host's true status, and may return one with old statements instead. */
export type ReplayStatus = (
  node: NodeId,
  peer: NodeId,
  status: MembershipStatus
) => MembershipStatus | undefined

export class SimMembership {
  readonly network: SimNetwork
  replay: ReplayStatus | undefined
  private readonly options: SimMembershipOptions
  private readonly requests: SimFetches<Membership<EpochPlan>>
  /** The first configuration that a correct host has accepted for each epoch. */
  private readonly certified = new Map<number, Uint8Array>()

  constructor(options: SimMembershipOptions) {
    const { random, timing, epochs, time } = options
    this.options = options
    this.network = new SimNetwork(time, random.fork(), timing)
    this.requests = new SimFetches(time, this.network)
    const nodes = [...new Set(epochs.flatMap(({ plan }) => plan.system.members))]
    for (const [at, node] of nodes.entries())
      for (const peer of nodes.slice(at + 1)) this.network.join(node, peer)
  }

  attach(node: NodeId, host: Membership<EpochPlan>): void {
    const ignore = () => undefined
    const port = { check: ignore, onOpen: ignore, receive: ignore, onClose: ignore }
    this.requests.attach(node, host)
    this.network.attach(node, () => ({ ...port, hello: () => makeHello(node) }))
  }

  detach(node: NodeId): void {
    this.requests.detach(node)
    this.network.detach(node)
  }

  requestStatus(
    from: NodeId,
    { plan, id }: Peer,
    request: StatusRequest,
    done: (result: MembershipStatus | string) => void
  ): void {
    if (plan.addresses.get(id) === NOWHERE) return
    const { random } = this.options
    const answer = (host: Membership<EpochPlan>) => {
      const status = host.answer(request)
      const replayed = this.replay?.(id, from, status)
      return replayed ?? (this.isLying(id) ? this.forge(id, status, request) : status)
    }
    this.requests.exchange(from, id, random, answer, (it) => done(it ?? "connection lost"))
  }

  requestRange(from: NodeId, { id }: Peer, range: FetchRange, done: (it: FetchResult) => void) {
    const { random } = this.options
    const serve = (host: Membership<EpochPlan>) =>
      this.isLying(id) ? forgeFetchReply(random, host.serve(from, range)) : host.serve(from, range)
    this.requests.exchange(from, id, random, serve, (it) => done(it ?? { kind: "unreachable" }))
  }

  /** Checks that each epoch has one configuration, at whose addresses the members were reached. */
  onCertified(node: NodeId, { number, encodedConfig, addresses }: EpochPlan): void {
    const { epochs, byzantine } = this.options
    if (byzantine.has(node)) return
    const { checkers } = epochs[0]!
    const fail = (what: string) =>
      checkers.fail({ property: "membership", nodes: [node], detail: `node ${node} ${what}` })
    const first = this.certified.get(number) ?? encodedConfig
    this.certified.set(number, first)
    if (!bytesEqual(first, encodedConfig))
      fail(`accepted a second configuration of epoch ${number}`)
    if ([...addresses.values()].includes(NOWHERE))
      fail(`accepted a wrong address in epoch ${number}`)
  }

  isByzantine(node: NodeId): boolean {
    return this.options.byzantine.has(node)
  }

  private isLying(node: NodeId): boolean {
    return this.isByzantine(node) && this.options.random.chance(500)
  }

  /** Vouches for a wrong address and a wrong state, and claims to be ahead or to know nothing. */
  private forge(node: NodeId, status: MembershipStatus, request: StatusRequest) {
    const { random, epochs } = this.options
    const number = Math.max(1, request.epoch)
    const [plan, later] = [epochs[number - 1]!.plan, epochs[number]?.plan]
    if (random.chance(300)) return undefined
    if (later === undefined) return { ...status, certificates: [], initialStates: [] }
    const mistyped = random.pick([0, ...later.system.members])
    const next = makePlan(later.number, later.system, 1, mistyped).encodedConfig
    const state = create(StateInfoSchema, { index: 1, digest: random.bytes(32), length: 9 })
    const states = random.pick([[state], []])
    const [endorsement, handover] = [
      makeStatement(ENDORSEMENT, plan, { next, round: random.below(4) }),
      makeStatement(HANDOVER, plan, { next, states })
    ].map((it) => signStatement(it, node, getSigner(node)))
    return {
      ...status,
      root: request.epoch === 0 ? plan.encodedConfig : NO_BYTES,
      opened: random.below(epochs.length + 1),
      certificates: [handover!],
      statements: [endorsement!, handover!],
      initialStates: [create(InitialStateSchema, { epoch: later.number, states })]
    }
  }
}

/**
 * Polls other nodes for their membership status.
 *
 * Invariant: a status is recorded only if this node has dialed its sender, at the address and with
 * the key that a configuration lists. A recent status therefore proves that the entry is correct.
 */

import { NO_BYTES, toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Clock } from "../../base/ports.ts"
import type { MembershipStatus, StatusRequest } from "../../wire/membershipStatus.ts"
import type { EpochPlan } from "../../wire/messages/epochState.ts"

/** A node as one configuration lists it. Rival changes can give one ID to different nodes. */
export interface Peer<Plan extends EpochPlan = EpochPlan> {
  readonly plan: Plan
  readonly id: NodeId
}

export const listPeers = <Plan extends EpochPlan>(plan: Plan): ReadonlyArray<Peer<Plan>> =>
  plan.system.members.map((id) => ({ plan, id }))

/** Returns a string that is equal for two entries if they list the same node in the same way. */
export const getPeerName = ({ plan, id }: Peer): string =>
  `${id} ${plan.addresses.get(id)} ${toHex(plan.keys.get(id) ?? NO_BYTES)}`

export const formatPeer = ({ plan, id }: Peer): string => `node ${id} (${plan.addresses.get(id)})`

export interface SurveyPorts<Plan extends EpochPlan> {
  readonly clock: Clock
  /** Calls `done` at most once and never synchronously, with the status or the cause of failure. */
  readonly requestStatus: (
    peer: Peer<Plan>,
    request: StatusRequest,
    done: (result: MembershipStatus | string) => void
  ) => void
}

/** The time after which a request is repeated, even if it is still unanswered. */
const RETRY_MS = 1_000
/** The age at which a status no longer shows that its sender is running. */
const FRESH_MS = 3_000

interface Contact {
  dueMs: number
  heardMs: number
  status?: MembershipStatus
  failure?: string | undefined
}

export class Survey<Plan extends EpochPlan> {
  private readonly ports: SurveyPorts<Plan>
  private contacts = new Map<string, Contact>()

  constructor(ports: SurveyPorts<Plan>) {
    this.ports = ports
  }

  /** Asks the peers that are due, and forgets all nodes that are not among them. */
  poll(peers: ReadonlyArray<Peer<Plan>>, request: StatusRequest, intervalMs: number): void {
    const { clock, requestStatus } = this.ports
    const earlier = this.contacts
    this.contacts = new Map()
    for (const peer of peers) {
      const name = getPeerName(peer)
      if (this.contacts.has(name)) continue
      const contact = earlier.get(name) ?? { dueMs: 0, heardMs: 0 }
      this.contacts.set(name, contact)
      const askedMs = clock.nowMs()
      if (askedMs < contact.dueMs) continue
      contact.dueMs = askedMs + RETRY_MS
      requestStatus(peer, request, (result) => {
        contact.dueMs = Math.min(contact.dueMs, askedMs + intervalMs)
        contact.failure = typeof result === "string" ? result : undefined
        if (typeof result !== "string") [contact.status, contact.heardMs] = [result, clock.nowMs()]
      })
    }
  }

  /** Returns the peer's status, unless it has stopped responding. */
  getStatus(peer: Peer): MembershipStatus | undefined {
    const contact = this.contacts.get(getPeerName(peer))
    return contact !== undefined && this.isFresh(contact) ? contact.status : undefined
  }
  get statuses(): ReadonlyArray<MembershipStatus> {
    return [...this.contacts.values()].flatMap((it) => (this.isFresh(it) && it.status) || [])
  }
  getFailure(peer: Peer): string {
    return this.contacts.get(getPeerName(peer))?.failure ?? "no response"
  }

  private isFresh({ heardMs, failure }: Contact): boolean {
    return failure === undefined && this.ports.clock.nowMs() < heardMs + FRESH_MS
  }
}

/**
 * Bounds the memory of each member's votes in open calls.
 *
 * A protocol's own lanes are small, but clients can keep many calls open, and a Byzantine member
 * can vote in all of them with messages of the maximum size. Each member therefore has a budget. A
 * vote that does not fit is dropped, and is requested again once there is room.
 *
 * Invariants:
 * - A member's large votes exceed its budget by at most one vote.
 * - No client can use up a correct member's budget, because each client has a fair share of it.
 * - A session always makes progress, because part of that share is reserved for its oldest calls.
 */
import type { Instance, Lane, VoteCharge, WindowListener } from "./lanes.ts"

/** What the budget needs to know about a session. A client that is not known yet has no name. */
type Session = Lane & { readonly client: { readonly name: string } }

/** A vote up to this size is not charged, because the limit on open calls bounds it well enough. */
export const SMALL_VOTE_BYTES = 256

/** A client may hold less than the free budget divided by these numbers. */
const HEADROOM = { oldestCall: 1, otherCall: 2, toResume: 4 }

/** The number of sessions for which one tick requests dropped votes from one member. */
const SESSIONS_PER_TICK = 64

interface Account {
  bytes: number
  readonly byClient: Map<string, number>
  /** The sessions with dropped votes, and their oldest calls when those were last requested. */
  readonly waiting: Map<Session, ReadonlyArray<number>>
}

/** The client's oldest unacknowledged call, and the oldest call that is unfinished on this node. */
const getOldestCalls = ({ lowest, lowWatermark }: Session) => [...new Set([lowest, lowWatermark])]

export class VoteBudget {
  /** By rank, for the members that have sent a large vote. */
  private readonly accounts = new Map<number, Account>()
  private readonly bytesMax: number

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  get bytes(): number {
    return [...this.accounts.values()].reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** Charges a member's vote to its instance. Returns false if the vote must be dropped. */
  charge(session: Session, instance: Instance, rank: number, bytes: number): boolean {
    const account = this.accounts.get(rank) ?? { bytes: 0, byClient: new Map(), waiting: new Map() }
    this.accounts.set(rank, account)
    const isOldest = getOldestCalls(session).includes(instance.index)
    if (!this.hasRoom(account, session, isOldest ? HEADROOM.oldestCall : HEADROOM.otherCall)) {
      const requested = account.waiting.get(session) ?? []
      account.waiting.set(
        session,
        requested.filter((index) => index !== instance.index)
      )
      return false
    }
    const charge = { rank, client: session.client.name, bytes }
    instance.charges ??= []
    instance.charges.push(charge)
    this.add(charge, 1)
    return true
  }

  release({ charges }: Instance): void {
    if (charges !== undefined) for (const charge of charges.splice(0)) this.add(charge, -1)
  }

  forget(session: Session): void {
    for (const { waiting } of this.accounts.values()) waiting.delete(session)
  }

  /** Requests the dropped votes that now fit. Runs on every tick. */
  requestDropped(listener: WindowListener): void {
    for (const [rank, account] of this.accounts) {
      const { waiting } = account
      for (const [session, requested] of [...waiting].slice(0, SESSIONS_PER_TICK)) {
        const request = (first: number, last: number): void => {
          session.dropIndex(rank, first)
          session.dropIndex(rank, last)
          listener.requestDroppedIn(session)
        }
        // A session that still waits moves to the back of the queue.
        waiting.delete(session)
        if (this.hasRoom(account, session, HEADROOM.toResume)) {
          request(session.lowest, session.end - 1)
        } else if (this.hasRoom(account, session, HEADROOM.oldestCall)) {
          const oldest = getOldestCalls(session)
          for (const index of oldest) if (!requested.includes(index)) request(index, index)
          waiting.set(session, oldest)
        } else waiting.set(session, requested)
      }
    }
  }

  /** @source Choudhury and Hahne, Dynamic queue length thresholds, 1998; see fairShare.ts */
  private hasRoom({ bytes, byClient }: Account, { client }: Session, headroom: number): boolean {
    return headroom * (byClient.get(client.name) ?? 0) < this.bytesMax - bytes
  }

  private add({ rank, client, bytes }: VoteCharge, sign: 1 | -1): void {
    const account = this.accounts.get(rank)!
    const held = (account.byClient.get(client) ?? 0) + sign * bytes
    account.bytes += sign * bytes
    if (held === 0) account.byClient.delete(client)
    else account.byClient.set(client, held)
  }
}

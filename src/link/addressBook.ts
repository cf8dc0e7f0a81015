/**
 * The address book, which turns untrusted hints from discovery into addresses to dial.
 *
 * Anyone on the local network can send, replay or flood announcements, and DNS answers can be
 * stale. The book therefore treats a hint only as a reason to *probe* an address: to connect, run
 * the handshake (handshake.ts), and see which key the host authenticates with. Members are
 * identified by key, and only the book's owner adds keys, so no hint can change the membership or a
 * quorum.
 *
 * Invariants:
 * - A member's address is one at which the member has authenticated.
 * - An announcement is probed only if the member that it names has signed it. Otherwise an attacker
 *   could announce a relay, pass the handshake through it, and then drop the traffic.
 * - An address that still works, and that discovery still reports, is never replaced.
 * - Tables and concurrent probes are bounded, and each member has its own quota of probes.
 *
 * The book compares no timestamps from other hosts, so a wrong clock cannot hide a member.
 */
import { toHex } from "../base/bytes.ts"
import { LIMITS } from "../base/limits.ts"
import type { Clock, VerifySignature } from "../base/ports.ts"
import { encodeAnnouncementPreimage } from "../wire/signedBytes.ts"

/**
 * A member's signed statement that it listens at an address.
 * @inline
 */
export interface Announcement {
  /** The address at which the member listens, as `host:port`. */
  readonly address: string
  /** The member's Ed25519 public key. */
  readonly key: Uint8Array
  /** The member's Ed25519 signature over the address and the group's name. */
  readonly signature: Uint8Array
}

export interface AddressBookOptions {
  /** The name of the group, which announcements are signed for. */
  readonly group: string
  readonly clock: Clock
  /** Returns a whole number from 0 to `below` - 1. */
  readonly random: (below: number) => number
  readonly verify: VerifySignature
  /** Calls `done` once, never synchronously, with the key that the host proved, if any. */
  readonly probe: (address: string, done: (key: Uint8Array | undefined) => void) => void
  /** Called when a member, given by its key in hexadecimal, gets its first or a new address. */
  readonly onAddressChange: (key: string, address: string) => void
}

/** The wait before an address is probed again, after a failure and after a success. */
export const RETRY_MS = 1_000
export const RECHECK_MS = 10_000
/** An address that discovery has not reported for this long yields to any other proven address. */
export const EXPIRY_MS = 60_000
export const PROBES_PER_MEMBER_MAX = 32
/** Beyond this rate, announcements are sampled. */
export const VERIFICATIONS_PER_SECOND = 128
/** There is room for both the old and the new members during a membership change. */
export const MEMBERS_MAX = 2 * LIMITS.membersMax

/** The time at which each address may be probed again: infinity while its probe is in flight. */
type Probes = Map<string, number>

interface Member {
  readonly key: string
  readonly announced: Probes
  address: string | undefined
  /** When a hint last led to a successful probe of `address`. */
  confirmedMs: number
  /** True while a probe is testing whether `address` still works. */
  isChallenged: boolean
}

export class AddressBook {
  private readonly options: AddressBookOptions
  /** The members by key, with the least recently tracked first. */
  private readonly members = new Map<string, Member>()
  private readonly listed: Probes = new Map()
  private second = 0
  private announcementsThisSecond = 0

  constructor(options: AddressBookOptions) {
    this.options = options
  }

  /** Starts or continues to look for a member. The key must come from the group's configuration. */
  track(memberKey: Uint8Array): void {
    const key = toHex(memberKey)
    const member = this.members.get(key) ?? makeMember(key)
    this.members.delete(key)
    this.members.set(key, member)
    if (this.members.size > MEMBERS_MAX) this.members.delete(this.members.keys().next().value!)
  }

  /** Returns the member's `host:port`, or `undefined` if the member has not been found yet. */
  getAddress(key: Uint8Array): string | undefined {
    return this.members.get(toHex(key))?.address
  }

  /** Handles an address from a source that the operator controls: DNS or the group file. */
  onListed(address: string): void {
    if (this.canProbe(this.listed, address, PROBES_PER_MEMBER_MAX * this.members.size))
      this.probe(this.listed, address, undefined)
  }

  /** Handles an announcement, which anyone may have sent. */
  onAnnounced({ address, key, signature }: Announcement): void {
    const member = this.members.get(toHex(key))
    if (member === undefined) return
    if (!this.canProbe(member.announced, address, PROBES_PER_MEMBER_MAX) || !this.isSampled())
      return
    const { group, verify } = this.options
    if (verify(key, encodeAnnouncementPreimage(group, address), signature))
      this.probe(member.announced, address, member)
  }

  /**
   * Decides whether to verify an announcement. The nth announcement in a second is verified with
   * probability `VERIFICATIONS_PER_SECOND / n`, so the cost of a flood grows logarithmically. With
   * a fixed budget, a flood could use up the budget at the start of every second. With sampling,
   * every genuine announcement has a chance.
   */
  private isSampled(): boolean {
    const second = Math.floor(this.options.clock.nowMs() / 1_000)
    if (second !== this.second) this.announcementsThisSecond = 0
    this.second = second
    return this.options.random(++this.announcementsThisSecond) < VERIFICATIONS_PER_SECOND
  }

  private canProbe(probes: Probes, address: string, sizeMax: number): boolean {
    const nowMs = this.options.clock.nowMs()
    const dueMs = probes.get(address)
    if (dueMs !== undefined) return dueMs <= nowMs
    if (probes.size < sizeMax) return true
    for (const [other, otherDueMs] of probes) if (otherDueMs <= nowMs) probes.delete(other)
    return probes.size < sizeMax
  }

  /**
   * @param announcer the member that announced the address, if any. The probe then succeeds only
   * with that member's key, so that one member cannot choose the address of another.
   */
  private probe(probes: Probes, address: string, announcer: Member | undefined): void {
    probes.set(address, Number.POSITIVE_INFINITY)
    this.options.probe(address, (key) => {
      const member = key && this.members.get(toHex(key))
      const isProven = member !== undefined && member === (announcer ?? member)
      // A Byzantine member can announce many addresses that all lead to some other host. Probing
      // them often would exhaust that host's handshake rate limit for this node. A probe that finds
      // the wrong key is therefore repeated only after the longer delay.
      const isSettled = isProven || (announcer !== undefined && key !== undefined)
      probes.set(address, this.options.clock.nowMs() + (isSettled ? RECHECK_MS : RETRY_MS))
      if (isProven) this.onAuthenticated(member, address)
    })
  }

  private onAuthenticated(member: Member, address: string): void {
    const current = member.address
    const hasExpired = this.options.clock.nowMs() >= member.confirmedMs + EXPIRY_MS
    if (current === undefined || current === address || hasExpired)
      return this.adopt(member, address)
    if (member.isChallenged) return
    member.isChallenged = true
    this.options.probe(current, (key) => {
      member.isChallenged = false
      const stillWorks = key !== undefined && toHex(key) === member.key
      if (!stillWorks && member.address === current) this.adopt(member, address)
    })
  }

  private adopt(member: Member, address: string): void {
    member.confirmedMs = this.options.clock.nowMs()
    if (member.address === address) return
    member.address = address
    this.options.onAddressChange(member.key, address)
  }
}

const makeMember = (key: string): Member => ({
  key,
  announced: new Map(),
  address: undefined,
  confirmedMs: 0,
  isChallenged: false
})

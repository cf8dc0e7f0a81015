/**
 * Computes a node's worst-case memory use, table by table, from the limits and the group's size.
 * The simulator checks real table sizes against these bounds (checkBounds.ts).
 *
 * For the meaning of each limit, see src/base/limits.ts.
 */

import { DECODING_LIMITS, type Limits } from "../../base/limits.ts"
import { FREE_BYTES_MIN, getInstanceBytes, OVERHEAD, SHARES } from "../../base/memory.ts"
import { HELD_CONTROL_MAX } from "../../server/accounts.ts"
import { RELAYED_CALLS_MAX } from "../../server/engine/calls/relayedCalls.ts"
import { VIEWS_MAX } from "../../server/engine/calls/sessions.ts"
import { EVIDENCE_MAX } from "../../server/engine/voting/evidence.ts"
import { EXEMPT_CALLS, SMALL_VOTE_BYTES } from "../../server/engine/voting/voteBudget.ts"
import { CHAIN_MAX } from "../../server/membership/membership.ts"
import { getRangeBytesMax } from "../../server/transfer/offers.ts"

export interface GroupShape {
  readonly members: number
  /** The number of votes that one instance holds per member: one per phase and retained round. */
  readonly rows: number
  /** The sum of the window sizes of the lanes that the protocols declare. */
  readonly laneInstances: number
  /** The number of state machines. */
  readonly applications: number
  /** The maximum number of handlers in one phase. Defaults to 1. */
  readonly rules?: number
}

export interface MemoryBound {
  readonly description: string
  readonly count: number
  /** The table's name in the engine's `size()`. */
  readonly table?: string
  /** The size of one entry, including runtime overhead as measured on V8 and rounded up. */
  readonly bytesEach: number
  readonly bytes: number
}

/** The size of an object with a few fields, its table slot and the header of a message body. */
const ENTRY_BYTES = 256
/** The bookkeeping that a session needs for each call in its window. */
const RING_BYTES = 96
/** The size of one member's vote in a vote set. */
const VOTE_BYTES = 96
/** What a byte of a message counts against a budget, if it consists of empty strings. */
const DECODED_PER_BYTE = 65
const TRACKED_BYTES = 60
/**
 * The memory needed per byte that awaits signature verification: the byte itself, and a share of
 * the table entry for a signature. At worst, the input consists only of 64-byte signatures.
 */
const VERIFY_OVERHEAD = 1 + ENTRY_BYTES / 64

/** The memory per byte that awaits a work budget, if the input consists of 16-byte messages. */
const HELD_OVERHEAD = 1 + ENTRY_BYTES / 16

/** The description, the entry count, the bytes per entry, and the table's name in `size()`. */
type Row = readonly [string, number, number, string?]

export const computeMemoryBounds = (l: Limits, group: GroupShape): ReadonlyArray<MemoryBound> => {
  const peers = group.members - 1
  const session = 4 * ENTRY_BYTES + 8 * group.members + RING_BYTES * l.windowCalls
  // Charges follow admissions, and a client with an empty account is always admitted.
  const overdraft = l.sessionsMax * (FREE_BYTES_MIN / SHARES.freeing + OVERHEAD.handler)
  const accounts = 2 * l.clientsBytesMax + overdraft
  const instances = Math.ceil(accounts / getInstanceBytes(group.members)) + group.laneInstances
  const votes = instances * group.rows * group.members
  const voteBytes = peers * (l.peerVoteBytesMax + DECODED_PER_BYTE * l.bodyBytesMax)
  const exemptVotes = l.sessionsMax * EXEMPT_CALLS * group.rows * peers
  const { phaseBytesDefault } = DECODING_LIMITS
  // A request and the peers' votes in each of the first open calls, and the first early votes.
  const viewedFrames = VIEWS_MAX * (1 + group.rows * peers + 1)
  // A state machine may lag by `applyAheadMax` decisions, and a full window of later decisions may
  // be waiting for a missing index. Tentative execution can hold as many again, hence the factor 2.
  const unapplied = 2 * (group.applications * l.applyAheadMax + group.laneInstances)
  const applies = Math.min(1, group.applications)
  const waiting = l.peerInFlightBytesMax + l.creditBytes
  const offered = applies * Math.max(l.fetchOffersMax * l.fetchBytesMax, l.fetchSmallBytes)
  const rows: ReadonlyArray<Row> = [
    ["sessions", l.sessionsMax, session, "sessions"],
    ["bytes in the accounts of clients", accounts, 1, "clientBytes"],
    ["open instances, excluding votes", instances, ENTRY_BYTES * (1 + group.rows), "instances"],
    ["votes in open instances, with small bodies", votes, VOTE_BYTES + 2 * SMALL_VOTE_BYTES],
    ["bytes of peers' larger votes in open calls (encoded and decoded)", voteBytes, 2, "voteBytes"],
    ["bodies of peers' votes in each session's oldest calls", exemptVotes, phaseBytesDefault],
    ["bodies of votes in lanes", group.laneInstances * group.rows * group.members, l.bodyBytesMax],
    ["frames that retained messages refer to", viewedFrames, 2 * l.batchBytesTarget],
    [
      "relayed calls, excluding bodies",
      applies * group.members * RELAYED_CALLS_MAX,
      8 * ENTRY_BYTES,
      "relayed"
    ],
    [
      "bytes of relayed calls (encoded and decoded)",
      applies * group.members,
      2 * l.peerInFlightBytesMax
    ],
    ["early votes, excluding bodies", peers * l.earlyVotesMax, ENTRY_BYTES, "earlyVotes"],
    ["bytes of early votes", peers, l.peerInFlightBytesMax],
    // The factor of 4 mirrors src/server/engine/engineState.ts.
    [
      "unknown instances that peers referred to",
      4 * peers * l.earlyVotesMax,
      ENTRY_BYTES,
      "missingVotes"
    ],
    ["calls that peers have given up", peers * l.earlyVotesMax, ENTRY_BYTES, "abandoned"],
    ["deferred instances", l.earlyVotesMax, ENTRY_BYTES, "deferred"],
    [
      "messages with unresolved references",
      votes + group.members * l.unresolvedMessagesMax,
      ENTRY_BYTES,
      "orphans"
    ],
    ["bytes of buffered conflicting values", group.members, l.peerInFlightBytesMax],
    ["waiting rules", votes * (group.rules ?? 1), ENTRY_BYTES, "waits"],
    ["unapplied decisions", unapplied, l.bodyBytesMax, "decided"],
    ["tracked peer messages", peers * l.peerUnfinishedMax, TRACKED_BYTES],
    ["bytes of the sent log", l.sentLogBytesMax, 1],
    ["bytes of blobs offered to peers", offered, 1],
    ["fetch responses in flight", 2 * applies * peers * l.fetchRequestsMax, getRangeBytesMax(l)],
    // The factor is 2 because a new fetch keeps the previous fetch's blob to reuse its chunks.
    ["blobs being fetched", 2 * group.applications, l.fetchBytesMax],
    ["bytes of peers' larger votes in pending Effects", voteBytes, 1, "loggedVoteBytes"],
    ["bytes in flight to and from members", peers, l.linkQueueBytesMax + l.creditBytes],
    ["bytes in flight from clients", l.clientLinksMax, l.creditBytes + l.bodyBytesMax],
    ["bytes of replies that wait on clients' links", l.repliesUnreadBytesMax, 1],
    ["bytes of peer messages awaiting their work budget", peers, HELD_OVERHEAD * l.creditBytes],
    ["control messages awaiting their work budget", peers * HELD_CONTROL_MAX, ENTRY_BYTES],
    ["bytes of out-of-order peer requests (unary transport)", peers, l.linkQueueBytesMax],
    [
      "bytes of peer messages awaiting verification",
      peers,
      VERIFY_OVERHEAD * (waiting + l.bodyBytesMax)
    ],
    ["accounts of peers and clients", peers + l.addressesMax, 3 * ENTRY_BYTES],
    ["bytes of partially received requests", l.requestsArrivingBytesMax, 1],
    ["bytes of requests awaiting decompression", l.requestsArrivingBytesMax, 1],
    ["bytes of replies that standard clients have not read", l.repliesUnreadBytesMax, 1],
    ["tracked remote addresses", l.addressesMax, 2 * ENTRY_BYTES],
    ["events of traced calls", l.tracesMax * l.traceEventsMax, ENTRY_BYTES],
    ["equivocations kept as evidence", EVIDENCE_MAX, 2 * l.bodyBytesMax],
    ["membership statuses, one per member", group.members, 2 * CHAIN_MAX.bytes]
  ]
  return rows.map(toRow)
}

const toRow = ([description, count, bytesEach, table]: Row): MemoryBound => ({
  description,
  count,
  ...(table !== undefined && { table }),
  bytesEach,
  bytes: count * bytesEach
})

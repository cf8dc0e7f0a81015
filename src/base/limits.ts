/**
 * The defaults of the resource limits that a user, a test or the simulator can set. Any other bound
 * is a constant beside its code. Each comment states what is limited and what happens at the limit.
 * Names that contain `Ms` are in milliseconds.
 */
export const LIMITS = {
  // ---------------------------------------------------------------- Groups
  /** The maximum number of members in a group. A larger group is rejected. */
  membersMax: 1024,
  /**
   * How long an epoch without a state machine continues to accept calls once it has a successor,
   * for clients that have not learned of the change. After that, nodes keep the epoch for up to a
   * second period of the same length, in which they only retransmit its messages and replies. Both
   * periods shrink to `CALL_TIMEOUT_MS` if another change is waiting.
   */
  epochLingerMs: 60_000,
  /** The largest window that a lane may declare. A node refuses to start with a larger window. */
  laneWindowMax: 4096,

  // ---------------------------------------------------------------- Client calls
  /**
   * The maximum size of a message body. Sending a larger message fails with `too_large`, and a node
   * that receives such a message closes the link.
   */
  bodyBytesMax: 1_048_576,
  /**
   * The maximum number of calls that a client keeps pending. Further calls fail with
   * `resource_exhausted`.
   */
  callsOpenMax: 65_536,
  /** The minimum backoff before a client retries an attempt that a node rejected. */
  retryMsMin: 100,
  /** The maximum backoff before a client retries an attempt that a node rejected. */
  retryMsMax: 1_500,
  /**
   * The minimum size of a reply that is sent as a digest. If a client expects identical replies,
   * one node sends the reply in full and the other nodes send only its digest. Hashing costs each
   * node about 4 microseconds per KiB.
   */
  digestedBytesMin: 1_024,
  /**
   * The memory that the accounts of all clients share (see memory.ts). A client may start a call
   * while it holds less than an eighth of what is free, and otherwise receives
   * `resource_exhausted`.
   */
  clientsBytesMax: 402_653_184,
  /** The number of pending Effects that run at once. Clients share it fairly, and the rest wait. */
  handlerRunsMax: 2048,
  /**
   * The size of a node's cache of verified signatures, which holds up to 14,000 Merkle roots or
   * small messages by default. An evicted signature is verified again if it arrives again.
   */
  verifiedBytesMax: 8_388_608,

  // ---------------------------------------------------------------- Sessions
  /**
   * The size of a session's window: the number of calls from the first unacknowledged call to the
   * newest. Clients wait for room, and a node rejects a call beyond the window with `window_full`.
   */
  windowCalls: 1024,
  /**
   * The maximum number of sessions that a node keeps for a group. A new session evicts the oldest
   * session, whose calls then receive `session_expired`. If every session is younger than
   * `sessionEvictAgeMs`, the new session receives `resource_exhausted` instead.
   */
  sessionsMax: 4096,
  /** The minimum age at which a session can be evicted. */
  sessionEvictAgeMs: 10_000,
  /**
   * The maximum number of sessions that one client may open within `sessionEvictAgeMs`. Further
   * sessions receive `resource_exhausted`.
   */
  sessionsPerClientMax: 64,
  /**
   * How far a session's opening time may be ahead of cluster time. The calls of a session that is
   * further ahead receive `too_early`.
   */
  sessionAheadMsMax: 60_000,
  /**
   * The maximum number of sessions that a client uses for one kind of call. When all of their
   * windows are full, further calls wait in order.
   */
  clientSessionsMax: 8,

  // ---------------------------------------------------------------- Delivery to members
  /**
   * The maximum size of the phase messages in flight to one member. Further messages wait in the
   * sent log (see `sentLogBytesMax`). A member is granted no credit (see `creditBytes`) while more
   * than this size of its messages is waiting for signature verification.
   */
  peerInFlightBytesMax: 4_194_304,
  /**
   * The maximum size of the sent log, in which a node keeps each of its phase messages until the
   * other members have finished the message's instance. At the limit, the node discards the oldest
   * messages that enough members have received. If the log is still full, calls receive
   * `resource_exhausted`.
   */
  sentLogBytesMax: 67_108_864,
  /**
   * The maximum number of one member's messages that a node tracks, at 60 bytes each. The node
   * tracks a message so that it can tell the sender when the message's instance has finished. A
   * further message still counts as a vote, but the node requests it again once it can track it.
   */
  peerUnfinishedMax: 65_536,
  /**
   * The maximum memory of one member's votes in open calls and pending Effects, not counting small
   * votes. Clients share it fairly. At the limit, the node drops a vote, and requests it again once
   * there is room.
   */
  peerVoteBytesMax: 268_435_456,
  /**
   * In a Byzantine group, the maximum memory of one member's votes in lanes, beyond the size of the
   * commands that the node has executed since its second-last checkpoint. At the limit, the node
   * drops a vote, and requests it again once there is room. The limit grows while the node is
   * stuck.
   */
  peerLaneBytesMax: 16_777_216,
  /**
   * The maximum number of early votes that a node buffers from one member, up to
   * `peerInFlightBytesMax` in total. At the limit, the node drops the oldest message, and requests
   * that message again when its instance opens.
   */
  earlyVotesMax: 4096,
  /**
   * The maximum number of one author's conflicting messages that a node buffers until the messages
   * that they reference arrive, up to `peerInFlightBytesMax` in total. At the limit, the node drops
   * the oldest message, which is retransmitted later.
   */
  unresolvedMessagesMax: 1024,
  /**
   * The maximum number of a lane's decisions that are waiting to be applied. At the limit, the lane
   * stops finishing instances, which fills the leader's window and applies backpressure.
   */
  applyAheadMax: 1024,

  // ---------------------------------------------------------------- Links
  /** The maximum size of a frame. A receiver closes the link if a larger frame arrives. */
  batchBytesMax: 2_097_152,
  /** The size at which a sender flushes a batch of messages instead of waiting for more. */
  batchBytesTarget: 16_384,
  /** The number of messages at which a sender flushes a batch. */
  batchEnvelopesTarget: 64,
  /**
   * The size of the fragments into which a larger body is split, so that it does not block other
   * groups on the same link.
   */
  fragmentBytes: 65_536,
  /**
   * The maximum size of a channel's messages that are waiting for flow-control credit. It also
   * limits the out-of-order frames on a *unary link*, which sends each frame as a separate RPC. At
   * the limit, the channel or link is closed and reopened.
   */
  linkQueueBytesMax: 16_777_216,
  /**
   * A channel's flow-control window. The sender pauses when it has sent this many bytes that the
   * receiver has not processed. Channels share no window, so a slow group does not delay others.
   */
  creditBytes: 2_097_152,
  /** The maximum number of groups that share a link. Further groups are rejected. */
  channelsMax: 64,
  /** The maximum number of bytes that are queued for a connection's socket. Further frames wait. */
  backlogBytesMax: 262_144,
  /** The idle time after which a host sends an empty keepalive frame on a link. */
  keepAliveMs: 15_000,
  /** The time without incoming data after which a host closes a link. */
  silenceMsMax: 45_000,
  /** The time after which a unary link is closed if a frame has received no response. */
  unaryTimeoutMs: 5_000,
  /** The keepalive interval of unary links, which can detect a failure only by making a call. */
  unaryKeepAliveMs: 2_000,
  /** The age at which the dialing host replaces a link, which renews the link's keys. */
  linkRenewMs: 79_200_000,
  /** The age at which either host closes a link, in case a faulty peer has not renewed it. */
  linkAgeMsMax: 86_400_000,
  /** The traffic, in both directions, after which the dialing host replaces a link and its keys. */
  linkBytesMax: 1_073_741_824,
  /** The minimum backoff before a host reconnects to another host. */
  redialMsMin: 50,
  /** The maximum backoff before a host reconnects to another host. */
  redialMsMax: 1_000,
  /**
   * How long a restarted node in a durable group waits for all members to confirm that its
   * write-ahead log is current. After this time, confirmations from a quorum are sufficient. The
   * value should exceed `redialMsMax`, because some members have to reconnect to the node. A node
   * without a log waits this long for a quorum to connect, and then starts anyway.
   */
  startWaitMs: 2_000,
  /**
   * The maximum backoff after a rejection that only an operator can fix, such as a group mismatch.
   */
  redialRejectedMsMax: 16_000,

  // ---------------------------------------------------------------- Connections to a node
  /** The maximum number of client links to one node. Further links are rejected. */
  clientLinksMax: 1024,
  /**
   * The maximum number of connections from one address. A further connection replaces the least
   * recently used connection that has no link. The same rule applies to the total number of
   * connections, which `getPortConnectionsMax` limits.
   */
  connectionsPerAddressMax: 2048,
  /**
   * The sustained rate of new connections and repeated handshakes from one address. Any excess is
   * rejected immediately, because each handshake costs as much as dozens of calls.
   */
  handshakesPerSecond: 64,
  /**
   * The burst size for `handshakesPerSecond`. It lets all the clients behind one router reconnect
   * when a node restarts.
   */
  handshakesBurst: 512,
  /**
   * The sustained rate of rejected or canceled requests from one address. These requests are
   * limited because they cost a node as much as requests that it serves. Above this rate,
   * rejections are delayed, and a client that keeps canceling is disconnected.
   */
  resetsPerSecond: 128,
  /**
   * The maximum number of partially received requests from clients that do not use a link. Each
   * request buffers up to one message body. A further request resets the oldest request.
   */
  requestsArrivingMax: 2048,
  /**
   * The maximum total size of partially received requests. At the limit, the oldest request is
   * reset.
   */
  requestsArrivingBytesMax: 268_435_456,
  /**
   * The maximum total size of the replies that standard clients have not read. At the limit, the
   * oldest reply is reset. The replies on clients' links have a second limit of this size, at
   * which the node closes the channels that hold the most.
   */
  repliesUnreadBytesMax: 268_435_456,
  /**
   * The time within which a request outside a link must arrive, and within which its caller must
   * read each message of the reply. After that, the request is reset.
   */
  requestTimeoutMs: 30_000,
  /** The maximum number of pending handshakes from one address. Further links are rejected. */
  handshakesOpenPerAddressMax: 256,
  /**
   * The maximum number of pending handshakes on one connection. At the limit, a new handshake
   * evicts the oldest handshake of the client that has the most there, or is rejected if it comes
   * from that client. Only a proxy's connection has several clients.
   */
  handshakesOpenPerConnectionMax: 128,
  /**
   * The maximum number of pending handshakes from all addresses. At the limit, a new handshake
   * evicts the oldest handshake of the source that has the most, or is rejected if it comes from
   * that source.
   */
  handshakesOpenMax: 1024,
  /**
   * The maximum number of remote addresses that a node tracks. It evicts addresses without
   * connections first. A node also keeps accounts for at most this many clients, and further
   * clients receive `resource_exhausted`.
   */
  addressesMax: 8192,
  /** The timeout for each step of connection setup: HTTP/2, the hello and the handshake. */
  helloTimeoutMs: 5_000,
  /** The idle time after which a node closes a connection that has no open streams. */
  connectionIdleMsMax: 300_000,
  /**
   * The interval at which a node checks its health for each client that is watching it. The number
   * of watchers is limited to `clientLinksMax`.
   */
  healthMs: 1_000,

  // ---------------------------------------------------------------- A node's work
  /**
   * The maximum number of inputs that are waiting for the protocol engine. Further requests receive
   * `resource_exhausted`. Messages from members are still accepted, because flow control already
   * bounds their number.
   */
  inboxMax: 65_536,
  /**
   * The maximum number of inputs that a node processes in one turn. The other nodes on the same
   * host wait during that time.
   */
  drainInputsMax: 1024,
  /** The maximum duration of a turn. */
  turnMs: 5,
  /**
   * The interval at which a host sends progress reports and checks its links and deadlines. An idle
   * host uses {@link idleTickMs} instead.
   */
  tickMs: 50,
  /** The grace period for connections and for standard clients' calls during shutdown. */
  shutdownMs: 1_000,

  // ---------------------------------------------------------------- Log
  /**
   * The maximum growth of the write-ahead log between checkpoints. A checkpoint starts at half of
   * the limit. At the limit, calls receive `resource_exhausted` until that checkpoint is durable. A
   * node needs disk space for twice the limit plus two copies of the state.
   */
  logBytesMax: 1_073_741_824,
  /** The size at which the write-ahead log starts a new segment file. */
  logSegmentBytes: 67_108_864,
  /**
   * The size of the parts in which a state is encoded and written to the log, one part per turn. At
   * the default size, each part blocks the node for about two milliseconds.
   */
  logPartBytes: 524_288,
  /** The pause before each background pass that verifies the checksums of the log. */
  scrubPauseMs: 60_000,

  // ---------------------------------------------------------------- States of applications
  /**
   * The maximum size of a state machine's state, if the state machine reports its size. Operations
   * that would exceed the limit are rejected. All members must reject the same operations, so the
   * limit is set in the group file.
   */
  stateBytesMax: 117_440_512,

  // ---------------------------------------------------------------- Fetches
  /**
   * The maximum size of a snapshot for state transfer. Offering a larger snapshot is an error, and
   * no member fetches it.
   */
  fetchBytesMax: 268_435_456,
  /**
   * The size of a snapshot's chunks, each of which has its own digest. A change to the state
   * requires rehashing one or two chunks. All members must use the same value, because snapshot
   * digests depend on it.
   */
  fetchChunkBytes: 32_768,
  /** The number of bytes that one state transfer request asks for. */
  fetchRangeBytes: 262_144,
  /**
   * The maximum number of snapshots that a node offers for download, unless they fit in
   * `fetchSmallBytes`. At the limit, a new snapshot replaces one that no member is downloading or,
   * if all are being downloaded, the oldest snapshot.
   */
  fetchOffersMax: 2,
  /**
   * The total size up to which a node may offer more than `fetchOffersMax` snapshots. Each snapshot
   * counts as at least `fetchRangeBytes` toward this total.
   */
  fetchSmallBytes: 33_554_432,
  /** The time without requests after which a node stops offering a snapshot. */
  fetchIdleMs: 60_000,
  /** The maximum rate at which a node downloads snapshots, and uploads them to each member. */
  fetchBytesPerSecond: 33_554_432,
  /** The maximum number of concurrent requests to one member for one snapshot. */
  fetchRequestsMax: 4,
  /**
   * The time after which a state transfer request is retried. After three consecutive timeouts, the
   * node stops using that member if it has another source.
   */
  fetchTimeoutMs: 5_000,
  /** The time without progress after which a state transfer fails and the protocol is notified. */
  fetchStallMs: 20_000,

  // ---------------------------------------------------------------- Penalties
  /**
   * The work that each member or client may cause per tick, beyond its share
   * of the load (see src/server/accounts.ts). One unit takes about a microsecond, so the default
   * is a tenth of a core. Further inputs wait, and the sender is granted no credit.
   */
  workPerTick: 5_000,
  /** The work by which a sender may exceed its budget, for example during a view change. */
  workBurst: 1_000_000,
  /** The burst size of `resetsPerSecond`, expressed as a duration at the sustained rate. */
  rateBurstMs: 2_000,
  /**
   * The number of malformed messages, invalid signatures, equivocations and duplicates that a node
   * tolerates from one member. The count drops by one each second. Beyond the limit, duplicates are
   * dropped, and the `onFault` penalty applies.
   */
  faultsMax: 64,
  /**
   * The bytes per second that a node retransmits to one member, after a burst. In addition, the
   * node may retransmit four bytes for each byte that it sends for the first time. Beyond the
   * limit, retransmissions are delayed.
   */
  retransmitBytesPerSecond: 1_048_576,
  /**
   * The burst size for `retransmitBytesPerSecond`, expressed as a duration at that rate. The
   * default covers about two full sent logs.
   */
  retransmitBurstMs: 128_000,
  /** The duration of a member's first ban. Each further ban lasts twice as long. */
  penaltyMsMin: 1_000,
  /** The maximum duration of a member's ban. */
  penaltyMsMax: 60_000,

  // ---------------------------------------------------------------- Tracing
  /** The maximum number of calls that a node traces concurrently. Further calls are not traced. */
  tracesMax: 256,
  /**
   * The maximum number of events per traced call, at about 200 bytes each. Further events are only
   * counted.
   */
  traceEventsMax: 256,
  /**
   * The maximum number of calls per second that a node starts tracing, whatever its callers
   * request.
   */
  tracesPerSecondMax: 128
}

/** The resource limits of a node or client. Names that contain `Ms` are in milliseconds. */
export type Limits = Readonly<typeof LIMITS>

/**
 * The limits of the reply cache, which deduplicates an application's calls. They are not
 * configurable, because the cache is replicated state and must be identical on all nodes.
 */
export const REPLY_CACHE_LIMITS = {
  /**
   * The number of sessions. A new session evicts the oldest session, whose calls then receive
   * `outcome_unknown`.
   */
  sessionsMax: 4096,
  /**
   * In a Byzantine group, the number of sessions above which a client's own oldest session is
   * evicted first, if no other client has more.
   */
  clientShare: 16,
  /**
   * The number of calls that are tracked per session, counting back from the newest executed call.
   * An older call is never executed, because the cache cannot tell whether it is a duplicate.
   */
  callsMax: 1024,
  /** The total size of replies. The oldest are evicted, and their retries get `outcome_unknown`. */
  replyBytesMax: 1_048_576
} as const

/** The most operations in a bundle. It is not configurable, because nodes must agree on it. */
export const BUNDLE_OPERATIONS_MAX = 64

/** The limits on Protobuf messages. They are not configurable, because nodes must agree on them. */
export const DECODING_LIMITS = {
  /** The maximum size of a phase message, unless the phase sets the `max_bytes` option. */
  phaseBytesDefault: 65_536,
  /**
   * The maximum number of nested messages, list items and map entries in a message, other than
   * fixed-width numbers. Two bytes can decode to an object a hundred times as large. A message with
   * more elements is malformed. A gap between small integer keys of a map counts as elements too,
   * as do any unknown or repeated fields beyond the number of fields that the type declares.
   */
  elementsMax: 65_536,
  /** The maximum size of a map's key. V8 hashes a longer string by its length alone. */
  keyBytesMax: 16_383
} as const

/** The largest multiple of its declared size to which a lane grows, which takes 68 years. */
export const LANE_GROWTH_MAX = 32

/** Returns the tick interval of an idle node or client, which is one second by default. */
export const idleTickMs = ({ tickMs, keepAliveMs }: Limits): number =>
  Math.max(tickMs, Math.min(20 * tickMs, keepAliveMs / 15))

/**
 * Returns the maximum number of connections to a node. It allows one connection for each possible
 * link, and the same number again for connections that do not carry a link.
 */
export const getPortConnectionsMax = ({ clientLinksMax, membersMax }: Limits): number =>
  2 * (clientLinksMax + membersMax)

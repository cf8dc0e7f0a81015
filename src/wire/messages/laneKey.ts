/**
 * Represents lanes and sessions as strings, so that both can serve as map keys.
 *
 * A call can be a protocol instance, just like an index of a named lane, so messages identify both
 * kinds of instance in the same way: by a key and an index.
 */
import { assert } from "../../base/assert.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"

/**
 * Identifies a protocol lane or a session, which are distinguished by length. A protocol lane's key
 * has at most 21 characters (see {@link toLaneKey}). A session's key has 22 characters, one for
 * each byte of its ID: the opening time (6 bytes, big-endian), followed by a digest (16 bytes).
 */
export type LaneKey = string

export const SESSION_BYTES = 22
const OPENED_BYTES = 6
/**
 * The highest sequence number, index or round in a message. A million increments per second take
 * 142 years to reach it, and the sum of two such numbers is still exact.
 */
export const COUNT_MAX = 2 ** 52
/** The highest call index in a session. A client that reaches it opens a new session. */
export const CALL_INDEX_MAX = 2 ** 32 - 1
export const LANE_NAME = /^[a-z][a-zA-Z0-9]{0,14}$/
export const LANE_KEY = /^[a-z][a-zA-Z0-9]{0,14}(\.[1-9]\d{0,4})?$/

/** Returns the key of a lane, or of one member's sequence in it, such as `queues.3`. */
export const toLaneKey = (name: string, owner: NodeId | undefined): LaneKey =>
  owner === undefined ? name : `${name}.${owner}`

/** Reverses {@link toLaneKey}. */
export const parseLaneKey = (key: LaneKey): { name: string; owner: NodeId | undefined } => {
  const dot = isSession(key) ? -1 : key.indexOf(".")
  if (dot < 0) return { name: key, owner: undefined }
  return { name: key.slice(0, dot), owner: Number(key.slice(dot + 1)) }
}

export const isSession = (lane: LaneKey): boolean => lane.length === SESSION_BYTES

/** Builds a session key from the session's opening time and its 16-byte digest. */
export const makeSessionKey = (openedMs: number, digest: Uint8Array): LaneKey => {
  assert(digest.length === SESSION_BYTES - OPENED_BYTES, "session digest must be 16 bytes")
  let key = ""
  for (let i = OPENED_BYTES - 1, rest = openedMs; i >= 0; i--, rest = Math.floor(rest / 256)) {
    key = String.fromCharCode(rest % 256) + key
  }
  return key + decodeLane(digest)
}

/**
 * The latest opening time of a client's session, and thus the latest time up to which a node can
 * expire sessions. Six bytes can hold one later time, which {@link makeStopSignSession} uses for a
 * session that must never expire.
 */
export const EXPIRY_MS_MAX = 256 ** OPENED_BYTES - 2

/** Returns the session's opening time as claimed by its client, as Unix time in milliseconds. */
export const getOpenedMs = (session: LaneKey): number => {
  let ms = 0
  for (let i = 0; i < OPENED_BYTES; i++) ms = ms * 256 + session.charCodeAt(i)
  return ms
}

/** The length of the prefix of the client's key with which a session's digest begins. */
export const OWNER_BYTES = 6

/** Returns a short name for the session's client, which is the same in all of its sessions. */
export const getOwner = (session: LaneKey): string =>
  session.slice(OPENED_BYTES, OPENED_BYTES + OWNER_BYTES)

/** Converts each byte to one character, without validating the result. */
export const decodeLane = (bytes: Uint8Array): LaneKey => {
  if (bytes.length === SESSION_BYTES) return decodeSession(bytes, 0)
  let key = ""
  for (let i = 0; i < bytes.length; i++) key += String.fromCharCode(bytes[i]!)
  return key
}

/** Recently decoded sessions and their IDs, in the slot that an ID's last byte selects. */
const recentKeys = new Array<LaneKey>(256).fill("\0".repeat(SESSION_BYTES))
const recentIds = new Uint8Array(256 * SESSION_BYTES)

/**
 * Returns the key of the session whose ID starts at offset `at`. Recent keys are cached, because
 * reusing the same string also speeds up map lookups.
 */
export const decodeSession = (bytes: Uint8Array, at: number): LaneKey => {
  const slot = bytes[at + SESSION_BYTES - 1]!
  const start = slot * SESSION_BYTES
  let same = 0
  while (same < SESSION_BYTES && bytes[at + same] === recentIds[start + same]) same++
  if (same === SESSION_BYTES) return recentKeys[slot]!
  for (let i = same; i < SESSION_BYTES; i++) recentIds[start + i] = bytes[at + i]!
  const id = recentIds.subarray(start, start + SESSION_BYTES)
  // A single `fromCharCode` call creates a flat string, which V8 hashes only once.
  return (recentKeys[slot] = Reflect.apply(String.fromCharCode, undefined, id))
}

/**
 * Returns the session of a stop sign. The session belongs to no client and never expires. Its ID
 * contains a digest of the next epoch, so agreeing on the call also selects that epoch.
 *
 * @param next the encoded configuration of the next epoch
 */
export const makeStopSignSession = (next: Uint8Array): LaneKey =>
  makeSessionKey(EXPIRY_MS_MAX + 1, sha256(next).subarray(0, SESSION_BYTES - OPENED_BYTES))
export const isStopSignSession = (session: LaneKey): boolean => getOpenedMs(session) > EXPIRY_MS_MAX

export const encodeLane = (lane: LaneKey): Uint8Array => {
  const bytes = new Uint8Array(lane.length)
  for (let i = 0; i < lane.length; i++) bytes[i] = lane.charCodeAt(i)
  return bytes
}

const HEX = /* @__PURE__ */ Array.from({ length: 256 }, (_, byte) =>
  byte.toString(16).padStart(2, "0")
)

/** Returns the name of a protocol lane, or a session's ID in hexadecimal. */
export const formatLane = (lane: LaneKey): string => {
  if (!isSession(lane)) return lane
  let text = ""
  for (let i = 0; i < lane.length; i++) text += HEX[lane.charCodeAt(i)]!
  return text
}

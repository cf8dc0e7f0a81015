/**
 * Checks on the hellos that two hosts exchange before they send each other a group's messages. A
 * failed check yields the goodbye that the peer receives.
 */
import { bytesEqual, toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import { type Hello, LINK_VERSIONS } from "../wire/channelHello.ts"
import { findConflict } from "../wire/definitions.ts"
import type { Goodbye } from "../wire/goodbye.ts"

export const PROTOCOL_MISMATCH = "protocol mismatch"

/** Returns a goodbye if two hellos are incompatible. Every `ChannelPort.check` starts with this. */
export const checkHello = (local: Hello, peer: Hello): Goodbye | undefined => {
  const [self, peerName] = [describeSender(local), describeSender(peer)]
  if (!LINK_VERSIONS.includes(peer.version)) {
    const supported = LINK_VERSIONS.join(" and ")
    const reason = `${peerName} uses ${peer.version}, but ${self} supports ${supported}`
    return {
      code: "unsupported_version",
      detail: `link version mismatch: ${reason}; run the same Quorate version on both`
    }
  }
  if (peer.group !== local.group) {
    const reason = `${peerName} is in group "${peer.group}", but ${self} is in "${local.group}"`
    return {
      code: "wrong_group",
      detail: `group mismatch: ${reason}; check the address in the group file`
    }
  }
  if (!bytesEqual(peer.groupDigest, local.groupDigest)) {
    const [localDigest, peerDigest] = [toShortHex(local.groupDigest), toShortHex(peer.groupDigest)]
    const reason =
      `group file mismatch: "${local.group}" has digest ${peerDigest} ` +
      `at ${peerName} but ${localDigest} at ${self}`
    const differs = "the epoch, faults, f, durable, node IDs, keys or weights differ"
    return {
      code: "wrong_group",
      detail: `${reason} (${differs}); use the same group file everywhere`,
      groupFileDiffers: true
    }
  }
  if (peer.transfer !== local.transfer)
    return { code: "malformed", detail: "only one side has opened the channel for state transfer" }
  const conflict =
    peer.definitions &&
    local.definitions &&
    findConflict([peerName, peer.definitions], [self, local.definitions])
  if (conflict) return { code: "wrong_group", detail: `${PROTOCOL_MISMATCH}: ${conflict}` }
  if (differ(peer.requesters, local.requesters)) {
    const reason = `${peerName} and ${self} began this epoch with different clients or operators`
    const hint = "start every node with the same group file first, and add keys in a new epoch"
    return { code: "wrong_group", detail: `client mismatch: ${reason}; ${hint}` }
  }
  if (peer.node !== 0 && peer.node === local.node) {
    const reason = `duplicate node ID: both peers are node ${local.node} of group "${local.group}"`
    return { code: "wrong_group", detail: `${reason}; give each process a unique ID` }
  }
  return undefined
}

/**
 * Rejects a member whose store ID has changed. That member has lost its WAL, and could contradict
 * its earlier messages.
 *
 * @param first the first store ID that the member presented, in hexadecimal, if one is known
 */
export const checkStoreId = (first: string | undefined, peer: Hello): Goodbye | undefined => {
  if (first === undefined || first === toHex(peer.storeId)) return undefined
  const stores = `store ID ${toShortHex(peer.storeId)}, expected ${first.slice(0, 16)}`
  const reason = `${describeSender(peer)} has lost its write-ahead log (${stores})`
  const hint = "restore its data directory or replace it with a member that has a new ID"
  return { code: "wrong_store", detail: `${reason}; ${hint}` }
}

/**
 * Detects a stale WAL. If a peer has received a message that this node has no record of sending,
 * the node is running on an older copy of its WAL and could contradict the missing messages.
 *
 * @param last the highest sequence number that the peer can have received, according to the WAL
 */
export const checkRollback = (
  self: NodeId,
  { node, receivedSequence }: Hello,
  last: number
): { readonly reason: string; readonly hint: string } | undefined => {
  if (receivedSequence <= last) return undefined
  const missing = `node ${node} has received message ${receivedSequence} from node ${self}`
  return {
    reason: `data directory is empty or stale: ${missing}, whose log ends at ${last}`,
    hint: "restore the latest data directory or replace this node with a member that has a new ID"
  }
}

/** Explains to a node why a peer has rejected it in {@link checkStoreId}. */
export const describeOtherStore = (peer: NodeId, address: string) => ({
  reason: `data directory is empty or stale: node ${peer} (${address}) expects another log`,
  hint:
    "check that address, and restore the latest data directory; if this is the latest, " +
    "another copy has run, so replace this node with a member that has a new ID"
})

/** Returns a goodbye if the peer is not the node that the group file lists at this address. */
export const checkNodeId = (node: NodeId, address: string, peer: Hello): Goodbye | undefined => {
  if (peer.node === node) return undefined
  const reason = `node ID mismatch: ${address} is node ${peer.node}, expected node ${node}`
  return { code: "wrong_group", detail: `${reason}; check the addresses in the group file` }
}

/** Only some members send this digest. */
const differ = (a: Uint8Array | undefined, b: Uint8Array | undefined): boolean =>
  a !== undefined && b !== undefined && !bytesEqual(a, b)

const describeSender = (hello: Hello): string =>
  hello.node === 0 ? "a client" : `node ${hello.node}`

const toShortHex = (bytes: Uint8Array): string => toHex(bytes.subarray(0, 8))

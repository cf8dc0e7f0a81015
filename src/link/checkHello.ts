import { bytesEqual, toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import { type Hello, LINK_VERSIONS } from "../wire/channelHello.ts"
import type { Goodbye } from "../wire/goodbye.ts"

/** Returns why two hellos do not fit together. The `check` of every `ChannelPort` uses it. */
export const checkHello = (ours: Hello, theirs: Hello): Goodbye | undefined => {
  const [we, they] = [describeSender(ours), describeSender(theirs)]
  if (!LINK_VERSIONS.includes(theirs.version)) {
    const spoken = LINK_VERSIONS.join(" and ")
    const reason = `${they} speaks link version ${theirs.version}, ${we} speaks ${spoken}`
    return { code: "unsupported_version", detail: `${reason}: run one version of Quorate on both` }
  }
  if (theirs.group !== ours.group) {
    const reason = `${they} belongs to group "${theirs.group}", ${we} to "${ours.group}"`
    return { code: "wrong_group", detail: `${reason}: check the address in the group file` }
  }
  if (!bytesEqual(theirs.groupDigest, ours.groupDigest)) {
    const [here, there] = [toShortHex(ours.groupDigest), toShortHex(theirs.groupDigest)]
    const reason = `group "${ours.group}" has digest ${there} at ${they}, ${here} at ${we}`
    const differs = "epoch, faults, f, durable, the node ids or keys differ"
    return { code: "wrong_group", detail: `${reason}: ${differs}; use one group file everywhere` }
  }
  const told = theirs.protocols !== undefined && ours.protocols !== undefined
  if (told && !bytesEqual(theirs.protocols, ours.protocols)) {
    const reason = `${they} runs other services, methods or lanes than ${we} of "${ours.group}"`
    return { code: "wrong_group", detail: `${reason}: run one version of the program on all` }
  }
  if (theirs.node !== 0 && theirs.node === ours.node) {
    const reason = `both sides are node ${ours.node} of group "${ours.group}"`
    return { code: "wrong_group", detail: `${reason}: give every process its own id` }
  }
  return undefined
}

/**
 * A member with a new store has lost its log, and might contradict its earlier messages.
 * @param first the member's first store id in hexadecimal, if one is known
 */
export const checkStoreId = (first: string | undefined, theirs: Hello): Goodbye | undefined => {
  if (first === undefined || first === toHex(theirs.storeId)) return undefined
  const stores = `${toShortHex(theirs.storeId)}, first ${first.slice(0, 16)}`
  const reason =
    `${describeSender(theirs)} has another store than before ` + `(${stores}): it has lost its log`
  const hint = "restore its data folder, or replace it by a member with a new id"
  return { code: "wrong_store", detail: `${reason}; ${hint}` }
}

/**
 * A node that has sent less than a member has received runs on an older copy of its log, and might
 * contradict the messages that are missing.
 * @param last the last of this node's messages that the member can have received
 */
export const checkRollback = (
  self: NodeId,
  { node, receivedSequence }: Hello,
  last: number
): { readonly reason: string; readonly hint: string } | undefined => {
  if (receivedSequence <= last) return undefined
  const missing = `node ${node} has received message ${receivedSequence} of node ${self}`
  return {
    reason: `${missing}, whose log ends at ${last}: its data folder is empty or an older copy`,
    hint: "put the newest folder back, or replace this node by a member with a new id"
  }
}

/** Returns a goodbye when a peer is not the node that the group file has at its address. */
export const checkNodeId = (node: NodeId, address: string, theirs: Hello): Goodbye | undefined => {
  if (theirs.node === node) return undefined
  const reason = `${address} is node ${theirs.node}, not ${node}`
  return { code: "wrong_group", detail: `${reason}: check the group file's addresses` }
}

const describeSender = (hello: Hello): string =>
  hello.node === 0 ? "a client" : `node ${hello.node}`

const toShortHex = (bytes: Uint8Array): string => toHex(bytes.subarray(0, 8))

/**
 * Checks that hosts are the members or clients that they claim to be.
 *
 * Authentication has two steps. First, two hosts establish a link, which all of their groups share.
 * On an encrypted link, TLS proves which key each host holds. Second, each group opens a channel on
 * the link with a hello message that claims an identity: a node ID, or 0 and a key for a client.
 * {@link checkIdentity} compares that claim with the key that TLS proved.
 */
import { bytesEqual, toHex } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import {
  type Handshake,
  type LinkSession,
  makeAcceptorHandshake,
  makeDialerHandshake
} from "../link/handshake.ts"
import type { LinkTarget } from "../link/linkPool.ts"
import type { Hello } from "../wire/channelHello.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import { deriveAnonymousKey } from "../wire/signedBytes.ts"
import type { Group } from "./Group.ts"
import {
  type AccessConfig,
  allowsAnonymous,
  allowsRelay,
  canConnect,
  isMember
} from "./linkPolicy.ts"

/**
 * Returns the target to dial for a member. The address is `host:port`, prefixed with `https://` for
 * TLS or `tcp://` for raw TCP. Members whose targets have the same `name` share one link.
 */
export const getLinkTarget = (
  { addresses, keys, security, transport }: AccessConfig & Pick<Group["Service"], "transport">,
  node: NodeId
): Pick<LinkTarget, "name" | "address" | "key"> => {
  const key = security === "plaintext" ? undefined : keys.get(node)
  const address = `${transport === "tcp" ? "tcp://" : ""}${addresses.get(node)}`
  return { name: `${address} ${security} ${key === undefined ? "" : toHex(key)}`, address, key }
}

/**
 * Creates the handshake for incoming links, which serves all groups on the host.
 *
 * @param allow returns the reason to reject a host; by default, any group may admit it
 */
export const makeAcceptHandshake = (
  groups: ReadonlyArray<AccessConfig>,
  allow = (key: Uint8Array): Goodbye | undefined =>
    groups.some((group) => canConnect(group, key)) ? undefined : rejectUnlistedKey(key)
): Handshake =>
  makeAcceptorHandshake({
    securityLevels: [...new Set(groups.map(({ security }) => security))],
    allow
  })

/** Creates the handshake for an outgoing link, which expects the member's listed key. */
export const makeDialHandshake = ({ security, keys }: AccessConfig, node: NodeId): Handshake =>
  makeDialerHandshake({ security, expectedKey: keys.get(node) })

/**
 * Returns the reason why the group rejects the remote host, or `undefined` if it admits the host.
 *
 * @param peerKey the host's authenticated key, or `undefined` on a plaintext link
 */
export const checkAdmitted = (
  group: AccessConfig,
  peerKey: Uint8Array | undefined
): Goodbye | undefined => {
  if (group.security === "plaintext") return undefined
  if (peerKey !== undefined)
    return canConnect(group, peerKey) ? undefined : rejectUnlistedKey(peerKey)
  const reason = "security mismatch: the group requires encrypted links, but this link is plaintext"
  return rejectIdentity(`${reason}; set "security" to the same value in every group file`)
}

/**
 * Rejects a channel whose hello claims an identity that does not match the link's authenticated
 * key.
 *
 * There is one exception. A member that relays calls for anonymous clients claims a key derived
 * from its own key, so that those calls do not receive the member's privileges.
 */
export const checkIdentity = (
  group: AccessConfig,
  peerHello: Hello,
  session: LinkSession | undefined
): Goodbye | undefined => {
  if (group.security === "plaintext") return undefined
  const peerKey = session?.peerKey
  const rejected = checkAdmitted(group, peerKey)
  if (rejected !== undefined || peerKey === undefined) return rejected
  if (peerHello.node === 0) {
    if (bytesEqual(peerKey, peerHello.clientKey)) return undefined
    const isRelayedAnonymous = bytesEqual(deriveAnonymousKey(peerKey), peerHello.clientKey)
    if (!isRelayedAnonymous || !isMember(group.keys, peerKey))
      return rejectIdentity(
        `client key ${toHex(peerHello.clientKey)} does not match the ` +
          "key that authenticated the link"
      )
    if (allowsRelay(group)) return undefined
    const reason = "rejected an anonymous call relayed by a member"
    return rejectIdentity(`${reason}; set "allowAnonymous" to the same value in every group file`)
  }
  const key = group.keys.get(peerHello.node)
  if (key !== undefined && bytesEqual(peerKey, key)) return undefined
  const reason = `host claims to be node ${peerHello.node} but authenticated with a different key`
  return rejectIdentity(`${reason} (${toHex(peerKey)}); check "key" in every group file`)
}

/** How a standard client's call reaches a node: on its port or through the application's router. */
export type UnaryEntry = "own port" | "mounted route"

/**
 * Returns the reason to reject a call that did not arrive over a link and is therefore
 * unauthenticated, or `undefined` to accept it.
 */
export const checkUnaryAccess = (group: AccessConfig, entry: UnaryEntry): string | undefined => {
  // A node checks this setting at startup, but a later epoch can change it.
  if (entry === "mounted route")
    return group.allowAnonymous === "mounted" ? undefined : MOUNTS_DISABLED
  if (allowsAnonymous(group)) return undefined
  return group.allowAnonymous === "mounted" ? MOUNTED_ONLY : ANONYMOUS_DENIED
}

export const MOUNTED_HINT =
  'set "security": "encrypted" and "allowAnonymous": "mounted" in every group file, ' +
  'and remove "clients": "any"'
const MOUNTS_DISABLED = `mounted routes are disabled in this group; ${MOUNTED_HINT}`
const MOUNTED_ONLY =
  "anonymous clients are not allowed on this port; call the application's own port instead"
const ANONYMOUS_DENIED =
  "anonymous clients are not allowed; to accept standard gRPC and Connect clients, set " +
  '"clients": "any" and "allowAnonymous": true in every group file'

const rejectIdentity = (detail: string): Goodbye => ({ code: "unauthenticated", detail })
const rejectUnlistedKey = (key: Uint8Array): Goodbye => {
  const hint =
    'use an authorized key, such as client.pem, or add this key to "clients" in the group file'
  return rejectIdentity(`unauthorized key ${toHex(key)}; ${hint}`)
}

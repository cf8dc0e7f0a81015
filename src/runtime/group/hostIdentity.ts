/**
 * Checks that hosts are the members or clients that they claim to be. The handshake is in
 * src/link/security/handshake.ts.
 */
import { bytesEqual, hexOf } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Crypto, Signer } from "../../base/ports.ts"
import type { Target } from "../../link/linkPool.ts"
import {
  acceptorHandshake,
  dialerHandshake,
  type Handshake,
  type LinkSession
} from "../../link/security/handshake.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { plainClientsKey } from "../../wire/signedBytes.ts"
import type { Group } from "./Group.ts"
import { isMember, type Linked, mayLink, servesPlainClients } from "./linkPolicy.ts"

/** The key and cryptography with which a host proves its identity. Absent: plaintext links only. */
export interface Identity {
  readonly signer?: Signer | undefined
  readonly suite?: Crypto | undefined
}

const keyed = ({ signer, suite }: Identity) => ({
  ...(signer && { signer }),
  ...(suite && { suite })
})

/**
 * Returns where to dial a link to a member: `host:port`, with the prefix `https://` for TLS, or
 * `tcp://` for a link without HTTP/2. A host has one link for all members whose links have one name.
 */
export const linkTarget = (
  { addresses, keys, links, transport }: Linked & Pick<Group["Service"], "transport">,
  node: NodeId
): Pick<Target, "name" | "address" | "key"> => {
  const key = links === "plaintext" ? undefined : keys.get(node)
  const address = `${transport === "tcp" ? "tcp://" : ""}${addresses.get(node)}`
  return { name: `${address} ${links} ${key === undefined ? "" : hexOf(key)}`, address, key }
}

/**
 * Makes the handshake for links that others dial, for all groups on the host.
 * @param admits whether a host with this key may link; by default, whether any group admits it
 */
export const acceptsLinks = (
  groups: ReadonlyArray<Linked>,
  identity: Identity,
  admits = (key: Uint8Array): boolean => groups.some((group) => mayLink(group, key))
): Handshake =>
  acceptorHandshake({
    ...keyed(identity),
    strengths: [...new Set(groups.map(({ links }) => links))],
    allow: (key) => (admits(key) ? undefined : unlisted(key))
  })

/** Makes the handshake for links to a member. */
export const dialsMember = (group: Linked, node: NodeId, identity: Identity): Handshake => {
  const expected = group.keys.get(node)
  return dialerHandshake({
    ...keyed(identity),
    strength: group.links,
    ...(expected && { expected })
  })
}

/**
 * Returns why the group rejects the host at the other end of a link, if it does.
 * @param peerKey the key that the host has proven; `undefined` on a plaintext link
 */
export const checkAdmitted = (
  group: Linked,
  peerKey: Uint8Array | undefined
): Goodbye | undefined => {
  if (group.links === "plaintext") return undefined
  if (peerKey !== undefined) return mayLink(group, peerKey) ? undefined : unlisted(peerKey)
  const what = "the group's links are encrypted, and this one is plaintext"
  return unproven(`${what}: write the same "links" in every group file`)
}

/** Refuses a channel whose hello names a node or client that its host has not proven to be. */
export const checkIdentity = (
  group: Linked,
  theirs: Hello,
  session: LinkSession | undefined
): Goodbye | undefined => {
  if (group.links === "plaintext") return undefined
  const shown = session?.proven?.peerKey
  const rejected = checkAdmitted(group, shown)
  if (rejected !== undefined || shown === undefined) return rejected
  if (theirs.node === 0) {
    if (bytesEqual(shown, theirs.clientKey)) return undefined
    const brings = bytesEqual(plainClientsKey(shown), theirs.clientKey)
    if (!brings || !isMember(group.keys, shown))
      return unproven(`the client's key is ${hexOf(theirs.clientKey)}, and its host's is another`)
    if (servesPlainClients(group)) return undefined
    return unproven(`the member brings a call of a plain client: ${NO_PLAIN_CLIENTS}`)
  }
  const key = group.keys.get(theirs.node)
  if (key !== undefined && bytesEqual(shown, key)) return undefined
  const what = `the host says that it is node ${theirs.node}, and proved another key`
  return unproven(`${what}, ${hexOf(shown)}: check "key" in every group file`)
}

/** Returns why a call outside links is refused, if it is: its client has proven no key. */
export const unlinkedProblem = (group: Linked, isPlainClient: boolean): string | undefined => {
  if (isPlainClient) return servesPlainClients(group) ? undefined : NO_PLAIN_CLIENTS
  if (group.links === "plaintext") return undefined
  const remedy = 'call over links (transport "link")'
  return `the group's links are ${group.links}, and this call came outside any: ${remedy}`
}

const NO_PLAIN_CLIENTS =
  'the group serves only clients of Quorate: to open it, write "clients": "any" and ' +
  '"plainClients": true in each group file'

const unproven = (detail: string): Goodbye => ({ code: "unauthenticated", detail })
const unlisted = (key: Uint8Array): Goodbye => {
  const remedy = 'use a listed key, such as client.pem, or add this key to "clients"'
  return unproven(`the key ${hexOf(key)} is not listed: ${remedy}`)
}

/**
 * Decides who may connect to a group, and where a node may listen.
 *
 * A group is *open* if its `clients` is `"any"`. Otherwise it is *closed*, and admits only the
 * members, operators and clients whose keys its file lists. Plaintext links cannot authenticate a
 * key, so a group with plaintext links is always open.
 *
 * Invariant: a group with encrypted links is closed unless its file opens it. {@link canConnect}
 * decides for every authenticated caller, and {@link allowsAnonymous} for standard gRPC and Connect
 * clients, which have no key.
 */
import { bytesEqual, encodeAscii, fromHex, NO_BYTES, toHex } from "../base/bytes.ts"
import { ANONYMOUS_CLIENTS, LOCAL_CLIENT } from "../base/clientNames.ts"
import { sha256 } from "../base/sha256.ts"
import { type Caller, UNAUTHENTICATED } from "../server/engine/calls/sessions.ts"
import type { ParsedGroup } from "./groupConfig.ts"

const LOOPBACK = /^(https:\/\/)?(localhost|127(\.[0-9]{1,3}){3}|\[::1\]):[0-9]+$/i
/** Returns true if only processes on this machine can reach the address. */
export const isLoopback = (address: string): boolean => LOOPBACK.test(address)

/** Returns true if a group's addresses and a node's listen address are all loopback addresses. */
export const isLocalGroup = (addresses: Iterable<string>, listen: string | undefined): boolean =>
  [...addresses].every(isLoopback) && (listen === undefined || isLoopback(listen))

export type AccessConfig = Pick<
  ParsedGroup,
  "addresses" | "clients" | "faults" | "keys" | "security" | "operators" | "allowAnonymous"
>

/** Returns true if the group is open, or if the key belongs to a client, operator or member. */
export const canConnect = (
  { clients, operators, keys }: AccessConfig,
  hostKey: Uint8Array
): boolean => {
  const hex = toHex(hostKey)
  if (clients === "any" || clients.has(hex)) return true
  return operators?.has(hex) === true || isMember(keys, hostKey)
}

/** The keys, in hexadecimal, whose signed requests a node accepts inside its peers' messages. */
export type Requesters = "any" | ReadonlyArray<string>

export const listRequesters = ({ faults, clients, operators, keys }: AccessConfig): Requesters =>
  faults === "crash" || clients === "any"
    ? "any"
    : [...clients, ...(operators ?? []), ...[...keys.values()].map(toHex)]

export const digestRequesters = (requesters: Requesters): Uint8Array =>
  sha256(encodeAscii(requesters === "any" ? requesters : [...new Set(requesters)].sort().join()))

/** Describes a requester that `before` does not include, if there is one. */
export const findAddedRequester = (before: Requesters, after: Requesters): string | undefined => {
  if (before === "any") return undefined
  if (after === "any") return '"clients": "any"'
  const added = after.find((key) => !before.includes(key))
  return added && `key ${added}`
}

/**
 * Returns the access settings of a group file that was edited after the group agreed on its epoch.
 * In a Byzantine group, keys that the edit has added are omitted, because they need a new epoch.
 */
export const limitAccess = (file: AccessConfig, certified: AccessConfig) => {
  const { clients, operators, allowAnonymous } = file
  const requesters = listRequesters(certified)
  if (requesters === "any") return { clients, operators, allowAnonymous }
  const keepCertified = (keys: Iterable<string>) =>
    new Set([...keys].filter((key) => requesters.includes(key)))
  return {
    clients: clients === "any" ? certified.clients : keepCertified(clients),
    operators: operators && keepCertified(operators),
    // `true` is valid only with `"clients": "any"`, which has just been replaced by a list.
    allowAnonymous: allowAnonymous === true ? certified.allowAnonymous : allowAnonymous
  }
}

/** The keys that one epoch has ever admitted. `"any"` stands for an open group. */
export type AccessHistory = Record<"clients" | "operators", ReadonlyArray<string>>

export const extendHistory = (
  history: AccessHistory | undefined,
  { clients, operators = new Set() }: AccessConfig
): AccessHistory => ({
  clients: [...new Set(history?.clients).union(clients === "any" ? new Set([clients]) : clients)],
  operators: [...new Set(history?.operators).union(operators)]
})

/** Removes the revoked keys from an epoch: those that are in `history`, but not in the file. */
export const applyRevocations = (
  file: AccessConfig,
  history: AccessHistory,
  epoch: AccessConfig
) => {
  if (file.security === "plaintext" || epoch.security === "plaintext") return {}
  const { clients, operators, allowAnonymous } = file
  const isRevoked = (key: string): boolean =>
    (history.clients.includes(key) || history.operators.includes(key)) &&
    !(clients === "any" || clients.has(key) || operators?.has(key))
  const isDemoted = (key: string): boolean =>
    isRevoked(key) || (history.operators.includes(key) && !operators?.has(key))
  const omit = (keys: ReadonlySet<string>, isOmitted: (key: string) => boolean) =>
    new Set([...keys].filter((key) => !isOmitted(key)))
  return {
    operators: epoch.operators && omit(epoch.operators, isDemoted),
    ...(epoch.clients !== "any" && { clients: omit(epoch.clients, isRevoked) }),
    ...(epoch.clients === "any" && isRevoked("any") && { clients, allowAnonymous })
  }
}

export const isMember = (keys: AccessConfig["keys"], hostKey: Uint8Array): boolean =>
  [...keys.values()].some((key) => bytesEqual(key, hostKey))

/**
 * Returns the key and operator status of a client. In a crash-tolerant group, members count as
 * operators for their own calls, but not for the calls that they relay for anonymous clients, which
 * have no key.
 *
 * @param name the client's key in hexadecimal, `LOCAL_CLIENT` for this node's own handlers, or any
 * other string for an anonymous client
 * @param selfKey this node's public key
 */
export const getCaller = (
  { security, operators, keys, faults }: AccessConfig,
  name: string,
  selfKey: Uint8Array = NO_BYTES
): Caller => {
  if (security === "plaintext")
    return name.startsWith(ANONYMOUS_CLIENTS)
      ? { key: NO_BYTES, isOperator: false }
      : UNAUTHENTICATED
  const key = name === LOCAL_CLIENT ? selfKey : (fromHex(name) ?? NO_BYTES)
  const hex = toHex(key)
  const trusted = faults === "crash" && isMember(keys, key)
  return { key, isOperator: operators && (operators.has(hex) || trusted) }
}

/**
 * Returns true if the group serves standard gRPC and Connect clients on the nodes' own ports. They
 * cannot authenticate there, so a closed group never does. An open group does by default only if
 * its links are plaintext and all of its nodes are on this machine.
 */
export const allowsAnonymous = ({
  clients,
  allowAnonymous,
  security,
  addresses
}: AccessConfig): boolean =>
  clients === "any" &&
  allowAnonymous !== "mounted" &&
  (allowAnonymous ?? (security === "plaintext" && [...addresses.values()].every(isLoopback)))

/** Returns true if members may relay the calls of standard clients, from any entry point. */
export const allowsRelay = (group: AccessConfig): boolean =>
  group.allowAnonymous === "mounted" || allowsAnonymous(group)

/**
 * Rejects a non-loopback listen address unless links are encrypted or the group file explicitly
 * chooses plaintext. Links default to plaintext only because the file lists nothing but loopback
 * addresses, and overriding the listen address would expose the unprotected node to the network.
 */
export const checkListenAddress = (
  { security, hasExplicitSecurity }: Pick<ParsedGroup, "security" | "hasExplicitSecurity">,
  listen: string | undefined
): { readonly reason: string; readonly hint: string } | undefined => {
  if (security !== "plaintext" || hasExplicitSecurity || listen === undefined || isLoopback(listen))
    return undefined
  const exposed = `listen address ${listen} is reachable from other machines`
  const reason = `${exposed}, but links default to plaintext`
  return {
    reason,
    hint: 'set "security" to "encrypted" in the group file, or explicitly to "plaintext"'
  }
}

/** Returns the warning that a node logs at startup if its links are plaintext. */
export const getPlaintextWarning = (
  { addresses, security }: AccessConfig,
  listen?: string
): string | undefined => {
  if (security !== "plaintext") return undefined
  // TLS certificates can restrict who connects, but do not identify the caller as a given member.
  if ([...addresses.values()].every((address) => address.startsWith("https://"))) {
    const risk = "any client that can connect can impersonate any member or client"
    return `links are protected only by TLS, up to where it terminates: ${risk}`
  }
  const isLocal = isLocalGroup(addresses.values(), listen)
  const actor = isLocal ? "any process on this machine" : "anyone with network access to the nodes"
  return `links are plaintext: ${actor} can read all messages and impersonate any member or client`
}

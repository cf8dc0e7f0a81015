/** The names of clients that have no key of their own. */

/** Client names for a node's calls to itself, on behalf of its handlers or anonymous clients. */
export const LOCAL_CLIENT = "local"
export const ANONYMOUS_CLIENTS = "anonymous clients"
/** Returns the name for the unauthenticated standard clients whose calls a member proxies. */
export const getProxiedIdentity = (member: string): string => `${ANONYMOUS_CLIENTS} of ${member}`

/** Returns the name for the standard clients at one network address, which share an account. */
export const getAddressIdentity = (address = ""): string =>
  ADDRESS_PREFIX + (address || "an unknown address")
const ADDRESS_PREFIX = "at "

/** Returns `name`, or an empty string if it is only an address that several clients may share. */
export const getClientIdentity = (name: string): string =>
  name.startsWith(ADDRESS_PREFIX) ? "" : name

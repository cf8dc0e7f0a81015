import type { Service } from "quorate"

/**
 * External validity: a node vouches for a value only if this function accepts it, so some correct
 * node has accepted every output. Nodes may judge differently, as they do during an upgrade.
 *
 * @source Cachin, Kursawe, Petzold and Shoup, Secure and efficient asynchronous broadcast
 * protocols, CRYPTO 2001, section 4.1
 */
export type Validity = (data: Uint8Array, context: Pick<Service.BaseContext, "verifier">) => boolean

export const acceptAll: Validity = () => true

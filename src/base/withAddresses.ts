import type { NodeId } from "./NodeId.ts"

/**
 * Turns each `node 3` in a message into `node 3 (10.0.0.3:7100)`. The engine and its protocols know
 * members only by ID, but the operator of a cluster knows only their addresses.
 */
export const withAddresses = (text: string, addresses: ReadonlyMap<NodeId, string>): string =>
  text.replaceAll(/\bnode (\d+)\b/g, (name, id) =>
    addresses.has(Number(id)) ? `${name} (${addresses.get(Number(id))})` : name
  )

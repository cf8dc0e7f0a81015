/** Shorthand notations for a group's nodes. `parseGroup` validates the result. */
import type { NodeId } from "../base/NodeId.ts"

/**
 * The `host:port` addresses of a group's nodes. In an array or a comma-separated string, the nodes
 * receive IDs starting at 1. A string can also specify IDs, as in
 * `1=10.0.0.1:7001, 2=10.0.0.2:7001`. `undefined` is treated as an empty list.
 */
export type Addresses =
  | ReadonlyArray<string>
  | ReadonlyMap<NodeId, string>
  | { readonly [id: NodeId]: string }
  | string
  | undefined

interface MemberAddress {
  readonly id: NodeId
  readonly address: string
}

export const parseAddresses = (addresses: Addresses): ReadonlyArray<MemberAddress> => {
  if (addresses === undefined) return []
  if (typeof addresses === "string") {
    const entries = addresses.split(",").map((entry) => entry.trim())
    return entries.filter((entry) => entry !== "").map((entry, i) => parseEntry(entry, i + 1))
  }
  if (Array.isArray(addresses)) return addresses.map((address, i) => ({ id: i + 1, address }))
  const entries = addresses instanceof Map ? [...addresses] : Object.entries(addresses)
  return entries.map(([id, address]) => ({ id: parseId(id), address }))
}

const parseEntry = (entry: string, defaultId: NodeId): MemberAddress => {
  const [, id, address] = /^([^=]*)=(.*)$/.exec(entry) ?? []
  if (address === undefined) return { id: defaultId, address: entry }
  return { id: parseId(id), address: address.trim() }
}

/** Leaves a non-numeric ID unchanged, so that the validation error shows the original text. */
const parseId = (id: unknown): NodeId => (Number.isNaN(Number(id)) ? (id as NodeId) : Number(id))

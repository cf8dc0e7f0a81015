import { encodeAscii } from "../../base/bytes.ts"
import { sha256 } from "../../base/sha256.ts"
import type { ProtocolSpec } from "./types/protocol.ts"

/**
 * Returns a digest of a node's services, methods and lanes, which must match on all members.
 * Section 5 of docs/reference/wire-protocol.md specifies the hashed string.
 */
export const digestProtocols = (protocols: ReadonlyArray<ProtocolSpec>): Uint8Array => {
  const parts = protocols.map(describeProtocol).sort(compareByName)
  return sha256(encodeAscii(JSON.stringify(["quorate-protocols/1", ...parts])))
}

type Part = readonly [name: string, ...rest: ReadonlyArray<unknown>]

const compareByName = ([a]: Part, [b]: Part): number => (a < b ? -1 : a > b ? 1 : 0)

const describeProtocol = ({ name, methods, stateful }: ProtocolSpec): Part => [
  name,
  methods
    .map((m): Part => {
      const { rounds = 1, perNode = false } = typeof m.handler === "function" ? {} : m.handler
      const signed = m.isThreshold === true ? "threshold" : m.signed === true
      const nested = m.nested === undefined ? [] : [m.nested.keys, m.nested.rounds]
      return [m.fullName, m.call, signed, [...m.forwards].sort(), rounds, perNode, ...nested]
    })
    .sort(compareByName),
  Object.entries(stateful?.lanes ?? {})
    .map(([lane, spec]): Part => {
      const { window = 0, rounds = 1, manualWatermark = false, grows, perMember } = spec
      const name = perMember === true ? `${lane}.*` : lane
      return [name, window, rounds, manualWatermark, ...(grows ? [grows] : [])]
    })
    .sort(compareByName)
]

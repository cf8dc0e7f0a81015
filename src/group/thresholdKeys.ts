/** Parses and formats the `thresholdKeys` of a group file. */
import { fromHex, toHex } from "../base/bytes.ts"
import { getQuorumSize } from "../quorum/FaultModel.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { GroupProblem } from "../server/engine/types/protocol.ts"
import type { ThresholdKeys } from "../wire/signedBytes.ts"
import { makeConfigError } from "./errors.ts"
import type { GroupConfig } from "./groupConfig.ts"

export const DEAL_HINT = "deal keys with npx quorate keygen --from FILE --threshold-keys --out DIR"

type ThresholdConfig = NonNullable<GroupConfig["thresholdKeys"]>

/**
 * Returns the number of shares that form a signature. Any that many members can sign, so threshold
 * signatures require a group in which the quorums are exactly the sets of that size.
 */
export const getThreshold = (system: QuorumSystem): number | GroupProblem => {
  const { model, size, faults, isWeighted, learners } = system
  if (!isWeighted && learners === undefined) return getQuorumSize(model, size, faults)
  return isWeighted
    ? { reason: "threshold signatures do not support weights", hint: 'remove each "weight"' }
    : { reason: "threshold signatures do not support learners", hint: 'use "f" instead' }
}

/** @throws GroupConfigError if the keys were not dealt for these members and this quorum */
export const parseThresholdKeys = (
  { threshold, publicKey, publicShares }: ThresholdConfig,
  system: QuorumSystem,
  file: string
): ThresholdKeys => {
  const location = `${file}: "thresholdKeys"`
  const expected = getThreshold(system)
  if (typeof expected !== "number") throw makeConfigError(location, expected.reason, expected.hint)
  const { members } = system
  // Object.keys lists integer keys in ascending order, as `members` does.
  const holders = Object.keys(publicShares)
  if (holders.length !== members.length || members.some((id, i) => holders[i] !== `${id}`))
    throw makeConfigError(location, "the public shares do not match the node IDs", DEAL_HINT)
  if (threshold !== expected) {
    const reason = `the threshold is ${threshold}, but a quorum has ${expected} nodes`
    throw makeConfigError(location, reason, DEAL_HINT)
  }
  const parse = (key: string): Uint8Array => fromHex(key.toLowerCase())!
  return {
    threshold,
    publicKey: parse(publicKey),
    publicShares: new Map(members.map((id) => [id, parse(publicShares[id]!)]))
  }
}

export const formatThresholdKeys = (keys: ThresholdKeys): ThresholdConfig => ({
  threshold: keys.threshold,
  publicKey: toHex(keys.publicKey),
  publicShares: Object.fromEntries(Array.from(keys.publicShares, ([id, key]) => [id, toHex(key)]))
})

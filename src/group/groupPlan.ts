/**
 * Converts between a parsed group and an `EpochPlan`, the form in which the pure core handles one
 * epoch.
 *
 * A plan's `encodedConfig` is the group file in canonical JSON. A certificate carries these bytes
 * to the members and clients that do not have the new file, which can then rebuild
 * the group with {@link decodePlan}.
 */
import { bytesEqual, toHex } from "../base/bytes.ts"
import { LIMITS } from "../base/limits.ts"
import { getFaultsMax } from "../quorum/FaultModel.ts"
import type { EpochPlan } from "../wire/messages/epochState.ts"
import { GroupConfigError } from "./errors.ts"
import { type Group, type GroupConfig, parseGroup } from "./Group.ts"
import { formatThresholdKeys } from "./thresholdKeys.ts"

export interface GroupPlan extends EpochPlan {
  readonly group: Group["Service"]
}

/** Encodes a group canonically, so that the order of entries in its file does not matter. */
export const toEpochPlan = (group: Group["Service"]): GroupPlan => {
  const {
    name,
    epoch,
    faults,
    durable,
    security,
    hasExplicitSecurity,
    transport,
    stateBytesMax,
    clients,
    allowAnonymous,
    operators,
    thresholdKeys,
    system
  } = group
  const { learners } = system
  const text = JSON.stringify({
    group: name,
    epoch,
    faults,
    ...(learners === undefined && { f: system.faults }),
    durable,
    ...(learners && { learners: learners.named, agree: learners.agree }),
    ...(learners?.allowStalls && { allowStalls: true }),
    ...(Object.keys(system.rules).length > 0 && { quorums: system.rules }),
    ...(hasExplicitSecurity && { security }),
    transport,
    ...(stateBytesMax !== LIMITS.stateBytesMax && { stateBytesMax }),
    ...(security === "encrypted" && { clients: clients === "any" ? clients : [...clients].sort() }),
    ...(allowAnonymous !== undefined && { allowAnonymous }),
    ...(operators && { operators: [...operators].sort() }),
    ...(thresholdKeys && { thresholdKeys: formatThresholdKeys(thresholdKeys) }),
    nodes: system.members.map((id) => {
      const address = group.addresses.get(id)!
      const key = group.keys.get(id)
      return {
        id,
        address: address.replace(HTTPS_PREFIX, ""),
        tls: HTTPS_PREFIX.test(address),
        ...(key && { key: toHex(key) }),
        ...(system.weightOf(id) > 1 && { weight: system.weightOf(id) })
      }
    })
  })
  const { digest, addresses, keys } = group
  const encodedConfig = new TextEncoder().encode(text)
  return { number: epoch, system, encodedConfig, digest, addresses, keys, group }
}

/** Returns an epoch's group file as an operator would write it, with common defaults omitted. */
export const toGroupConfig = ({ system, encodedConfig }: EpochPlan): GroupConfig => {
  const { f, transport, nodes, ...config } = JSON.parse(new TextDecoder().decode(encodedConfig))
  const toleratesFault = system.members.some((node) => system.weightOf(node) <= f)
  const isDefault = toleratesFault && f === getFaultsMax(config.faults, system.totalWeight)
  const nodeConfigs = nodes.map(({ tls, ...node }: GroupConfig["nodes"][number]) => {
    return { ...node, ...(tls && { tls }) }
  })
  return {
    ...config,
    ...(f !== undefined && !isDefault && { f }),
    ...(transport !== "http2" && { transport }),
    nodes: nodeConfigs
  }
}

const HTTPS_PREFIX = /^https:\/\//

/**
 * Decodes an epoch's description. Returns `undefined` unless the bytes are the canonical
 * description of an epoch of the named group.
 *
 * @param view selects the quorums that the decoding client or node uses; see learnerViews.ts
 */
export const decodePlan = (
  description: Uint8Array,
  name: string,
  view = (group: Group["Service"]) => group
): GroupPlan | undefined => {
  if (description.length > LIMITS.bodyBytesMax) return undefined
  let value: unknown
  try {
    value = JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(description))
  } catch {
    return undefined
  }
  const group = parseGroup(value, `an epoch of group "${name}"`)
  if (group instanceof GroupConfigError || group.name !== name) return undefined
  const plan = toEpochPlan(view(group))
  // Descriptions are compared as bytes, so each epoch must have exactly one encoding.
  return bytesEqual(plan.encodedConfig, description) ? plan : undefined
}

/** Returns a string that is equal for two plans if they have the same members and quorums. */
export const formatQuorums = ({ system }: EpochPlan): string => {
  const { members, weightOf, model, faults, rules, learners } = system
  return JSON.stringify([members, members.map(weightOf), model, faults, rules, learners])
}

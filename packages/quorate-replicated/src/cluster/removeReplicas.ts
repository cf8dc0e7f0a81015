/** Removes stopped replicas from the group, on behalf of `quorate-replicated remove`. */
import { mergeEpochs } from "quorate/internal"
import type { ControlPlane } from "./controlPlane.ts"
import { activateEpoch, broadcastStep, isStaleChange, makeNextGroup } from "./identity.ts"

/**
 * Resolves with the remaining addresses once the group has activated the new membership.
 * @param addresses the addresses of all current members
 * @throws Error with a message for the operator
 */
export const removeReplicas = async (
  addresses: ReadonlyArray<string>,
  leaving: ReadonlyArray<string>,
  control: ControlPlane
): Promise<ReadonlyArray<string>> => {
  const remaining = addresses.filter((address) => !leaving.includes(address))
  const unknownAddress = leaving.find((address) => !addresses.includes(address))
  if (unknownAddress !== undefined)
    throw new Error(`unknown replica ${unknownAddress}: expected one of ${addresses.join(", ")}`)
  for (const address of leaving)
    if ((await broadcastStep([address], { case: undefined }, control)).length > 0)
      throw new Error(`${address} is still running and would rejoin the group: stop it first`)

  const statuses = await broadcastStep(remaining, { case: undefined }, control)
  if (2 * statuses.length <= addresses.length)
    throw new Error(
      `no quorum: only ${statuses.length} of ${addresses.length} replicas are running; ` +
        "start more replicas, or see quorate-replicated recover --help"
    )
  const epochs = mergeEpochs(statuses)
  const newest = epochs.findLast(({ state }) => state === "active")
  if (newest === undefined) throw new Error("another membership change is in progress: try again")
  const nodes = newest.group.nodes.filter(({ address }) => remaining.includes(address))
  const group = makeNextGroup(newest.group, nodes, epochs.at(-1)!.number + 1)
  const responses = await broadcastStep(
    remaining,
    { case: "announce", value: JSON.stringify(group) },
    control
  )
  const problems = responses.flatMap(({ error }) => (error === "" ? [] : [error]))
  if (2 * (responses.length - problems.length) <= remaining.length)
    throw new Error(problems[0] ?? "too few replicas responded: try again")
  if (isStaleChange(newest.number, group, responses))
    throw new Error("another membership change is in progress: try again")
  // `activateEpoch` expects the ID of a joining replica. There is none, so pass the unused ID 0.
  await activateEpoch({ id: 0, group }, control)
  return remaining
}

/**
 * Membership changes for a running group. Each membership is a numbered epoch with its own group
 * file. A client announces the next epoch and then activates or cancels it, with one call per step.
 * Every reply lists the epochs that the node knows, and `mergeEpochs` combines these lists.
 */
import * as Effect from "effect/Effect"
import type { GroupConfig } from "quorate"
import type { Reconfigurator } from "quorate/server"
import { reportEpochs } from "#internal/platform-node"
import { getTotalWeight } from "#internal/runtime"
import { type ChangeRequest, Members } from "../gen/paxos/v1/members_quorate.ts"

/** Creates a node's membership service and the `onStart` hook that supplies its reconfigurator. */
export const makeMembership = () => {
  let running: Reconfigurator | undefined
  const changes = Members.protocol({
    change: ({ message, call, reply, refuse }) => {
      const node = running
      if (node === undefined) return refuse.overloaded()
      const replyWithEpochs = (error = "") => reply({ epochs: reportEpochs(node), error })
      // Only operators may change the membership, because a change can replace every member.
      if (message.step.case !== undefined && call.isOperator !== true)
        return replyWithEpochs(formatNotOperator(call.clientKey))
      const epochCountBefore = node.epochs().length
      const logRequester = Effect.suspend(() =>
        node.epochs().length > epochCountBefore && call.clientKey.length > 0
          ? Effect.log(`membership change requested by ${formatClient(call.clientKey)}`)
          : Effect.void
      )
      return applyStep(node, message).pipe(
        Effect.andThen(logRequester),
        Effect.match({
          onFailure: ({ message }) => replyWithEpochs(message),
          onSuccess: () => replyWithEpochs()
        })
      )
    }
  })
  return { changes, onStart: (reconfigurator: Reconfigurator) => void (running = reconfigurator) }
}

/** Formats the error for an operator-only action, with instructions for becoming an operator. */
export const formatNotOperator = (clientKey: Uint8Array): string => {
  const list = 'add its key to "operators" in each group file and restart the nodes'
  if (clientKey.length > 0)
    return `permission denied: ${formatClient(clientKey)} is not an operator; ${list}`
  const hint = 'set "security": "encrypted" and "operators" in each group file'
  return `permission denied: an unauthenticated client cannot be an operator; ${hint}`
}

export const formatClient = (clientKey: Uint8Array): string =>
  clientKey.length === 0
    ? "an unauthenticated client"
    : `client ${Buffer.from(clientKey).toString("hex")}`

const applyStep = (node: Reconfigurator, { step }: ChangeRequest): Effect.Effect<void, Error> => {
  switch (step.case) {
    case "announce":
      return Effect.try({
        try: () => JSON.parse(step.value),
        catch: () => new Error("invalid group file: expected JSON")
      }).pipe(Effect.flatMap((file) => node.announce(file)))
    case "activate":
      return node.activate(step.value)
    case "cancel":
      return node.cancel(step.value)
    default:
      return Effect.void
  }
}

/**
 * Returns the group with a new member list. If the group had `f: 0` and is now large enough to
 * tolerate a fault, `f` reverts to its default.
 */
export const withNodes = (group: GroupConfig, nodes: GroupConfig["nodes"]): GroupConfig => {
  const { f, ...withoutF } = group
  const lightest = Math.min(...nodes.map(({ weight = 1 }) => weight))
  const canTolerateFault = getTotalWeight(nodes) > (group.faults === "crash" ? 2 : 3) * lightest
  return { ...(f === 0 && canTolerateFault ? withoutF : group), nodes }
}

/** Returns true if the nodes hold more than half of the group's total weight. */
export const isMajority = (
  nodes: ReadonlyArray<Pick<GroupConfig["nodes"][number], "id" | "weight">>,
  ids: ReadonlyArray<number>
): boolean => 2 * getTotalWeight(nodes.filter(({ id }) => ids.includes(id))) > getTotalWeight(nodes)

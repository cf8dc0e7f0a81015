/**
 * Membership changes for a running group. Each membership is a numbered epoch with its own group
 * file. A client announces the next epoch and then activates or cancels it, with one call per step.
 * Every reply lists the epochs that the node knows, and {@link mergeEpochs} combines these lists.
 */
import * as Effect from "effect/Effect"
import type { GroupConfig } from "quorate"
import type { Reconfigurator } from "quorate/server"
import { getTotalWeight } from "#internal/runtime"
import type { ChangeResponse, Epoch } from "../gen/paxos/v1/members_pb.ts"
import { type ChangeRequest, Members } from "../gen/paxos/v1/members_quorate.ts"

/** Creates a node's membership service and the `onStart` hook that supplies its reconfigurator. */
export const makeMembership = () => {
  let running: Reconfigurator | undefined
  const changes = Members.protocol({
    change: ({ message, call, reply, refuse }) => {
      const node = running
      if (node === undefined) return refuse.overloaded()
      const replyWithEpochs = (error = "") => {
        const epochs = node.epochs().map(({ epoch: number, state, group, ...members }) => {
          const [connected, seen] = [[...members.connected], [...members.seen]]
          const starting = [...members.starting]
          return { number, state, connected, seen, starting, group: JSON.stringify(group) }
        })
        return reply({ epochs, error })
      }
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

/** An epoch, as merged from the reports of several members. */
export interface EpochView extends Omit<Epoch, "group" | "starting" | "$typeName"> {
  readonly group: GroupConfig
  /** The members that are connected and have started the epoch, and therefore hold its state. */
  readonly caughtUp: ReadonlyArray<number>
}

/**
 * Merges the members' reports into one list, in epoch order.
 *
 * @param isTrusted whether a value is trusted if these responses report it. With Byzantine faults,
 * they must include the response of a correct member. By default, one response is enough.
 */
export const mergeEpochs = (
  responses: Iterable<ChangeResponse>,
  isTrusted: (reporters: ReadonlyArray<ChangeResponse>) => boolean = () => true
): ReadonlyArray<EpochView> => {
  // Index by epoch number, so that a Byzantine member cannot vote twice by repeating an epoch.
  const reports = Array.from(responses, (response) => ({
    response,
    epochs: new Map(response.epochs.map((it) => [it.number, it]))
  }))
  const numbers = new Set(reports.flatMap(({ epochs }) => [...epochs.keys()]))
  return [...numbers]
    .sort((a, b) => a - b)
    .flatMap((number): ReadonlyArray<EpochView> => {
      const agreed = <A>(valuesOf: (epoch: Epoch) => ReadonlyArray<A>): Array<A> => {
        const claims = reports.flatMap(({ response, epochs }) => {
          const epoch = epochs.get(number)
          return [...new Set(epoch && valuesOf(epoch))].map((value) => ({ value, response }))
        })
        return [...Map.groupBy(claims, ({ value }) => value)]
          .filter(([, same]) => isTrusted(same.map(({ response }) => response)))
          .map(([value]) => value)
      }
      const group = agreed((epoch) => [epoch.group]).at(-1)
      // A report of one state also counts as a report of every earlier state.
      const [state] = agreed((epoch) =>
        STATES_LATEST_FIRST.slice(STATES_LATEST_FIRST.indexOf(epoch.state))
      ).sort((a, b) => STATES_LATEST_FIRST.indexOf(a) - STATES_LATEST_FIRST.indexOf(b))
      if (group === undefined || state === undefined) return []
      const connected = agreed((epoch) => epoch.connected)
      const seen = agreed((epoch) => epoch.seen)
      const caughtUp = agreed((epoch) =>
        epoch.connected.filter((id) => !epoch.starting.includes(id))
      )
      return [{ number, state, connected, seen, caughtUp, group: JSON.parse(group) }]
    })
}

/** The states of an epoch, in the reverse of the order in which members reach them. */
const STATES_LATEST_FIRST = ["over", "closing", "active", "canceled", "announced"]

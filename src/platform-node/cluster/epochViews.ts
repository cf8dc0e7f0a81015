/** Reports a node's epochs, and combines the reports of several nodes. */
import type { MessageInitShape } from "@bufbuild/protobuf"
import type { Epoch, EpochSchema } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { GroupConfig } from "../../group/Group.ts"
import type { Reconfigurator } from "../../runtime/host/Reconfigurator.ts"

export const reportEpochs = (node: Reconfigurator): Array<MessageInitShape<typeof EpochSchema>> =>
  node.epochs().map(({ epoch: number, state, group, connected, seen, starting }) => ({
    number,
    state,
    group: JSON.stringify(group),
    connected: [...connected],
    seen: [...seen],
    starting: [...starting]
  }))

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
export const mergeEpochs = <Response extends { readonly epochs: ReadonlyArray<Epoch> }>(
  responses: Iterable<Response>,
  isTrusted: (reporters: ReadonlyArray<Response>) => boolean = () => true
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
      // A report of one state also counts as a report of every earlier state.
      const listGroupsAt = (state: string) =>
        agreed((epoch) => (getStage(epoch.state) >= getStage(state) ? [epoch.group] : []))
      // Concurrent changes can announce different groups with the same number. Take the group
      // that has progressed furthest.
      const state = STATES.findLast((it) => listGroupsAt(it).length > 0)
      if (state === undefined) return []
      const group = listGroupsAt(state).at(-1)!
      const connected = agreed((epoch) => epoch.connected)
      const seen = agreed((epoch) => epoch.seen)
      const caughtUp = agreed((epoch) =>
        epoch.connected.filter((id) => !epoch.starting.includes(id))
      )
      return [{ number, state, connected, seen, caughtUp, group: JSON.parse(group) }]
    })
}

/** The states of an epoch, in the order in which members reach them. */
const STATES = ["announced", "canceled", "active", "closing", "over"]
/** An unknown state counts as an announcement. */
const getStage = (state: string): number => Math.max(0, STATES.indexOf(state))

/** An instance of a group whose instances may die, and never lie. */
import { join } from "node:path"
import * as Context from "effect/Context"
import { errorText } from "../../../src/base/errorMessage.ts"
import type { Disk } from "../../../src/base/ports.ts"
import { causeOf, isNodeDataLoss } from "../../../src/runtime/group/errors.ts"
import { changingMembers } from "../../paxos/members.ts"
import { inspectionOf } from "../inspection.ts"
import { Instance } from "../replica.ts"
import { type RunningNode, runNode } from "../runReplica.ts"
import { CurrentStartup } from "../startup.ts"
import { gaugesOf, type Program } from "../versions.ts"
import { FirstStart, resumeBootstrap } from "./bootstrap.ts"
import type { ControlPlane } from "./controlPlane.ts"
import { mayRejoinAfter, watchForRemoval, withdraw } from "./departure.ts"
import { GroupCalls } from "./groupCalls.ts"
import { enterGroup, keepPlace, type Place, removeFormerMembers } from "./identity.ts"
import { toldOutcome } from "./outcomes.ts"
import { protocolsOf } from "./protocol.ts"

export const joinCrashGroup = <State>(
  program: Program<State>,
  place: Place,
  {
    data,
    control,
    listen,
    mayBegin,
    context,
    report
  }: {
    readonly data: Disk
    readonly control: ControlPlane
    readonly listen: string | undefined
    /** A new group may be bootstrapped without an operator's order. */
    readonly mayBegin: boolean
    readonly context: Context.Context<never>
    readonly report: (line: string) => void
  }
): Promise<RunningNode<State>> => {
  const { id, group, isTaken } = place
  const stopping = new AbortController()
  const calls = new GroupCalls(id, group, stopping.signal)
  const instance = new Instance(program, calls)
  const protocols = protocolsOf<State>({
    version: program.version,
    follow: (machine) => instance.follow(machine),
    begins: () => calls.begins(),
    // Nobody else shows the state to the instance, if no command comes.
    fetched: () => void instance.catchUp().catch(() => {}),
    gauges: (machine) => gaugesOf(program, machine),
    leads: (node) => calls.follow(node),
    run: async ({ fence, since, ...order }) =>
      toldOutcome(await instance.lead({ ...order, fence: Number(fence), since: Number(since) }))
  })
  const { changes, operator } = changingMembers()
  const { address } = group.nodes.find((node) => node.id === id)!
  const inspection = inspectionOf(instance, {
    name: group.group,
    version: program.version,
    address,
    group: () => calls.group ?? group
  })
  const newestGroup = () =>
    calls.operator?.epochs().findLast(({ state }) => state !== "announced" && state !== "cancelled")
      ?.group ?? group
  // A founding member was not added by this start: the operator has listed it.
  const isJoining = !isTaken && (group.epoch ?? 1) > 1
  const hasMetPeer = () => calls.operator?.epochs().some(({ seen }) => seen.length > 0) ?? true
  const watch = (signal: AbortSignal): Promise<never> =>
    isTaken
      ? watchForRemoval(place, newestGroup, control, signal)
      : resumeBootstrap(new FirstStart(group, address, control), hasMetPeer, signal)
  if (!isTaken) keepPlace(data, place)
  return runNode({
    instance,
    context,
    report,
    stopping,
    protocols: [...protocols, changes, inspection],
    member: [
      group,
      id,
      {
        dataFolder: join(data.where, `${id}`),
        listen,
        // Whoever may connect is trusted. New instances ask for a place without knowing the group.
        plainClients: true,
        init: !isTaken,
        operator: (running) => {
          calls.operator = running
          operator(running)
        }
      }
    ],
    enter: async () => {
      if (!isTaken) await enterGroup(place, control, stopping.signal)
    },
    entered: async () => {
      if (isTaken) return
      keepPlace(data, { ...place, isTaken: true })
      await removeFormerMembers(data, place)
    },
    watch: isTaken || (mayBegin && !isJoining) ? watch : undefined,
    failed: async (error) => {
      if (!isJoining || mayRejoinAfter(error)) return
      const startup = Context.get(context, CurrentStartup)
      report(`withdrawing from the group after a failed start: ${errorText(error)}`)
      if (await withdraw(place, control, startup.signal)) return
      const remedy = `start it again, or run: npx quorate remove ${address} --from HOST:PORT`
      report(
        `failed to withdraw from the group: ${address} may count as a failed member; ${remedy}`
      )
    },
    halting: (failure) => {
      if (!isNodeDataLoss(failure)) return
      // The next start would find local corruption again, but may not reach the peer that knows
      // this log to be stale.
      try {
        keepPlace(data, { ...place, dataLoss: causeOf(failure) })
      } catch (error) {
        report(`failed to quarantine stale data: ${errorText(error)}; replace the disk`)
      }
    },
    leave: () => calls.handOver()
  })
}

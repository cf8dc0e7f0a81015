/**
 * Starts a replica under the identity that identity.ts has resolved. It connects a
 * `ServiceReplica` to a Multi-Paxos node, and completes or withdraws the replica's join.
 */
import { join } from "node:path"
import * as Context from "effect/Context"
import {
  type Disk,
  formatCause,
  getErrorMessage,
  isDataLossError,
  makeMembership
} from "quorate/internal"
import { serveClients } from "../client/serveClients.ts"
import { makeInspection } from "../inspection.ts"
import { makeThrottle } from "../inspectionLimits.ts"
import type { Log } from "../log.ts"
import { ServiceReplica } from "../replica.ts"
import { type RunningReplica, runReplica } from "../runReplica.ts"
import { CurrentStartup } from "../startup.ts"
import { findCallIndex } from "../stateMachine.ts"
import { type Program, readGauges } from "../versions.ts"
import { Bootstrapper, resumeBootstrap } from "./bootstrap.ts"
import type { ControlPlane } from "./controlPlane.ts"
import { cancelAbandonedJoins, canRejoinAfter, watchForRemoval, withdraw } from "./departure.ts"
import { PaxosGroupPort } from "./groupPort.ts"
import {
  activateEpoch,
  type ReplicaIdentity,
  removeFormerMembers,
  saveIdentity
} from "./identity.ts"
import { makeProtocols } from "./protocol.ts"

export const joinGroup = <State>(
  program: Program<State>,
  identity: ReplicaIdentity,
  {
    data,
    control,
    listen,
    canBootstrap,
    context,
    log
  }: {
    readonly data: Disk
    readonly control: ControlPlane
    readonly listen: string | undefined
    /** Whether a new group may be bootstrapped without `quorate-replicated bootstrap`. */
    readonly canBootstrap: boolean
    readonly context: Context.Context<never>
    readonly log: Log
  }
): Promise<RunningReplica<State>> => {
  const { id, group, hasJoined } = identity
  const stopping = new AbortController()
  const port = new PaxosGroupPort(id, group, stopping.signal)
  const replica = new ServiceReplica(program, port, log.exception)
  const protocols = makeProtocols<State>({
    onApplied: (machine) => {
      replica.onApplied(machine)
      port.batchSender.onApplied((call) => findCallIndex(machine, call))
    },
    onEpochStart: () => port.onEpochStart(),
    // A read passes the installed state to the replica, which would otherwise wait for a command.
    onSnapshotInstalled: () => void replica.catchUp().catch(() => {}),
    gauges: (machine) => readGauges(program, machine),
    onLeader: (node) => port.setLeader(node),
    run: (request) => replica.executeAsLeader(request),
    respond: (node, batch, outcomes) => port.respond(node, batch, outcomes),
    onResponse: (batch, outcomes) => port.batchSender.onResponse(batch, outcomes)
  })
  const { changes, onStart } = makeMembership()
  const { address } = group.nodes.find((node) => node.id === id)!
  const served = {
    name: group.group,
    address,
    group: () => port.group ?? group,
    throttle: makeThrottle()
  }
  const inspection = makeInspection(replica, served)
  const clients = serveClients(replica, served)
  const newestGroup = () =>
    port.reconfigurator
      ?.epochs()
      .findLast(({ state }) => state !== "announced" && state !== "canceled")?.group ?? group
  // Epoch 1 is the group's initial membership. The operator listed its members, so they have not
  // added themselves, and must not withdraw from the group if their start fails.
  const isJoining = !hasJoined && (group.epoch ?? 1) > 1
  const hasMetPeer = () => port.reconfigurator?.epochs().some(({ seen }) => seen.length > 0) ?? true
  const watch = (signal: AbortSignal): Promise<never> =>
    hasJoined
      ? watchForRemoval(identity, newestGroup, control, signal)
      : resumeBootstrap(new Bootstrapper(group, address, control), hasMetPeer, signal)
  if (!hasJoined) saveIdentity(data, identity)
  return runReplica({
    replica,
    context,
    log,
    stopping,
    protocols: [...protocols, changes, inspection, clients],
    group: served.group,
    member: [
      group,
      id,
      {
        dataDir: join(data.path, `${id}`),
        listen,
        // Trust any peer that can connect, because a joining replica calls the members before any
        // configuration lists it. TLS, if it is enabled, restricts who can connect.
        allowAnonymous: true,
        init: !hasJoined,
        onStart: (running) => {
          port.reconfigurator = running
          onStart(running)
        }
      }
    ],
    onListening: async () => {
      if (!hasJoined) await activateEpoch(identity, control, stopping.signal)
    },
    onCaughtUp: async () => {
      void cancelAbandonedJoins(identity, newestGroup, control, stopping.signal)
      if (hasJoined) return
      saveIdentity(data, { ...identity, hasJoined: true })
      await removeFormerMembers(data, identity)
    },
    watch: hasJoined || (canBootstrap && !isJoining) ? watch : undefined,
    onStartFailed: async (error) => {
      if (!isJoining || canRejoinAfter(error)) return
      const startup = Context.get(context, CurrentStartup)
      log.warn(`withdrawing from the group after a failed start: ${getErrorMessage(error)}`)
      if (await withdraw(identity, control, startup.signal)) return
      const remove = `npx quorate-replicated remove ${address} --endpoint HOST:PORT`
      const hint = `restart it, or run: ${remove}`
      log.warn(
        `failed to withdraw from the group: ${address} may count as a failed member; ${hint}`
      )
    },
    onHalt: (failure) => {
      if (!isDataLossError(failure)) return
      // Persist the finding. The next start would find local corruption again, but only a peer can
      // reveal that the log is stale, and that peer may be unreachable next time.
      try {
        saveIdentity(data, { ...identity, dataLoss: formatCause(failure) })
      } catch (error) {
        log.warn(`failed to quarantine stale data: ${getErrorMessage(error)}; replace the disk`)
      }
    },
    onStopping: () => port.stepDown()
  })
}

/** Connects a `ServiceReplica` to the Multi-Paxos node of a cluster's member, and starts it. */
import type * as Context from "effect/Context"
import { serveClients } from "../client/serveClients.ts"
import { makeInspection } from "../inspection.ts"
import { makeThrottle } from "../inspectionLimits.ts"
import type { ClusterMember } from "../internal/node.ts"
import type { Log } from "../log.ts"
import { ServiceReplica } from "../replica.ts"
import { type RunningReplica, runReplica } from "../runReplica.ts"
import { findCallIndex } from "../stateMachine.ts"
import { type Program, readGauges } from "../versions.ts"
import { PaxosGroupPort } from "./groupPort.ts"
import { makeProtocols } from "./protocol.ts"

export const joinGroup = <State>(
  program: Program<State>,
  member: ClusterMember,
  context: Context.Context<never>,
  log: Log
): Promise<RunningReplica<State>> => {
  const { id, group, cluster } = member.identity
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
  const served = {
    name: group.group,
    cluster,
    address: member.settings.address,
    group: () => port.group ?? group,
    throttle: makeThrottle()
  }
  const inspection = makeInspection(replica, served)
  const clients = serveClients(replica, served)
  return runReplica({
    replica,
    member,
    context,
    log,
    stopping,
    protocols: [...protocols, inspection, clients],
    group: served.group,
    onStart: (running) => (port.reconfigurator = running),
    onStopping: () => port.stepDown()
  })
}

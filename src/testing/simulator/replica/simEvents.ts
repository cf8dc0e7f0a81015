/** Records node and client events in the run's event log, with virtual timestamps. */

import type { NodeId } from "../../../base/NodeId.ts"
import type { QuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { CoreOptions } from "../../../server/node.ts"
import { ReplicaObservers } from "../../../server/observers.ts"
import { ClientEventRecorder, ReplicaEventRecorder } from "../../../telemetry/eventRecorders.ts"
import { recordHandlers } from "../../../telemetry/recordHandlers.ts"
import type { World } from "../network/world.ts"

/** Returns the `ReplicaCore` options that record a node's events, if the run has an event log. */
export const observeNode = (
  { events: eventLog, time }: World,
  node: NodeId,
  spec: ProtocolSpec,
  system: QuorumSystem
): Pick<CoreOptions, "protocols" | "observers"> => {
  if (eventLog === undefined) return { protocols: [spec] }
  const nowMs = (): number => time.nowMs
  const nodeEvents = new ReplicaEventRecorder({
    events: eventLog,
    at: node,
    nowMs,
    protocols: [spec],
    system,
    clientName: (key) => formatClientName(Number.parseInt(key.slice(0, 8), 16))
  })
  return {
    protocols: [recordHandlers(spec, nodeEvents)],
    observers: new ReplicaObservers({ events: nodeEvents })
  }
}

export const observeClient = (
  { events: eventLog, time }: World,
  endpoint: number
): ClientEventRecorder | undefined =>
  eventLog &&
  new ClientEventRecorder({
    events: eventLog,
    at: formatClientName(endpoint),
    nowMs: () => time.nowMs
  })

/** A simulated client's key starts with its endpoint number. See `makeHello` in endpoints.ts. */
const formatClientName = (endpoint: number): string => `client ${endpoint}`

export const recordByzantine = ({ events: eventLog, time }: World, node: NodeId): void => {
  const detail = `node ${node} is Byzantine`
  eventLog?.push({ atMs: time.nowMs, at: "simulator", kind: "fault", type: "byzantine", detail })
}

export const recordCrash = ({ events: eventLog, time }: World, node: NodeId): void =>
  eventLog?.push({ atMs: time.nowMs, at: node, kind: "halted", reason: "crash" })

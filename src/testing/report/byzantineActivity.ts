/** Describes what Byzantine nodes and clients did, from the messages that nodes received. */
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import type { LoggedEvent, ParticipantId } from "../../telemetry/eventLog.ts"
import { formatInstance } from "../../telemetry/formatInstance.ts"
import { formatLane } from "../../wire/messages/laneKey.ts"
import type { CallKey } from "../invariants/callKey.ts"
import type { SimCall } from "../invariants/simCall.ts"
import { formatShort } from "../linearizability/formatViolation.ts"
import {
  type Endpoint,
  formatEndpoint,
  formatNodes,
  isNode
} from "../simulator/network/endpoints.ts"
import type { SimulationRun } from "../simulator/run/simulateOptions.ts"

/** All copies of one request or phase message. They differ only if the sender equivocated. */
export interface Multicast {
  readonly from: ParticipantId
  /** The protocol instance, as `lane/index`, which is the form that the event log uses. */
  readonly instance: string
  readonly isRequest: boolean
  /** The receivers of each value. A key is the method and the value: `echo {text: "a"}`. */
  readonly receivers: Map<string, Set<ParticipantId>>
}

export const listMulticasts = (
  { methods }: ProtocolSpec,
  events: ReadonlyArray<LoggedEvent>
): ReadonlyArray<Multicast> => {
  const names = new Map(methods.map(({ fullName, name }) => [fullName, name]))
  const multicasts = new Map<string, Multicast>()
  for (const event of events) {
    // Sequence number 0 marks a message that its sender only relays.
    if (event.kind !== "received" || event.content === undefined || event.sequence === 0) continue
    const { from, message, method = "", round, content, at } = event
    if (message !== "request" && message !== "phase") continue
    const instance = `${event.lane}/${event.index}`
    const key = `${from} ${instance} ${method} ${round} ${event.key}`
    const isRequest = message === "request"
    const multicast = multicasts.get(key) ?? { from, instance, isRequest, receivers: new Map() }
    multicasts.set(key, multicast)
    const child = event.key === undefined ? "" : `[${event.key}]`
    const value = `${names.get(method)}${child} ${formatShort(content)}`
    multicast.receivers.set(value, (multicast.receivers.get(value) ?? new Set()).add(at))
  }
  return [...multicasts.values()]
}

/** Converts a call's key to the instance name that the event log uses. */
export const toInstance = (key: CallKey): string => {
  const separator = key.lastIndexOf("/")
  return `${formatLane(key.slice(0, separator))}${key.slice(separator)}`
}

export interface Activity {
  readonly endpoint: Endpoint
  /** The lines of the report. The first names the node or client. */
  readonly lines: ReadonlyArray<string>
}

const MULTICASTS_SHOWN = 3

/**
 * Describes each Byzantine node, the flooding client, and each client that equivocated in a call
 * that the violation concerns.
 *
 * @param relevantInstance the instance that the violation concerns
 */
export const listByzantineActivity = (
  run: SimulationRun,
  multicasts: ReadonlyArray<Multicast>,
  relevantInstance: string | undefined
): ReadonlyArray<Activity> => {
  const calls = new Map<string, SimCall>()
  for (const { checkers } of run.epochs)
    for (const call of checkers.calls) if (call.key) calls.set(toInstance(call.key), call)
  const identify = (instance: string): string => {
    const call = calls.get(instance)
    return call === undefined ? formatInstance(instance) : `call ${call.number}`
  }
  const isEquivocation = ({ receivers, isRequest, instance }: Multicast): boolean =>
    receivers.size > 1 &&
    // A quorum call may legitimately send each node a different request.
    (!isRequest || calls.get(instance)?.method.call === "multiparty")
  const format = (multicast: Multicast): string => {
    const where = identify(multicast.instance)
    const sent = [...multicast.receivers].map(
      ([value, to]) => `${value} to ${formatNodes([...to].map(Number))}`
    )
    const prefix = isEquivocation(multicast) ? `equivocated in ${where}:` : `in ${where},`
    return `${prefix} sent ${sent.join(" and ")}`
  }
  const relevant = multicasts.filter(({ instance }) => instance === relevantInstance)
  const equivocators = relevant
    .filter((it) => it.isRequest && isEquivocation(it))
    .map(({ instance }) => calls.get(instance)!.client)
  const endpoints = new Set([...run.strategies.keys(), ...equivocators])
  const firstPhase = relevant.find(({ isRequest }) => !isRequest)
  return [...endpoints]
    .sort((a, b) => a - b)
    .map((endpoint) => {
      const name = formatEndpoint(endpoint)
      const isOwn = ({ from }: Multicast): boolean => from === (isNode(endpoint) ? endpoint : name)
      const sentByEndpoint = relevant.filter(isOwn)
      // A node's equivocation in one instance can split the decision of another, as in a DAG.
      const equivocations = [
        ...sentByEndpoint,
        ...(isNode(endpoint) ? multicasts.toReversed() : [])
      ]
        .filter(isOwn)
        .filter(isEquivocation)
      const shown = [...new Set([...equivocations, ...sentByEndpoint])].slice(0, MULTICASTS_SHOWN)
      const facts = shown.map(format)
      if (isNode(endpoint) && sentByEndpoint.length === 0 && firstPhase !== undefined)
        facts.push(`in ${identify(firstPhase.instance)}, no node received a vote from it`)
      const strategy = run.strategies.get(endpoint)
      const heading = strategy === undefined ? name : `${name} (${strategy})`
      return { endpoint, lines: [heading, ...facts.map((fact) => `  ${fact}`)] }
    })
}

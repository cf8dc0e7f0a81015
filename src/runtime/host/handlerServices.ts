/**
 * What a node provides to its handlers: clients of its own services, and the table of its streams.
 * An Effect or a stream can outlive the epoch in which it began, so the node owns both.
 *
 * Invariants:
 * - A nested call starts in the newest epoch that the node knows, and follows later changes.
 * - A stream runs only while that epoch grants its client the rights with which it opened it.
 */
import * as Context from "effect/Context"
import { fromHex } from "../../base/bytes.ts"
import { LOCAL_CLIENT } from "../../base/clientNames.ts"
import type { Limits } from "../../base/limits.ts"
import { Memory } from "../../base/memory.ts"
import type { Group } from "../../group/Group.ts"
import { canConnect, getCaller } from "../../group/linkPolicy.ts"
import { HandlerStreams, OpenStreams, type StreamOwner } from "../../protocol/handlerStreams.ts"
import type { Observers } from "../telemetry/attachObservers.ts"
import type { LogPrinter } from "../telemetry/operatorLog.ts"
import { ReplicaClient, type ReplicaClientOptions } from "./replicaClient.ts"
import type { SharedHost } from "./SharedHost.ts"
import type { ReplicaSetup } from "./validateMember.ts"

/** The dependencies that all epochs of a node share. */
export interface ReplicaDeps extends ReplicaSetup {
  readonly observers: Observers
  readonly context: Context.Context<never>
  readonly sharedHost: SharedHost["Service"]
  readonly print: LogPrinter
}

type EpochPorts = Pick<ReplicaClientOptions, "getPlan" | "getEndpoint" | "parsePlan">

export class HandlerServices {
  /** The context of the handlers' Effects. */
  readonly context: Context.Context<never>
  readonly client: ReplicaClient
  readonly streams: OpenStreams
  /** The clients' accounts. Each epoch charges its own part. */
  readonly memory: Memory
  /** Logs a defect that cannot fail a call, because the call or stream has already ended. */
  readonly onLateDefect: (thrown: Error) => void

  constructor(deps: ReplicaDeps, limits: Limits, ports: EpochPorts) {
    const { member, transport, observers, protocols, sharedHost } = deps
    const { id: self, signer, operators } = member
    const getGroup = () => ports.getPlan().group
    this.onLateDefect = (thrown) => {
      const detail = `a handler threw after its call had ended: ${thrown.message}`
      const about = { group: getGroup().name, node: self, thrown }
      sharedHost.host.reporter.report("handler_threw", detail, about)
    }
    this.memory = new Memory(limits.clientsBytesMax)
    this.streams = new OpenStreams({
      memory: this.memory,
      onLateDefect: this.onLateDefect,
      checkOwner: (owner) => checkOwner({ ...getGroup(), ...(operators && { operators }) }, owner)
    })
    // The client shares the node's links, on which a peer accepts only the node's own key.
    const identity = { self, signer, name: LOCAL_CLIENT } as const
    this.client = new ReplicaClient({ ...ports, ...identity, limits, transport, observers })
    const clients = protocols.map((it) => it["~quorate/Protocol"].client(this.client))
    // The application's own clients take precedence.
    const provided = Context.mergeAll(...clients, deps.context)
    this.context = Context.add(provided, HandlerStreams, this.streams)
  }
}

/** The values of `isOperator`, from the fewest rights to the most. */
const ROLES = [false, undefined, true]

/** A standard client has no key, but the newest epoch's gateway checks each of its reads. */
const checkOwner = (group: Group["Service"], { client, isOperator }: StreamOwner) => {
  const key = fromHex(client)
  if (key === undefined || key.length === 0) return undefined
  if (!canConnect(group, key)) return `epoch ${group.epoch} has removed the client's key`
  const isDemoted = ROLES.indexOf(getCaller(group, client).isOperator) < ROLES.indexOf(isOperator)
  return isDemoted ? `the client is not an operator in epoch ${group.epoch}` : undefined
}

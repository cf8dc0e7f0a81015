/** The interface through which a replica performs I/O. The host and the simulator implement it. */
import type { NodeId } from "../base/NodeId.ts"
import type { Clock } from "../base/ports.ts"
import type { PeerMessage, Reply } from "../wire/messages/message.ts"
import type { Route } from "./engine/types/input.ts"
import type { ReportKind, ReportSubject } from "./engine/types/output.ts"
import type { PeerFetch } from "./transfer/download.ts"

export interface ReplicaPorts {
  readonly clock: Clock
  /** Sends a message to `peer`. This is called only while the peer's link is up. */
  readonly sendToPeer: (peer: NodeId, message: PeerMessage) => void
  /** Returns the size of the messages to `peer` that are still waiting in this node's queue. */
  readonly getQueuedBytes?: (peer: NodeId) => number
  /** Sends a reply over the client connection that `route` numbers, or drops it if that is gone. */
  readonly sendToClient: (route: Route, reply: Reply) => void
  /**
   * Runs the Effect that a request handler returned, and reports its outcome to
   * `ReplicaCore.handleEffectResult`.
   */
  readonly run: (token: number, effect: unknown, about?: ReportSubject) => void
  readonly interrupt: (token: number) => void
  /**
   * Requests a snapshot range from a peer, and passes the result to `StateTransfer.handleResult`.
   * If this is absent, the node cannot download snapshots.
   */
  readonly requestRange?: (ask: PeerFetch) => void
  /** @param thrown the exception behind the report, if any */
  readonly report: (
    type: ReportKind,
    detail: string,
    about?: ReportSubject,
    thrown?: unknown
  ) => void
  /** Closes the channel of a member that has been banned. */
  readonly disconnect?: (member: NodeId, detail: string) => void
  /**
   * Reports that the node has stopped and sends nothing more.
   * @param dataLoss true if the node's log lacks messages that the node has sent
   * @param thrown the exception that stopped the node, if any
   */
  readonly halt: (reason: string, hint?: string, dataLoss?: boolean, thrown?: unknown) => void
  /** Schedules one call to `ReplicaCore.drain`, which must not happen synchronously. */
  readonly wake: () => void
  /** Schedules `ReplicaCore.handleTimer` for `atMs` on `clock`, replacing any earlier request. */
  readonly wakeAt: (atMs: number) => void
}

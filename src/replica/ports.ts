/** The functions that a node core calls. A host implements them, and the simulator. */
import type { NodeId } from "../base/NodeId.ts"
import type { Clock } from "../base/ports.ts"
import type { Route } from "../server/types/input.ts"
import type { ReportKind, ReportSubject } from "../server/types/output.ts"
import type { EpochStatus } from "../wire/messages/epochState.ts"
import type { PeerMessage, Reply } from "../wire/messages/message.ts"
import type { Penalty } from "./penalties.ts"
import type { PeerFetch } from "./transfer/download.ts"

export interface ReplicaPorts {
  readonly clock: Clock
  /** Sends a message over the link to `peer`, which is up. */
  readonly sendToPeer: (peer: NodeId, message: PeerMessage) => void
  /** Sends a reply over a client's link, or drops it if the link has ended. */
  readonly sendToClient: (route: Route, reply: Reply) => void
  /**
   * Runs the Effect of an entry handler, and calls `ReplicaCore.handleEffectResult` with news of
   * it.
   */
  readonly run: (token: number, effect: unknown) => void
  readonly interrupt: (token: number) => void
  /** Takes the status of the epoch at a member, or the durable status at this node. */
  readonly epoch?: (of: NodeId, status: EpochStatus) => void
  /**
   * Asks a peer for a range; `fetches.handleResult` takes the answer. Absent: nothing is fetched.
   */
  readonly ask?: (ask: PeerFetch) => void
  readonly report: (type: ReportKind, detail: string, about?: ReportSubject) => void
  /** Absent: members and clients are only reported. */
  readonly penalize?: (penalty: Penalty) => void
  /**
   * Reports that the node has stopped and sends nothing more.
   * @param dataLoss true if the node's log lacks messages that the node has sent
   */
  readonly halt: (reason: string, hint?: string, dataLoss?: boolean) => void
  /** Calls `ReplicaCore.drain` once, soon, but not before it returns. */
  readonly wake: () => void
  /** Calls `ReplicaCore.handleTimer` at this time of `clock`. Replaces an earlier request. */
  readonly wakeAt: (atMs: number) => void
}

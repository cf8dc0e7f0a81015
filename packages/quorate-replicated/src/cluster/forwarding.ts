/**
 * Forwards batches of commands from a follower to the leader.
 *
 * The log tells a follower that its commands were executed, so a batch normally travels as a
 * one-way message, and the leader responds only if some command has no log entry. One-way messages
 * can be lost. A follower that has no outcome after {@link RESEND_MS} therefore resends the batch
 * as an RPC, which survives reconnections.
 *
 * Both copies of a batch may arrive. The log deduplicates them, as it does any retry.
 */
import { startTimer } from "../clock.ts"
import type { CommandRequest, Outcome } from "../replica.ts"

export interface BatchId {
  /** Identifies the follower's process. */
  readonly sender: string
  /** Increases with each batch of that process. */
  readonly sequence: number
}
export interface Batch extends BatchId {
  readonly requests: ReadonlyArray<CommandRequest>
}
type Outcomes = ReadonlyArray<Outcome>

export const RESEND_MS = 200

/** An upper bound on the size of a request, excluding its strings and its input. */
const REQUEST_OVERHEAD_BYTES = 128

/** A remote client chooses the strings, and each UTF-16 code unit takes up to three bytes. */
export const getRequestBytes = ({ call, name, traceparent = "", input }: CommandRequest): number =>
  REQUEST_OVERHEAD_BYTES + 3 * (call.length + name.length + traceparent.length) + input.length

interface LeaderCalls {
  readonly sendOneWay: (node: number, batch: Batch) => void
  readonly execute: (node: number, batch: Batch) => Promise<Outcomes>
}
interface SentBatch {
  readonly requests: ReadonlyArray<CommandRequest>
  readonly settle: (outcomes: Outcomes | Promise<Outcomes>) => void
}

/** The follower's side. */
export class BatchSender {
  private readonly sender: string
  private readonly leader: LeaderCalls
  private sequence = 0
  /** The one-way batches without an outcome, by sequence number. */
  private readonly sent = new Map<number, SentBatch>()

  constructor(sender: string, leader: LeaderCalls) {
    this.sender = sender
    this.leader = leader
  }

  /** Rejects if the outcomes are unknown. */
  send(node: number, requests: ReadonlyArray<CommandRequest>): Promise<Outcomes> {
    const batch = { sender: this.sender, sequence: ++this.sequence, requests }
    return new Promise((resolve) => {
      const cancel = startTimer(RESEND_MS, () => settle(this.leader.execute(node, batch)))
      const settle: SentBatch["settle"] = (outcomes) => {
        cancel()
        this.sent.delete(batch.sequence)
        resolve(outcomes)
      }
      this.sent.set(batch.sequence, { requests, settle })
      this.leader.sendOneWay(node, batch)
    })
  }

  /** @param findIndex returns the index at which a call was executed, if it was */
  onApplied(findIndex: (call: string) => number | undefined): void {
    for (const { requests, settle } of this.sent.values()) {
      if (requests.every(({ call }) => findIndex(call) !== undefined))
        settle(requests.map(({ call }) => ({ kind: "executed", index: findIndex(call)! })))
    }
  }

  onResponse({ sender, sequence }: BatchId, outcomes: Outcomes): void {
    const batch = sender === this.sender ? this.sent.get(sequence) : undefined
    if (batch?.requests.length === outcomes.length) batch.settle(outcomes)
  }

  /** Stops waiting for the old leader, which may have crashed. */
  onLeaderChange(): void {
    for (const { settle } of this.sent.values()) settle(Promise.reject(new Error("leader changed")))
  }
}

/** The maximum size of the running one-way batches. Further batches must arrive as RPCs. */
export const RUNNING_BYTES_MAX = 4_194_304

/** The leader's side. */
export class BatchReceiver {
  private readonly run: (request: CommandRequest) => Promise<Outcome>
  private runningBytes = 0

  constructor(run: BatchReceiver["run"]) {
    this.run = run
  }

  /** Handles the one-way copy. Calls `respond` if the log does not report every outcome. */
  receive(batch: Batch, respond: (outcomes: Outcomes) => void): void {
    if (this.runningBytes >= RUNNING_BYTES_MAX) return
    const bytes = batch.requests.reduce((sum, it) => sum + getRequestBytes(it), batch.sender.length)
    const finish = (outcomes: Outcomes): void => {
      this.runningBytes -= bytes
      if (outcomes.some(({ kind }) => kind !== "executed")) respond(outcomes)
    }
    this.runningBytes += bytes
    // The node is in the middle of a step, which application code must not delay or reenter.
    const outcomes = Promise.resolve(batch).then(this.runAll)
    // After an exception, the follower resends the batch, and the RPC reports the exception.
    outcomes.then(finish, () => finish([]))
  }

  /** Handles the RPC. */
  execute(batch: Batch): Promise<Outcomes> {
    return this.runAll(batch)
  }

  /** Waits for every command, even if one of them throws. */
  private readonly runAll = async ({ requests }: Batch): Promise<Outcomes> =>
    (await Promise.allSettled(requests.map(this.run))).map((result) => {
      if (result.status === "rejected") throw result.reason
      return result.value
    })
}

/**
 * Decides which node includes a request in a block. A client sends its request to every node, but
 * a DAG saves bandwidth only if a single node broadcasts it.
 *
 * The call's ID selects an owner among the nodes that are producing blocks. The other nodes take
 * over one at a time while the call stays pending, so a faulty owner can delay a call but cannot
 * censor it. A call that is ordered twice executes once.
 */
import type { NodeId, Proof } from "quorate"
import { Batches } from "quorate/consensus"

/** How long each node waits for the previous one. A request normally commits within five rounds. */
const TAKEOVER_ROUNDS = 8

interface Call {
  readonly number: number
  readonly proof: Proof.Verified<Proof.SignedRequest>
}
/** For each pending call's number, the first round in which this node may propose the call. */
export type Schedule = ReadonlyMap<number, number>

interface Proposer {
  readonly self: NodeId
  /** The nodes that are producing blocks, including `self`, in ascending order. */
  readonly active: ReadonlyArray<NodeId>
  /** The number of rounds after which a block can no longer be ordered. */
  readonly depth: number
  /** The space for requests in a block. */
  readonly bytes: number
  /** The maximum number of requests in a block. */
  readonly batchMax: number
}

/** Returns 0 for the call's owner, 1 for the first node to take over, and so on. */
const getTurn = ({ proof }: Call, self: NodeId, active: ReadonlyArray<NodeId>): number =>
  proof.session.reduce((sum, byte) => sum + byte, proof.index + active.indexOf(self)) %
  active.length

/**
 * Selects the requests for this node's block in `round`, and returns them with the new schedule.
 * A call that is still pending when its block can no longer be ordered is proposed again.
 */
export const selectRequests = (
  calls: Iterable<Call>,
  before: Schedule,
  round: number,
  { self, active, depth, bytes, batchMax }: Proposer
) => {
  const schedule = new Map<number, number>()
  const due: Array<Call> = []
  for (const call of calls) {
    const from = before.get(call.number) ?? round + TAKEOVER_ROUNDS * getTurn(call, self, active)
    schedule.set(call.number, from)
    if (from <= round) due.push(call)
  }
  const { requests, taken } = Batches.takeBatch(due, { bytes, countMax: batchMax })
  for (const { number } of taken) schedule.set(number, round + depth + TAKEOVER_ROUNDS)
  return { requests, schedule }
}

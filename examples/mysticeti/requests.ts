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

/** A quarter of the bytes and commands that fit in one index of the state machine's log. */
export const [BLOCK_BYTES_MAX, BLOCK_REQUESTS_MAX, BLOCKS_PER_INDEX] = [262_144, 1024, 4]
/** The space for requests, which leaves room for the references to 128 parents. */
export const REQUEST_BYTES_MAX = BLOCK_BYTES_MAX - 8192

/** How long each node waits for the previous one. A request normally commits within five rounds. */
const TAKEOVER_ROUNDS = 8

interface Call {
  readonly number: number
  readonly proof: Proof.SignedRequest
}
/** The round from which this node includes each pending call in a block, by call number. */
export type Schedule = ReadonlyMap<number, number>

/** Returns 0 for the call's owner, 1 for the first node to take over, and so on. */
const getTurn = ({ proof }: Call, self: NodeId, active: ReadonlyArray<NodeId>): number =>
  proof.session.reduce((sum, byte) => sum + byte, proof.index + active.indexOf(self)) %
  active.length

/**
 * Selects the requests for this node's block in `round`, and returns them with the new schedule.
 *
 * @param active the nodes that are producing blocks, including `self`, in ascending order
 * @param depth the number of rounds after which a block can no longer be ordered. A call that is
 * still pending by then is proposed again.
 */
export const selectRequests = (
  calls: Iterable<Call>,
  before: Schedule,
  round: number,
  { self, active, depth }: { self: NodeId; active: ReadonlyArray<NodeId>; depth: number }
) => {
  const schedule = new Map<number, number>()
  const due: Array<Call> = []
  for (const call of calls) {
    const from = before.get(call.number) ?? round + TAKEOVER_ROUNDS * getTurn(call, self, active)
    schedule.set(call.number, from)
    if (from <= round) due.push(call)
  }
  const room = { bytes: REQUEST_BYTES_MAX, countMax: BLOCK_REQUESTS_MAX }
  const { requests } = Batches.takeBatch(due, room)
  for (const { number } of due.slice(0, requests.length))
    schedule.set(number, round + depth + TAKEOVER_ROUNDS)
  return { requests, schedule }
}

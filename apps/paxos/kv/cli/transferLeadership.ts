/** Leadership transfer, for `quorate-kv move-leader` and for a leader's graceful shutdown. */
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import { CommandError, NO_QUORUM_HINT } from "../../../../cli/shared/errors.ts"
import { withHelp } from "../../../../cli/shared/help.ts"
import { Paxos } from "../../../../gen/paxos/v1/paxos_quorate.ts"
import { isTransient } from "../client.ts"
import { findNoQuorum } from "./noQuorum.ts"

/** The node did not become the leader in time. */
export class LeaderTransferError extends Data.TaggedError("LeaderTransferError")<{
  readonly message: string
}> {}

/** Allows for several elections, each of which takes less than a second. */
export const TRANSFER_TIMEOUT_MS = 10_000

export const MOVE_LEADER = Command.make(
  "move-leader",
  {
    node: Argument.Int("NODE").pipe(Argument.withDescription("The ID of the new leader"))
  },
  ({ node }) =>
    transferLeadershipTo(node, TRANSFER_TIMEOUT_MS).pipe(
      Effect.catchTag("LeaderTransferError", (error) =>
        Effect.flatMap(findNoQuorum, (problem) =>
          Effect.fail(
            problem === undefined ? error : new CommandError(`${problem}; ${NO_QUORUM_HINT}`)
          )
        )
      )
    )
).pipe(
  withHelp({
    summary: "Transfer leadership to another node.",
    examples: ["quorate-kv move-leader 2"]
  })
)

const RETRY_MS = 100
const STATUS_TIMEOUT_MS = 500

/**
 * Asks the node to lead until a quorum follows it. The request is repeated because an election or a
 * lost connection can cancel a transfer. When this Effect succeeds, the former leader may not yet
 * know that it was replaced, because it need not be part of that quorum.
 */
export const transferLeadershipTo = Effect.fnUntraced(function* (node: number, timeoutMs: number) {
  const { transferLeadership, status } = yield* Paxos
  const attempt = transferLeadership(node, {}).pipe(
    Effect.andThen(Effect.sleep(RETRY_MS)),
    Effect.andThen(status({}, { timeout: STATUS_TIMEOUT_MS })),
    Effect.catchIf(isTransient, () => Effect.succeed([]))
  )
  yield* attempt.pipe(
    Effect.repeat({
      until: (nodes) => nodes.length > 0 && nodes.every(({ message }) => message.leader === node)
    }),
    Effect.timeoutOrElse({
      duration: timeoutMs,
      orElse: () => {
        const hint = 'run "quorate-kv status" to check that the node is up and has caught up'
        const problem = `leadership transfer to node ${node} timed out after ${timeoutMs} ms`
        return new LeaderTransferError({ message: `${problem}; ${hint}` })
      }
    })
  )
})

/** Waiting longer is pointless, because an ordinary failover would complete in this time. */
const STEP_DOWN_TIMEOUT_MS = 2_000

/** If this node is the leader, transfers leadership to the most up-to-date follower. */
export const stepDown = (self: number) =>
  Effect.gen(function* () {
    const { status } = yield* Paxos
    const nodes = yield* status({}, { timeout: STATUS_TIMEOUT_MS })
    // Check every reply, because the quorum of replies may not include this node's own reply.
    const leads = nodes.some(({ message }) => message.leader === self)
    const followers = nodes.filter(({ from }) => from !== self)
    if (!leads || followers.length === 0) return
    const next = followers.reduce((a, b) => (a.message.applied < b.message.applied ? b : a))
    yield* transferLeadershipTo(next.from, STEP_DOWN_TIMEOUT_MS)
  })

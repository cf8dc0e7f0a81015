/**
 * Detects nondeterministic commands in Byzantine mode.
 *
 * Every replica executes every command, so a command that depends on its machine, for example on a
 * file or on the Node.js version, makes the states diverge. The consensus protocol already
 * exchanges state digests at each checkpoint, and this file compares them with the local digest.
 */
import { bytesEqual } from "../../../../src/base/bytes.ts"
import { RankSet } from "../../../../src/base/rankSet.ts"
import type { QuorumSystem } from "../../../../src/quorum/QuorumSystem.ts"
import type { Vote } from "../../../../src/quorum/Vote.ts"
import { wrapHandlers } from "../../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../../src/server/engine/types/protocol.ts"
import { getRecord } from "../history.ts"
import type { Machine } from "../stateMachine.ts"

/** The fields that the checkpoint messages of PBFT and Heterogeneous Paxos have in common. */
interface Checkpoint {
  readonly slot: number
  readonly digest: Uint8Array
}
interface CheckpointContext {
  readonly self: number
  readonly system: QuorumSystem
  readonly votes: { readonly all: ReadonlyArray<Vote<Checkpoint>> }
}

/**
 * Wraps a protocol so that it calls `onDiverged` when this replica's state diverges. The state has
 * diverged if so many peers report a different digest that at least one of them must be correct.
 * The callback receives the names of the recent commands that may have caused the divergence.
 */
export const detectDivergence = <Protocol extends { readonly spec: ProtocolSpec }>(
  protocol: Protocol,
  machine: () => Machine<unknown> | undefined,
  onDiverged: (commands: ReadonlyArray<string>) => void
): Protocol => {
  /** The index of the last applied entry at up to three recent snapshots, oldest first. */
  let indexes = [0, 0]
  let isInSync = true
  const compare = ({ self, system, votes }: CheckpointContext): void => {
    const ownCheckpoint = votes.all.find(({ from }) => from === self)?.message
    if (ownCheckpoint === undefined) return
    const conflicting = votes.all.filter(
      ({ message }) => !bytesEqual(message.digest, ownCheckpoint.digest)
    )
    const ranks = conflicting.map(({ from }) => system.rank(from))
    const wasInSync = isInSync
    isInSync = !system.oneCorrect.has(RankSet.of(system.size, ranks))
    if (wasInSync && !isInSync) onDiverged(getCommandsAfter(machine(), indexes[0]!))
  }
  const spec = wrapHandlers(protocol.spec, (run, handler) => (context) => {
    if (handler.kind === "hook" && handler.name === "onSnapshotTaken")
      // The suspect commands lie between the last two checkpoints, so two indexes should suffice.
      // However, this hook may run after further commands have been applied, and then records an
      // index that is too high. Starting from a third, older index avoids missing those commands.
      indexes = [...indexes.slice(-2), machine()?.index ?? 0]
    if (handler.kind === "method" && handler.method.name === "checkpoint")
      compare(context as unknown as CheckpointContext)
    return run(context)
  })
  return { ...protocol, spec }
}

const getCommandsAfter = (
  machine: Machine<unknown> | undefined,
  index: number
): ReadonlyArray<string> => {
  const names = new Set<string>()
  for (let current = index + 1; machine !== undefined && current <= machine.index; current++) {
    const name = getRecord(machine, current)?.name
    if (name !== undefined) names.add(name)
  }
  return [...names]
}

/** A client's view of the nodes, as it changes. */
import * as Stream from "effect/Stream"
import { LIMITS } from "../../base/limits.ts"
import type { CallPort, NodeState } from "../callTypes.ts"

/**
 * Emits the nodes at once, and again when their order or a link has changed. A slow consumer misses
 * states in between, but never the latest: each state is read when it is asked for.
 */
export const nodeChanges = (port: CallPort): Stream.Stream<ReadonlyArray<NodeState>> =>
  Stream.tick(LIMITS.tickMs).pipe(
    Stream.map(() => port.nodes()),
    Stream.changesWith((before, now) => keyOf(before) === keyOf(now))
  )

const keyOf = (nodes: ReadonlyArray<NodeState>): string =>
  nodes.map(({ node, isUp }) => `${node} ${isUp}`).join()

/** A client's view of the nodes, as it changes. */
import * as Stream from "effect/Stream"
import { LIMITS } from "../../base/limits.ts"
import type { CallPort, PeerStatus } from "../callTypes.ts"

/**
 * Emits the nodes at once, and again when their order or a link has changed. A slow consumer misses
 * states in between, but never the latest: each state is read when it is asked for.
 */
export const watchNodes = (port: CallPort): Stream.Stream<ReadonlyArray<PeerStatus>> =>
  Stream.tick(LIMITS.tickMs).pipe(
    Stream.map(() => port.nodes()),
    Stream.changesWith((before, now) => toStatusKey(before) === toStatusKey(now))
  )

const toStatusKey = (nodes: ReadonlyArray<PeerStatus>): string =>
  nodes.map(({ node, isUp }) => `${node} ${isUp}`).join()

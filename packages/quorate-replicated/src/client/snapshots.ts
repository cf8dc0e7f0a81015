/**
 * The states with which a client's change feed resets in Byzantine mode.
 *
 * A client accepts a state only if several replicas send the same bytes, but under load the
 * replicas are rarely at the same index. The client therefore commits a marker through consensus,
 * and every replica keeps its state as of that marker for a short time. States are immutable and
 * share their unchanged parts, so keeping a state copies nothing.
 */
import type { ByzantineMachine } from "../byzantine/execute.ts"
import { formatPosition } from "../position.ts"
import { getState } from "../stateMachine.ts"
import type { Location } from "./channel.ts"

/** The call ID of the no-op that makes the replicas keep a snapshot. */
export const SNAPSHOT_MARKER = "snapshot"

/** Beyond this limit, the oldest snapshot is evicted, and its client commits another marker. */
const SNAPSHOTS_MAX = 64
const SNAPSHOT_TTL_MS = 10_000

export interface Snapshot extends Location {
  readonly state: unknown
}

export class Snapshots {
  private readonly kept = new Map<number, Snapshot & { readonly timer: NodeJS.Timeout }>()

  get(index: number): Snapshot | undefined {
    return this.kept.get(index)
  }

  /** Wraps a state machine so that it handles markers, and returns a position for each no-op. */
  attach<State>(stateMachine: ByzantineMachine<State>): ByzantineMachine<State> {
    return {
      ...stateMachine,
      apply: (machine, request, context) => {
        const result = stateMachine.apply(machine, request, context)
        if (request.name !== "") return result
        const { index, lineage } = machine
        const position = formatPosition(lineage, index)
        if (request.call === SNAPSHOT_MARKER)
          this.add({ index, position, state: getState(machine) })
        return Object.assign(result, { position })
      }
    }
  }

  private add(snapshot: Snapshot): void {
    const { index } = snapshot
    this.delete(index)
    if (this.kept.size === SNAPSHOTS_MAX) this.delete(this.kept.keys().next().value!)
    const timer = setTimeout(() => this.delete(index), SNAPSHOT_TTL_MS).unref()
    this.kept.set(index, { ...snapshot, timer })
  }

  private delete(index: number): void {
    clearTimeout(this.kept.get(index)?.timer)
    this.kept.delete(index)
  }
}

/** Records a node's decisions, which show whether its batches are full and whether it stalls. */
import type { Engine } from "../server/engine/engine.ts"
import { tryDecode } from "../server/engine/types/protocol.ts"
import type { DecidedEntry } from "../server/engine/types/walRecord.ts"

/**
 * The decisions of a node's state machine during a measurement.
 * @inline
 */
export interface Decisions {
  /** The number of decisions of each size. Decisions without commands are omitted. */
  readonly sizes: ReadonlyArray<readonly [commands: number, count: number]>
  /** The longest time without a decision, in milliseconds. */
  readonly longestGapMs: number
}

/** Counts each part of a bundle as a call, as a protocol's batch limit does. */
const countCalls = ({ state }: Engine, { protocol, items }: DecidedEntry): number => {
  const { countOperations, command } = state.machines.get(protocol)!.spec
  if (countOperations === undefined) return items.length
  return items.reduce((sum, it) => sum + countOperations(tryDecode(command, it.command) ?? {}), 0)
}

export class DecisionMeter {
  private readonly nowMs: () => number
  private readonly sizes = new Map<number, number>()
  private lastMs = 0
  private longestGapMs = 0

  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  /** Reads the log entries of each step, so that it works for any protocol. */
  readonly decorateEngine = (engine: Engine): Engine => {
    const step = engine.step.bind(engine)
    engine.step = (input) => {
      const outputs = step(input)
      if (outputs[0]?.kind === "store")
        for (const entry of outputs[0].record.entries)
          if (entry.kind === "decided") this.record(countCalls(engine, entry))
      return outputs
    }
    return engine
  }

  /** Returns the decisions since the previous call. */
  take(): Decisions {
    this.record(0)
    const decisions = { sizes: [...this.sizes], longestGapMs: this.longestGapMs }
    this.sizes.clear()
    this.longestGapMs = 0
    return decisions
  }

  private record(commands: number): void {
    const nowMs = this.nowMs()
    this.longestGapMs = Math.max(this.longestGapMs, nowMs - this.lastMs)
    this.lastMs = nowMs
    if (commands > 0) this.sizes.set(commands, (this.sizes.get(commands) ?? 0) + 1)
  }
}

/**
 * Postpones the timers of some nodes. A protocol's timeouts usually favor one order of candidates,
 * which no delay of messages can change, although a busy machine can. Clocks, and the timeouts of
 * the engine and the links, are not affected.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import { DIRECTIVES } from "../../../server/engine/handlers/directives.ts"
import { wrapHandlers } from "../../../server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { FaultLog } from "./faultLog.ts"

/** The interval at which a postponed timer tries again. */
const RETRY_MS = 100

export class LateTimers {
  private readonly log: FaultLog
  /** Each returns true if it postpones a node's timer, and records the first time that it does. */
  private rules: Array<(node: NodeId) => boolean> = []

  constructor(log: FaultLog) {
    this.log = log
  }

  /** @param whose describes the nodes, as in "isolated nodes" */
  postpone(position: number, whose: string, isLate: (node: NodeId) => boolean): void {
    let hasOccurred = false
    this.rules.push((node) => {
      if (!isLate(node)) return false
      if (!hasOccurred) this.log.add(position, "lateTimers", `the timers of ${whose} stopped`)
      return (hasOccurred = true)
    })
  }

  resume(): void {
    this.rules = []
  }

  wrap(spec: ProtocolSpec, node: NodeId): ProtocolSpec {
    if (spec.stateful?.timers === undefined) return spec
    return wrapHandlers(spec, (run, info) => {
      if (info.kind !== "timer") return run
      return (context) =>
        this.rules.some((postpones) => postpones(node))
          ? { ...DIRECTIVES.setTimer(info.name, RETRY_MS, context.argument), key: context.key }
          : run(context)
    })
  }
}

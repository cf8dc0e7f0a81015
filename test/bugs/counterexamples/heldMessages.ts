/** Runs a suite's protocol on a schedule that is given as the times at which messages leave. */
import { Effect } from "effect"
import type { NodeId } from "quorate"
import {
  checkRun,
  type ScriptContext,
  type SimulateOptions
} from "../../../src/testing/internal.ts"
import type { PhaseMessage } from "../../../src/wire/messages/message.ts"
import type { Suite } from "../bug.ts"

/**
 * Returns the time until which the network holds a message, in milliseconds after the first message
 * that it held, or 0. Links preserve order, so later messages on the same link wait too.
 */
export type Hold = (from: NodeId, to: NodeId, message: PhaseMessage) => number

interface Scenario extends Partial<SimulateOptions> {
  /** Sets `script` and `decorate`, so a scenario cannot also set those. */
  readonly hold?: Hold
}

const SEEDS = 3

/** Delays a client until all nodes have started and connected. */
// biome-ignore lint/nursery/noJsRestrictedProperties: this delay uses virtual time
export const afterStartup = Effect.delay(1_000)

const toHoldingOptions = (hold: Hold): Pick<SimulateOptions, "script" | "decorate"> => {
  let context: ScriptContext
  let startMs: number | undefined
  return {
    script: (parts) => {
      context = parts
      // The schedules assume that an fsync is much faster than a timeout.
      for (const node of parts.nodes) node.limitDiskLatency(1)
    },
    decorate: {
      ports: (ports, from) => ({
        ...ports,
        sendToPeer: (to, message) => {
          const { time, network } = context.world
          const releaseMs = message.kind === "phase" ? hold(from, to, message) : 0
          if (releaseMs > 0) {
            startMs ??= time.nowMs
            network.delay(from, to, { delayMs: releaseMs, untilMs: startMs + releaseMs })
          }
          ports.sendToPeer(to, message)
        }
      })
    }
  }
}

/** Runs a scenario on an otherwise timely network, and returns the first violation. */
export const runScenario = (
  { options, property }: Suite,
  { hold, ...scenario }: Scenario
): string | undefined => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { reason } = checkRun(
      {
        ...options,
        seed,
        faults: "none",
        crash: false,
        byzantine: 0,
        choices: [],
        sites: { names: ["here"], roundTripMs: [[10]] },
        ...(hold && toHoldingOptions(hold)),
        ...scenario
      },
      property
    )
    if (reason !== undefined) return reason
  }
  return undefined
}

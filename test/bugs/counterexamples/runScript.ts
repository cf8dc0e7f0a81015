/** Runs scripted schedules, in which the simulator injects no faults of its own. */
import * as Effect from "effect/Effect"
import type { Protocol } from "quorate"
import {
  type ScriptContext,
  type SimulateOptions,
  simulate,
  toPrograms
} from "../../../src/testing/internal.ts"
import { getMethodId, type PhaseMessage } from "../../../src/wire/messages/message.ts"

/** The time at which every link of a scripted run has healed. */
const END_MS = 8000
/** The time by which the clients are connected. To hold their handshakes would delay every call. */
export const CONNECTED_MS = 450

/** Returns clients that each make one call, between 500 and 800 ms into the run. */
export const callOnceConnected = <Self>(
  protocol: Protocol<Self, never>,
  calls: ReadonlyArray<Effect.Effect<unknown, unknown, Self>>
) => ({
  choices: [],
  programs: toPrograms(
    protocol,
    // biome-ignore lint/nursery/noJsRestrictedProperties: programs run in virtual time
    calls.map((call) => Effect.delay(call, 500))
  )
})

/** Runs seeds 1 to `seeds`, and returns the first violation. */
export const trySeeds = (
  seeds: number,
  run: (seed: number) => string | undefined
): string | undefined => {
  for (let seed = 1; seed <= seeds; seed++) {
    const violation = run(seed)
    if (violation !== undefined) return violation
  }
  return undefined
}

export interface Controls extends ScriptContext {
  /** Holds the messages that `from` sends to `to` from now on, until `untilMs`. */
  readonly hold: (from: number, to: number, untilMs?: number) => void
  /** Kills a node, and starts it again from its disk. */
  readonly restart: (node: number) => void
  /** Calls `action` once, just before `node` next sends `phase`, at `index` if that is given. */
  readonly beforeSend: (
    event: { readonly node: number; readonly phase: string; readonly index?: number },
    action: () => void
  ) => void
}

type Group = Omit<SimulateOptions, "seed" | "faults" | "crash">

/** Runs `script` with a few seeds, which vary the latencies, and returns the first violation. */
export const runScript = (group: Group, script: (controls: Controls) => void): string | undefined =>
  trySeeds(5, (seed) => simulate(toScriptedRun(group, script, seed)).failure)

/** Returns the options for a single run of `script`. */
export const toScriptedRun = (
  group: Group,
  script: (controls: Controls) => void,
  seed: number
): SimulateOptions => {
  const listeners = new Set<(from: number, message: PhaseMessage) => void>()
  const beforeSend: Controls["beforeSend"] = ({ node, phase, index }, action) => {
    const method = getMethodId(group.spec.methods.find(({ name }) => name === phase)!.fullName)
    listeners.add(function listener(from, message) {
      if (from !== node || message.method !== method) return
      if (index !== undefined && message.index !== index) return
      listeners.delete(listener)
      action()
    })
  }
  return {
    ...group,
    seed,
    faults: "none",
    crash: false,
    scriptMs: END_MS,
    decorate: {
      ports: (ports, node) => ({
        ...ports,
        sendToPeer: (to, message) => {
          if (message.kind === "phase") for (const listener of listeners) listener(node, message)
          ports.sendToPeer(to, message)
        }
      })
    },
    script: (context) =>
      script({
        ...context,
        beforeSend,
        hold: (from, to, untilMs = END_MS) =>
          context.world.network.delay(from, to, { delayMs: END_MS, untilMs }),
        restart: (node) => {
          context.nodes[node - 1]!.crash()
          context.nodes[node - 1]!.boot()
        }
      })
  }
}

/** The protocols of an instance's node: Multi-Paxos orders the entries of the service. */
import * as Effect from "effect/Effect"
import {
  AppliedIndexSchema,
  type CommandRequest,
  type CommandResponse,
  EntriesSchema,
  Replicas
} from "../../../gen/replicated/v1/replicated_quorate.ts"
import type { StateMachine } from "../../../src/runtime/protocol/StateMachine.ts"
import { makePaxosParts, Paxos } from "../../paxos/protocol.ts"
import { getLeader } from "../../paxos/state.ts"
import { applyEntry, flushPatches, type Machine, makeMachine, recover } from "../stateMachine.ts"
import type { Gauges } from "../versions.ts"
import { decodeEntry, formatUnknownEntry } from "./entries.ts"

/** The node tells its instance by these functions. */
export interface ReplicaPort<State> {
  /** The machine has taken an entry, or the group has given this node another one. */
  readonly onApplied: (machine: Machine<State>) => void
  /** The node has begun with the first epoch, or with the next one. */
  readonly onEpochStart: () => void
  /** The node has got a whole state from others. */
  readonly onSnapshotInstalled: () => void
  readonly gauges: (machine: Machine<State>) => Gauges
  /** The node that leads, as far as this one knows; 0: none. */
  readonly onLeader: (node: number) => void
  readonly run: (order: CommandRequest) => Promise<CommandResponse["outcome"]>
  /** See `Program`. */
  readonly version: number
}

/** The group's log. An instance submits entries, and reads how far the group is. */
export const makeLogMachine = <State>(
  follow: ReplicaPort<State>["onApplied"]
): StateMachine<Machine<State>, typeof EntriesSchema, typeof AppliedIndexSchema> => {
  const told = (machine: Machine<State>) => {
    follow(machine)
    return { index: BigInt(machine.index) }
  }
  return {
    operation: EntriesSchema,
    result: AppliedIndexSchema,
    initial: makeMachine,
    validate: ({ entries }) => {
      const problem = entries.map(decodeEntry).find((entry) => typeof entry === "string")
      return problem && `invalid log entry: ${problem}`
    },
    apply: (machine, { entries }) => {
      for (const entry of entries.map(decodeEntry)) {
        if (typeof entry === "string") throw new Error(formatUnknownEntry(entry))
        applyEntry(machine, entry)
      }
      return told(machine)
    },
    read: (machine) => told(machine as Machine<State>),
    // Replicas apply pending changes whenever their own readers look at the state.
    comparable: (machine) => ({ ...machine, base: flushPatches(machine), pendingPatches: [] }),
    size: ({ stateBytes }) => stateBytes,
    onRecovered: recover
  }
}

export const makeProtocols = <State>(port: ReplicaPort<State>) => {
  const { declarations, handlers } = makePaxosParts({
    ...makeLogMachine(port.onApplied),
    gauges: (machine) => port.gauges(machine as Machine<State>)
  })
  // For a while a node also runs the epoch that has ended. It opens epochs in their order.
  const places = new WeakMap<object, number>()
  let [opened, newest] = [0, 0]
  const state = ({ system }: { readonly system: object }) => {
    if (!places.has(system)) places.set(system, ++opened)
    return declarations.state()
  }
  const onTurnEnd: typeof declarations.onTurnEnd = (context) => {
    const place = places.get(context.system)!
    if (place > newest) port.onEpochStart()
    newest = Math.max(newest, place)
    if (place === newest) port.onLeader(getLeader(context))
    return declarations.onTurnEnd(context)
  }
  const onSnapshotInstalled: typeof declarations.onSnapshotInstalled = (context) => {
    port.onSnapshotInstalled()
    return declarations.onSnapshotInstalled(context)
  }
  return [
    Paxos.protocol({ ...declarations, state, onTurnEnd, onSnapshotInstalled }, handlers),
    Replicas.protocol({
      version: ({ reply }) => reply({ version: port.version, timeMs: Date.now() }),
      execute: ({ message, reply }) =>
        Effect.map(
          Effect.promise(() => Promise.all([message, ...message.batched].map(port.run))),
          ([outcome, ...others]) =>
            reply({ outcome: outcome!, batched: others.map((outcome) => ({ outcome })) })
        )
    })
  ] as const
}

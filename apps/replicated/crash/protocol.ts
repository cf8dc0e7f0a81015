/** The protocols of an instance's node: Multi-Paxos orders the entries of the service. */
import * as Effect from "effect/Effect"
import {
  EntriesSchema,
  Instances,
  type Order,
  type Outcome,
  PlaceSchema
} from "../../../gen/replicated/v1/replicated_quorate.ts"
import type { Application } from "../../../src/runtime/protocol/StateMachine.ts"
import { Paxos, partsOf } from "../../paxos/protocol.ts"
import { leaderOf } from "../../paxos/state.ts"
import { boxOf, type Machine, makeMachine, recover, take } from "../stateMachine.ts"
import type { Gauges } from "../versions.ts"
import { decodeEntry, uninterpretable } from "./entries.ts"

/** The node tells its instance by these functions. */
export interface InstancePort<State> {
  /** The machine has taken an entry, or the group has given this node another one. */
  readonly follow: (machine: Machine<State>) => void
  /** The node has begun with the first epoch, or with the next one. */
  readonly begins: () => void
  /** The node has got a whole state from others. */
  readonly fetched: () => void
  readonly gauges: (machine: Machine<State>) => Gauges
  /** The node that leads, as far as this one knows; 0: none. */
  readonly leads: (node: number) => void
  readonly run: (order: Order) => Promise<Outcome["outcome"]>
  /** See `Program`. */
  readonly version: number
}

/** The group's log. An instance submits entries, and reads how far the group is. */
export const logOf = <State>(
  follow: InstancePort<State>["follow"]
): Application<Machine<State>, typeof EntriesSchema, typeof PlaceSchema> => {
  const told = (machine: Machine<State>) => {
    follow(machine)
    return { index: BigInt(machine.index) }
  }
  return {
    operation: EntriesSchema,
    result: PlaceSchema,
    initial: makeMachine,
    wrong: ({ entries }) => {
      const problem = entries.map(decodeEntry).find((entry) => typeof entry === "string")
      return problem && `invalid log entry: ${problem}`
    },
    apply: (machine, { entries }) => {
      for (const entry of entries.map(decodeEntry)) {
        if (typeof entry === "string") throw new Error(uninterpretable(entry))
        take(machine, entry)
      }
      return told(machine)
    },
    read: (machine) => told(machine as Machine<State>),
    // Replicas apply pending changes whenever their own readers look at the state.
    comparable: (machine) => ({ ...machine, base: boxOf(machine), later: [] }),
    size: ({ stateBytes }) => stateBytes,
    recovered: recover
  }
}

export const protocolsOf = <State>(port: InstancePort<State>) => {
  const { declarations, handlers } = partsOf({
    ...logOf(port.follow),
    gauges: (machine) => port.gauges(machine as Machine<State>)
  })
  // For a while a node also runs the epoch that has ended. It opens epochs in their order.
  const places = new WeakMap<object, number>()
  let [opened, newest] = [0, 0]
  const state = ({ system }: { readonly system: object }) => {
    if (!places.has(system)) places.set(system, ++opened)
    return declarations.state()
  }
  const turnEnd: typeof declarations.turnEnd = (context) => {
    const place = places.get(context.system)!
    if (place > newest) port.begins()
    newest = Math.max(newest, place)
    if (place === newest) port.leads(leaderOf(context))
    return declarations.turnEnd(context)
  }
  const installed: typeof declarations.installed = (context) => {
    port.fetched()
    return declarations.installed(context)
  }
  return [
    Paxos.protocol({ ...declarations, state, turnEnd, installed }, handlers),
    Instances.protocol({
      version: ({ reply }) => reply({ version: port.version, timeMs: Date.now() }),
      run: ({ message, reply }) =>
        Effect.map(
          Effect.promise(() => Promise.all([message, ...message.others].map(port.run))),
          ([outcome, ...others]) =>
            reply({ outcome: outcome!, others: others.map((outcome) => ({ outcome })) })
        )
    })
  ] as const
}

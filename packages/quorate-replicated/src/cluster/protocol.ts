/**
 * The protocols that a replica's node runs. Multi-Paxos orders the log entries, and
 * the `Replicas` service receives forwarded commands and reports the time.
 */
import * as Effect from "effect/Effect"
import type { StateMachine } from "quorate"
import { Paxos } from "quorate/paxos"
import {
  AppliedIndexSchema,
  EntriesSchema,
  Replicas
} from "../gen/replicated/v1/replicated_quorate.ts"
import { getLeader, makePaxosParts } from "../internal/node.ts"
import type { CommandRequest, Outcome } from "../replica.ts"
import { applyEntry, flushPatches, type Machine, makeMachine, recover } from "../stateMachine.ts"
import type { Gauges } from "../versions.ts"
import { decodeEntry, formatUnknownEntry } from "./entries.ts"
import { type BatchId, BatchReceiver } from "./forwarding.ts"
import { decodeBatch, decodeResponses, encodeResponses } from "./outcomes.ts"

/** The callbacks through which a node reaches its replica. */
export interface ReplicaPort<State> {
  /** Called after entries are applied and on each read. The machine may be a new object. */
  readonly onApplied: (machine: Machine<State>) => void
  /** Called when the node starts an epoch, including the first. */
  readonly onEpochStart: () => void
  /** Called when the node has installed a snapshot from its peers. */
  readonly onSnapshotInstalled: () => void
  readonly gauges: (machine: Machine<State>) => Gauges
  /** Receives the ID of the leader as known to this node, or 0 if there is none. */
  readonly onLeader: (node: number) => void
  readonly run: (request: CommandRequest) => Promise<Outcome>
  /** Sends the outcomes of a forwarded batch to the follower, where they reach `onResponse`. */
  readonly respond: (node: number, batch: BatchId, outcomes: ReadonlyArray<Outcome>) => void
  readonly onResponse: (batch: BatchId, outcomes: ReadonlyArray<Outcome>) => void
}

/** Creates the state machine that Multi-Paxos replicates. Each call returns the applied index. */
export const makeLogMachine = <State>(
  onApplied: ReplicaPort<State>["onApplied"]
): StateMachine.StateMachine<Machine<State>, typeof EntriesSchema, typeof AppliedIndexSchema> => {
  const respond = (machine: Machine<State>) => {
    onApplied(machine)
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
      return respond(machine)
    },
    read: (machine) => respond(machine as Machine<State>),
    // Replicas apply pending patches lazily, whenever a local reader needs the state. Two equal
    // states can thus be split differently between `base` and `pendingPatches`, so flush first.
    comparable: (machine) => ({ ...machine, base: flushPatches(machine), pendingPatches: [] }),
    size: ({ stateBytes }) => stateBytes,
    onRecovered: recover
  }
}

interface InEpoch {
  readonly epoch: number
}

export const makeProtocols = <State>(port: ReplicaPort<State>) => {
  const { declarations, handlers } = makePaxosParts({
    ...makeLogMachine(port.onApplied),
    gauges: (machine) => port.gauges(machine as Machine<State>)
  })
  // Each epoch runs its own copy of Paxos, and an ended epoch keeps running for a while. Only the
  // newest epoch may report the leader.
  let newest = 0
  const volatile = ({ epoch }: InEpoch) => ({ ...declarations.volatile(), epoch })
  const onTurnEnd = (
    context: Parameters<typeof declarations.onTurnEnd>[0] & { readonly state: InEpoch }
  ) => {
    const { epoch } = context.state
    if (epoch > newest) {
      newest = epoch
      port.onEpochStart()
    }
    if (epoch === newest) port.onLeader(getLeader(context))
    return declarations.onTurnEnd(context)
  }
  const onSnapshotInstalled: typeof declarations.onSnapshotInstalled = (context) => {
    port.onSnapshotInstalled()
    return declarations.onSnapshotInstalled(context)
  }
  const receiver = new BatchReceiver(port.run)
  return [
    Paxos.protocol({ ...declarations, volatile, onTurnEnd, onSnapshotInstalled }, handlers),
    Replicas.protocol({
      getTime: ({ reply }) => reply({ timeMs: Date.now() }),
      forward: ({ message }) => {
        const batch = decodeBatch(message)
        receiver.receive(batch, (outcomes) => port.respond(message.respondTo, batch, outcomes))
        return []
      },
      respond: ({ message }) => {
        const batch = { sender: message.sender, sequence: Number(message.sequence) }
        port.onResponse(batch, decodeResponses(message))
        return []
      },
      execute: ({ message, reply }) => {
        const batch = decodeBatch(message)
        const outcomes = Effect.promise(() => receiver.execute(batch))
        return Effect.map(outcomes, (it) => reply(encodeResponses(batch, it)))
      }
    })
  ] as const
}

/**
 * Assembles PBFT from its subprotocols: ordering.ts, checkpoints.ts and viewChange.ts. Messages
 * that serve as proof in a view change are signed, and all others rely on encrypted links. Section
 * numbers in this directory refer to the paper below.
 *
 * @source Castro and Liskov, Practical Byzantine fault tolerance, OSDI 1999
 */
import type { StateMachine } from "quorate"
import { Pbft, RecordSchema } from "../../gen/pbft/v1/pbft_quorate.ts"
import { onCheckpoint, WINDOW } from "./checkpoints.ts"
import {
  BATCH_LIMITS,
  commit,
  decline,
  isInNewView,
  prePrepare,
  prepare,
  propose,
  read,
  relay,
  submit
} from "./ordering.ts"
import { checkGroup, evolve, getPrimary, initialState, initialVolatile, lookup } from "./state.ts"
import { newView, onStart, relayNewCalls, suspect, tick, viewChange } from "./viewChange.ts"

export { Pbft }

/** The options of {@link pbft}. */
export interface PbftOptions {
  /**
   * The interval, in milliseconds, at which a replica checks for late calls and for missing state.
   * A replica suspects the primary once a call has waited for two to three intervals. That timeout
   * doubles with each view change, and is reset at most 16 intervals after the last late call.
   *
   * @defaultValue 250
   */
  readonly tickMs?: number
  /**
   * The maximum number of requests in a batch. Every replica needs the same value.
   * @defaultValue 512
   */
  readonly batchMax?: number
  /**
   * The maximum size of a batch. A replica allows the primary about one timeout for each batch.
   * @defaultValue 262,144
   */
  readonly batchBytesMax?: number
}

/**
 * Replicates a state machine with Practical Byzantine Fault Tolerance (PBFT), which tolerates f
 * Byzantine nodes among 3f + 1. The implementation includes batching, checkpoints, view changes and
 * state transfer. Every node needs a private key. Clients call it with `StateMachine.client`.
 *
 * @param stateMachine the result of `StateMachine.make`
 * @param options `tickMs` is the interval of the view-change timer, 250 ms by default. A replica
 * suspects the primary once a call has been pending for two to three intervals.
 * @returns the protocol, to pass to `Replica.layer` or `Simulation.check`
 * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { StateMachine } from "quorate"
 * import { pbft } from "quorate/pbft"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 * import { Replica } from "quorate/runtime"
 *
 * declare const seats: StateMachine.StateMachine
 *
 * Replica.layer(pbft(seats)).pipe(
 *   Layer.provide(NodeGroup.layerMember("group.json", 1, { dataDir: "data/1", key: "1.pem" })),
 *   Layer.launch,
 *   runMain
 * )
 * ```
 */
export const pbft = (
  stateMachine: StateMachine.StateMachine,
  { tickMs = 250, ...options }: PbftOptions = {}
) => {
  const limits = { ...BATCH_LIMITS, ...options }
  return Pbft.protocol(
    {
      state: initialState,
      volatile: initialVolatile,
      record: RecordSchema,
      evolve,
      lookup,
      shouldFetch: ({ state, index, name }) => isInNewView(state, index, name),
      requires: { faults: "byzantine" },
      checkGroup,
      lanes: {
        slots: { window: WINDOW, rounds: "latest" },
        suspicions: { rounds: "latest" },
        views: { rounds: "latest" },
        relays: { rounds: "latest" }
      },
      stateMachine: {
        ...stateMachine.spec,
        // A committed batch is durable on a quorum, so results need not wait for a local fsync.
        sendBeforeSync: true,
        batch: { bytes: limits.batchBytesMax, countMax: limits.batchMax }
      },
      timers: { tick: tick(tickMs, limits) },
      leader: ({ state, system }) => (state.active ? getPrimary(state.view, system) : 0),
      onStart: onStart(tickMs),
      onTurnEnd: (context) =>
        getPrimary(context.state.view, context.system) === context.self
          ? propose(context, limits)
          : relayNewCalls(context, limits),
      onCheckpoint
    },
    {
      submit: submit(stateMachine),
      read: read(stateMachine),
      status: ({ state, system, lanes, reply }) =>
        reply({
          view: state.view,
          primary: getPrimary(state.view, system),
          active: state.active,
          applied: lanes.slots.applied,
          stable: state.stable?.round ?? 0
        }),
      prePrepare: prePrepare(stateMachine, limits),
      prepare: prepare(stateMachine),
      decline,
      commit,
      relay: relay(limits),
      suspect,
      viewChange,
      newView
    }
  )
}

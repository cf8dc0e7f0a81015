/**
 * HoneyBadgerBFT without threshold encryption: asynchronous state machine replication, with neither
 * a leader nor timeouts. In each epoch, every node proposes a batch of requests, and the nodes
 * execute a common subset of those batches.
 *
 * @source Miller, Xia, Croman, Shi and Song, The Honey Badger of BFT protocols, CCS 2016, figure 1
 */
import { create } from "@bufbuild/protobuf"
import { Proof, type Service, type StateMachine, subprotocol } from "quorate"
import { CommonSubsetNode } from "quorate/blocks"
import { Batches } from "quorate/consensus"
import { BatchSchema, HoneyBadger } from "./gen/honeybadger/v1/honeybadger_quorate.ts"

export interface HoneyBadgerOptions {
  /** The paper's B: the number of requests that the nodes propose in an epoch. Default: 1,024. */
  readonly batchMax?: number
  /** The number of epochs between checkpoints. Default: 8. */
  readonly checkpointInterval?: number
}

type Context = Service.BaseContext
type Calls = Service.PendingCalls<Service.MethodsOf<HoneyBadger>>

/** An upper bound on what a batch's timestamp and the common subset add to its requests. */
const OVERHEAD_BYTES = 32

const toCommands = (batch: Batches.Batch) =>
  Batches.toCommands(batch, (signed) => Proof.readRequest(HoneyBadger, "submit", signed))

/** Returns the limits of one node's batch. All batches of an epoch must fit in one message. */
const getRoom = ({ system, bodyBytesMax }: Context, batchMax: number) => ({
  bytes: Math.floor(bodyBytesMax / system.size) - OVERHEAD_BYTES,
  countMax: Math.ceil(batchMax / system.size)
})

/** Step 1: selects a random share of the first calls, so that the batches rarely overlap. */
const makeBatch = (context: Context, calls: Calls, batchMax: number): Uint8Array => {
  const epoch = { bytes: context.bodyBytesMax, countMax: batchMax }
  const head = Batches.takeBatch(calls.after(0), epoch).taken
  const first = Math.floor(context.random(0) * head.length)
  const rotated = [...head.slice(first), ...head.slice(0, first)]
  const { requests } = Batches.takeBatch(rotated, getRoom(context, batchMax))
  const timeMs = context.clock.nowMs
  return Batches.pack(BatchSchema, create(BatchSchema, { requests, timeMs })).bytes
}

/** Replicates a deterministic state machine. Every node needs the same options. */
export const honeyBadger = (
  stateMachine: StateMachine.StateMachine,
  { batchMax = 1_024, checkpointInterval = 8 }: HoneyBadgerOptions = {}
) => {
  /** Skipping a request after the agreement would let different versions diverge. */
  const accepts = (data: Uint8Array, { verifier }: Pick<Context, "verifier">): boolean => {
    const batch = Proof.verify(verifier, BatchSchema, data)
    return batch !== undefined && Batches.isValid(stateMachine, toCommands(batch))
  }
  const acs = subprotocol(CommonSubsetNode, {
    call: "propose",
    key: { epoch: { lane: "epochs" } },
    parameters: () => ({ accepts })
  })

  /** Step 3: merges the chosen batches. Every node skips the same malformed ones. */
  const merge = (context: Context, proposals: ReadonlyArray<{ data: Uint8Array }>) => {
    const batches = proposals
      .flatMap(({ data }) => Proof.verify(context.verifier, BatchSchema, data) ?? [])
      .filter((batch) => Batches.isWellFormed(batch, getRoom(context, batchMax).countMax))
    // Most of the batches are from correct nodes, so the median lies between two correct clocks.
    const times = batches.map(({ timeMs }) => timeMs).sort((a, b) => a - b)
    const requests = batches.flatMap(({ requests }) => requests)
    return toCommands({ requests, timeMs: times[times.length >> 1]! })
  }

  return HoneyBadger.protocol(
    {
      // The common subset may choose a faulty node's batch, whatever requests it contains.
      requires: { listedClients: true },
      subprotocols: { acs },
      lanes: { epochs: { window: 2 * checkpointInterval } },
      stateMachine: stateMachine.spec,
      // Epochs run only while calls are pending, so an idle group sends no messages.
      onTurnEnd: ({ calls, lanes: { epochs }, forward }) =>
        calls.count > 0 && epochs.applied < epochs.last
          ? forward.begin({ epoch: epochs.applied + 1 })
          : [],
      onCheckpoint: () => []
    },
    {
      submit: (context) => {
        const { bytes } = getRoom(context, batchMax)
        const error = Batches.validateRequest(stateMachine, context, bytes)
        return error === undefined ? context.wait : context.fail("invalid_argument", error)
      },
      begin: {
        lane: "epochs",
        index: (m) => m.epoch,
        agreed: {
          // Step 2. A node without calls proposes too, because an epoch needs n - f batches.
          oneCorrect: (context) => {
            const { index: epoch, lanes, calls, forward, start, wait } = context
            if (lanes.epochs.applied < epoch - 1) return wait
            if (lanes.epochs.applied >= epoch) return []
            const data = makeBatch(context, calls, batchMax)
            return [forward.begin({ epoch }), start.acs({ epoch }, { data })]
          }
        }
      },
      acs: ({ key: { epoch }, output, lanes, apply, ...context }) =>
        epoch <= lanes.epochs.applied
          ? []
          : apply(merge(context, output.proposals), {
              checkpoint: epoch % checkpointInterval === 0
            })
    }
  )
}

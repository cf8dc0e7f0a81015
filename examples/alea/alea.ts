/**
 * Alea-BFT: asynchronous state machine replication, with neither a leader nor timeouts. Each node
 * broadcasts batches into its own queue. In each round, a binary agreement decides whether to
 * execute the head of one queue, and the queues take turns.
 *
 * @source Antunes, Oliveira, Breda, Franco, Moniz and Rodrigues, Alea-BFT: Practical asynchronous
 * Byzantine fault tolerance, NSDI 2024, algorithms 2 and 3
 */
import { create } from "@bufbuild/protobuf"
import { Proof, type QuorumSystem, type Service, type StateMachine, subprotocol } from "quorate"
import { BinaryAgreementNode, isVcbcProof, VcbcNode } from "quorate/blocks"
import { Batches } from "quorate/consensus"
import { Alea, BatchSchema } from "./gen/alea/v1/alea_quorate.ts"

export interface AleaOptions {
  /** The paper's B: the maximum number of requests in a batch. Default: 1,024. */
  readonly batchMax?: number
  /** The number of rounds between checkpoints. Default: 16. */
  readonly checkpointInterval?: number
}

type Group = Pick<Service.BaseContext, "system" | "bodyBytesMax">
type Verifying = Pick<Service.BaseContext, "verifier">

/** A node proposes a call that it was not assigned once the call has waited for about this long. */
const OVERDUE_MS = 500

/** Leaves the rest of a `filler` message for the certificate. */
const getBatchBytesMax = ({ bodyBytesMax }: Group) => bodyBytesMax / 2

const aba = subprotocol(BinaryAgreementNode, {
  call: "agree",
  key: { round: { lane: "rounds" } },
  parameters: () => ({ fixedCoins: [true, false] })
})
const inRound = { lane: "rounds", index: (m: { round: number }) => m.round } as const

/** The paper's F: returns the member whose queue a round considers. */
const getLeader = (round: number, system: QuorumSystem) => system.member(round % system.size)

/** Returns the key of the first unexecuted batch in the queue of a round's leader. */
const getHead = (round: number, heads: ReadonlyArray<number>, system: QuorumSystem) => ({
  proposer: getLeader(round, system),
  slot: heads[round % system.size]!
})

/** Replicates a deterministic state machine. Every node needs the same options. */
export const alea = (
  stateMachine: StateMachine.StateMachine,
  { batchMax = 1_024, checkpointInterval = 16 }: AleaOptions = {}
) => {
  const vcbc = subprotocol(VcbcNode, {
    call: "broadcast",
    key: { proposer: "member", slot: { lane: "queues" } },
    parameters: (it) => ({
      sender: it.key.proposer,
      valueBytesMax: getBatchBytesMax(it),
      // Skipping a request after the agreement would let different versions diverge.
      accepts: (data: Uint8Array, context: Verifying) =>
        Batches.isValid(stateMachine, toCommands(context, data))
    })
  })

  /** A Byzantine node can broadcast any bytes. Every node skips the same batches and requests. */
  const toCommands = ({ verifier }: Verifying, data: Uint8Array) => {
    const { requests = [] } = Proof.verify(verifier, BatchSchema, data) ?? {}
    return Batches.toCommands({ requests: requests.slice(0, batchMax), timeMs: 0 }, (signed) =>
      Proof.readRequest(Alea, "submit", signed)
    )
  }

  return Alea.protocol(
    {
      // A node that refused a correct proposer's batch over one request could block its queue.
      requires: { listedClients: true },
      subprotocols: { vcbc, aba },
      // The last decided round, and the first unexecuted batch of each queue after it, by rank.
      state: ({ system }) => ({ position: { round: 0, heads: system.members.map(() => 1) } }),
      // This node has proposed its share of the calls up to `proposed`, and must propose all of
      // those whose number is at most `overdue`.
      volatile: () => ({ proposed: 0 as Service.CallCursor, overdue: 0 }),
      lanes: {
        rounds: { window: 2 * checkpointInterval },
        queues: { window: 2 * checkpointInterval, manualWatermark: true, perMember: true }
      },
      stateMachine: stateMachine.spec,
      // After a membership change, every queue restarts.
      onCheckpoint: ({ index: round, position, state, system, persist, setLowWatermark }) => {
        const heads = position?.heads ?? system.members.map(() => 1)
        return [
          round > state.position.round ? persist.position({ round, heads }) : [],
          heads.map((head, rank) => setLowWatermark("queues", head, system.member(rank)))
        ]
      },
      onStart: ({ setTimer }) => setTimer("overdue", 0, 0),
      timers: {
        // The paper's client sends a slow request to more nodes. Ours has already sent it to all.
        overdue: ({ calls, update, setTimer }, before: number) => {
          const newest = [...calls.after(0)].reduce((max, it) => Math.max(max, it.number), before)
          return [update.overdue(before), setTimer("overdue", OVERDUE_MS, newest)]
        }
      },
      onTurnEnd: (context) => {
        const { state, self, system, calls, lanes, outputs, isConnected, start, update } = context
        const [round, heads] = [state.position.round + 1, state.position.heads]
        const steps = []
        // Algorithm 2, the broadcast component. A node has one batch at a time in its queue.
        const slot = lanes.queues.next
        if (slot === heads[system.rank(self)] && slot <= lanes.queues.last) {
          const peers = system.members.filter(isConnected)
          const overdue = [...calls.after(0)].filter(({ number }) => number <= state.overdue)
          const own = [...calls.after(state.proposed)].filter(
            ({ call }) => peers[call.session.at(-1)! % peers.length] === self
          )
          const room = { bytes: getBatchBytesMax(context), countMax: batchMax }
          const { requests, taken } = Batches.takeBatch(overdue.length > 0 ? overdue : own, room)
          const { bytes: data } = Batches.pack(BatchSchema, create(BatchSchema, { requests }))
          const last = taken.at(-1)
          if (last !== undefined) {
            const proposed = overdue.length > 0 ? update.overdue(0) : update.proposed(last.cursor)
            steps.push(start.vcbc({ proposer: self, slot }, { data }), proposed)
          }
        }
        // Algorithm 3, the agreement component. Rounds run only while some queue has a batch.
        const has = (at: number) => outputs.vcbc(getHead(at, heads, system)) !== undefined
        if (
          round >= lanes.rounds.lowWatermark &&
          round <= lanes.rounds.last &&
          heads.some((_, rank) => has(rank))
        )
          steps.push(start.aba({ round }, { yes: has(round) ? [self] : [] }))
        return steps
      }
    },
    {
      submit: (context) => {
        const error = Batches.validateRequest(stateMachine, context, getBatchBytesMax(context))
        return error === undefined ? context.wait : context.fail("invalid_argument", error)
      },
      aba: (context) => {
        const { key, output, state, system, outputs, seen, proofOf, forward, wait } = context
        const [index, { heads }] = [state.position.round + 1, state.position]
        if (key.round !== index) return key.round > index ? wait : []
        const decide = (heads: ReadonlyArray<number>, commands: ReturnType<typeof toCommands>) => {
          const position = { round: index, heads }
          const checkpoint = index % checkpointInterval === 0 && position
          return [
            context.persist.position(position),
            context.apply(commands, { index, checkpoint })
          ]
        }
        if (!output.yes) return decide(heads, [])
        const head = getHead(index, heads, system)
        const batch =
          outputs.vcbc(head) ??
          seen("filler")
            .all.map(({ message }) => message)
            .find((it) => isVcbcProof(it.data, proofOf(vcbc, head, it.certificate), system))
        // A correct node has voted yes, so it can supply the batch.
        if (batch === undefined) return [forward.fillGap({ round: index, slot: head.slot }), wait]
        const next = heads.with(index % system.size, head.slot + 1)
        return decide(next, toCommands(context, batch.data))
      },
      fillGap: {
        ...inRound,
        isValid: ({ message }) => message.slot >= 1,
        each: ({ message: { round, slot }, author, system, outputs, forward, wait }) => {
          const batch = outputs.vcbc({ proposer: getLeader(round, system), slot })
          if (batch === undefined) return wait
          const { data, certificate } = batch
          return forward.filler({ round, data, certificate }, { to: author })
        }
      },
      // A Byzantine node can ask for another slot, so the answers to one round can differ.
      filler: { ...inRound, perNode: true, each: () => [] }
    }
  )
}

import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"
import { jsonCodec, makeProtocol } from "../stepped/jsonProtocol.ts"

export interface Accepted {
  readonly ballot: number
  readonly value: string
}

/** Returns the accepted value with the highest ballot for each slot. */
const chosen = (promises: ReadonlyArray<any>): ReadonlyMap<number, Accepted> => {
  const best = new Map<number, Accepted>()
  for (const { message } of promises) {
    for (const [slot, accepted] of message.accepted) {
      if (!((best.get(slot)?.ballot ?? -1) >= accepted.ballot)) best.set(slot, accepted)
    }
  }
  return best
}

/**
 * Two-phase Paxos for scripted scenarios. `lead` makes a node start a ballot, and `put` makes it
 * propose a value. Installing a snapshot deletes the accepted values of the slots that it covers.
 * @source Lamport, Paxos made simple, 2001
 */
export const ballots: ProtocolSpec = makeProtocol(
  "bal",
  {
    lead: ["multiparty", ({ message, forward }) => forward.prepare(message)],
    put: ["multiparty", ({ message, forward }) => forward.accept(message)],
    prepare: [
      "phase",
      {
        lane: "views",
        index: () => 1,
        round: (m) => m.ballot,
        each: ({ message: { ballot }, author, state, persist, forward, ignore }) =>
          ballot < state.promised
            ? ignore("an old ballot")
            : [
                persist({ promised: ballot }),
                forward.promise({ ballot, accepted: [...state.accepted] }, { to: author })
              ]
      }
    ],
    promise: [
      "phase",
      {
        lane: "views",
        index: () => 1,
        round: (m) => m.ballot,
        agreeOn: (m) => m.ballot,
        agreed: ({ votes, round, forward }) =>
          [...chosen(votes.matching)].map(([slot, { value }]) =>
            forward.accept({ slot, ballot: round, value })
          )
      }
    ],
    accept: [
      "phase",
      {
        lane: "slots",
        index: (m) => m.slot,
        round: (m) => m.ballot,
        each: ({ message, state, persist, forward, ignore }) =>
          message.ballot < state.promised
            ? ignore("an old ballot")
            : [persist({ accepted: message }), forward.learn(message)]
      }
    ],
    learn: [
      "phase",
      {
        lane: "slots",
        index: (m) => m.slot,
        round: (m) => m.ballot,
        agreed: ({ votes, apply }) => apply({ value: votes.value.value })
      }
    ],
    fetch: [
      "phase",
      {
        lane: "states",
        index: () => 1,
        round: (m) => m.attempt,
        each: ({ author, lanes, recentSnapshot, offer, forward }) => {
          const snapshot = recentSnapshot(lanes.slots.applied)
          const { index, digest, length } = snapshot
          return [offer(snapshot), forward.state({ index, digest, length }, { to: author })]
        }
      }
    ],
    state: [
      "phase",
      {
        lane: "states",
        index: () => 1,
        round: (m) => m.index,
        each: ({ message, author, fetch }) => fetch({ ...message, from: author })
      }
    ]
  },
  {
    state: () => ({ promised: 0, accepted: new Map<number, Accepted>() }),
    record: jsonCodec,
    evolve: (state, { promised, accepted, below }) => {
      if (promised !== undefined) state.promised = promised
      if (accepted !== undefined) {
        const { slot, ballot, value } = accepted
        state.promised = ballot
        state.accepted.set(slot, { ballot, value })
      }
      for (const slot of [...state.accepted.keys()]) if (slot < below) state.accepted.delete(slot)
    },
    lanes: {
      views: { rounds: "latest" },
      slots: { window: 16, rounds: "latest", manualWatermark: true },
      states: { rounds: "latest" }
    },
    onLagging: ({ own, forward }) => forward.fetch({ attempt: own }, { to: "others" }),
    onSnapshotInstalled: ({ index, persist, setLowWatermark }) => [
      persist({ below: index + 1 }),
      setLowWatermark("slots", index + 1)
    ],
    stateMachine: {
      lane: "slots",
      command: jsonCodec,
      initial: (): Array<string> => [],
      apply: (log: Array<string>, { value }: { value: string }) => void log.push(value)
    }
  }
)

/**
 * The baselines. They order calls with a payload, and their states and replies are tiny, so that
 * neither execution nor the interval between checkpoints favors one of them.
 */
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { defineSystem } from "quorate/bench"
import { Batches } from "quorate/consensus"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { ATTACKS } from "../../apps/pbft/cli/attacks.ts"
import { store } from "../../apps/pbft/store.ts"
import { HoneyBadger } from "../../examples/honey-badger/gen/honeybadger/v1/honeybadger_quorate.ts"
import { honeyBadger } from "../../examples/honey-badger/honeyBadger.ts"
import { HotStuff } from "../../examples/hotstuff/gen/hotstuff/v1/hotstuff_quorate.ts"
import { hotStuff } from "../../examples/hotstuff/hotstuff.ts"
import { Mysticeti } from "../../examples/mysticeti/gen/mysticeti/v1/mysticeti_quorate.ts"
import { mysticeti } from "../../examples/mysticeti/mysticeti.ts"
import { Raft } from "../../examples/raft/gen/raft/v1/raft_quorate.ts"
import { raft } from "../../examples/raft/raft.ts"
import { Simplex } from "../../examples/simplex/gen/simplex/v1/simplex_quorate.ts"
import { simplex } from "../../examples/simplex/simplex.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { VOUCHED } from "../../src/protocol/stateMachine/client.ts"
import type { Point } from "../harness/experiment.ts"
import { makeValue } from "./makeValue.ts"

/** The room in a proposal, which is half a message. */
const BATCH_BYTES = 524_288
/** An upper bound on what the encoding of a call adds to its payload. */
const CALL_BYTES = Batches.REQUEST_OVERHEAD_BYTES + 32

/** @throws RangeError if some baselines would run out of room first, and so have smaller batches */
const getOptions = (
  { system, nodes, batchMax, timeoutMs, payloadBytes }: Point,
  bytes = BATCH_BYTES
) => {
  const fitting = Math.floor(bytes / (payloadBytes + CALL_BYTES))
  if (batchMax <= fitting) return { batchMax, timeoutMs }
  throw new RangeError(
    `invalid batchMax ${batchMax}: a proposal of ${system} on ${nodes} nodes holds at most ` +
      `${fitting} calls of ${payloadBytes} bytes; lower batchMax or payloadBytes`
  )
}

/** Sends each put as its own request, because HotStuff and Raft have no bundles. */
const makePut =
  <Self>(service: StateMachine.Consensus<Self>) =>
  ({ payloadBytes, deadlineMs: timeout }: Point) => {
    const put = StateMachine.encodeCall(Store.method.put, {
      key: "key-0",
      value: makeValue(payloadBytes)
    })
    return Effect.flatMap(service, ({ submit }) => submit(put, { timeout, policy: VOUCHED }))
  }

export const consensus = {
  pbft: defineSystem({
    service: Pbft,
    protocol: (point) => {
      const { batchMax, timeoutMs } = getOptions(point)
      // A replica suspects the primary after two ticks.
      return pbft(store, { batchMax, batchBytesMax: BATCH_BYTES, tickMs: timeoutMs / 2 })
    },
    attack: ATTACKS["equivocate"]!,
    call: makePut(Pbft)
  }),
  hotstuff: defineSystem({
    service: HotStuff,
    protocol: (point) => hotStuff(getOptions(point)),
    call: ({ payloadBytes, deadlineMs }) => {
      const command = { amount: 1, payload: new Uint8Array(payloadBytes) }
      return HotStuff.use((client) => client.submit(command, { timeout: deadlineMs }))
    }
  }),
  simplex: defineSystem({
    service: Simplex,
    protocol: (point) => simplex(store, getOptions(point)),
    call: makePut(Simplex)
  }),
  mysticeti: defineSystem({
    service: Mysticeti,
    protocol: (point) => mysticeti(store, getOptions(point)),
    proposers: "all",
    call: makePut(Mysticeti)
  }),
  honeyBadger: defineSystem({
    service: HoneyBadger,
    protocol: (point) => {
      // The proposals of all nodes share one message, and the paper's limit covers them all.
      const { batchMax } = getOptions(
        point,
        Math.min(BATCH_BYTES, LIMITS.bodyBytesMax / point.nodes - 64)
      )
      return honeyBadger(store, { batchMax: point.nodes * batchMax })
    },
    proposers: "all",
    call: makePut(HoneyBadger)
  }),
  paxos: defineSystem({
    service: Paxos,
    protocol: (point) => paxos(store, getOptions(point)),
    call: makePut(Paxos)
  }),
  raft: defineSystem({
    service: Raft,
    protocol: (point) => raft(getOptions(point)),
    call: ({ payloadBytes, deadlineMs }) => {
      const command = { amount: 1, payload: new Uint8Array(payloadBytes) }
      return Raft.use((client) => client.add(command, { timeout: deadlineMs }))
    }
  })
}

/** PBFT as an application uses it, with a thousand keys as in the systems it is compared with. */
export const pbftStore = {
  ...consensus.pbft,
  call: ({ payloadBytes, deadlineMs }: Point) => {
    const value = makeValue(payloadBytes)
    const { put } = StateMachine.client(Store, Pbft, { timeout: deadlineMs })
    let last = 0
    return Effect.suspend(() => put({ key: `key-${++last % 1_000}`, value }))
  }
}

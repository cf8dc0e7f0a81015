/** Runs unmodified protocols as children, under the simulator's adversary and the model checker. */
import { describe, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Proof, type Service, subprotocol } from "quorate"
import { CoinNode, CommonSubset, CommonSubsetNode } from "quorate/blocks"
import { ModelChecker, Simulation, type Verdict } from "quorate/testing"
import { SimpleCounter, SlotSchema } from "../../examples/counter/gen/counter/v1/simple_quorate.ts"
import { FastPaxosNode } from "../../examples/fast-paxos/fastPaxos.ts"
import { DecreeNode } from "../../examples/single-decree/decree.ts"
import { encodeAscii, toHex } from "../../src/base/bytes.ts"
import { CoinNode as AnnouncedCoinNode, Coin } from "../support/protocols/coinProtocol.ts"
import { Bracha } from "../support/protocols/services.ts"

type Run = Simulation.Run<Service.MethodsOf<CommonSubset>>

const calls = { propose: ["a", "b"].map((text) => ({ data: encodeAscii(text) })) }
const SLOTS = [0, 1]
const agreement = (run: Run) =>
  run.agreement("propose", ({ proposals }) => proposals.map(({ data }) => data))
const verify = (holds: boolean, reason: string): Verdict =>
  holds ? { holds } : { holds: false, reason }

/** Replies with the values of both slots, once they exist. */
const replyWith = (
  { reply }: Pick<Service.CallContext<Service.MethodsOf<CommonSubset>, "propose">, "reply">,
  values: ReadonlyArray<Uint8Array | undefined>
) => {
  const proposals = values.flatMap((data, proposer) => (data ? { proposer, data } : []))
  return proposals.length === SLOTS.length ? reply({ proposals }) : []
}

describe("a child with state, timers and a lane", () => {
  const decree = subprotocol(DecreeNode, { call: "propose", key: { slot: 2 } })
  // It has the types of `DecreeNode`, and also its own quorums.
  const fast = subprotocol(FastPaxosNode, { call: "propose", key: { slot: 2 } })

  it.effect.each([
    ["single-decree Paxos", decree],
    ["Fast Paxos", fast as never as typeof decree]
  ] as const)("%s chooses one value for each key of each call", ([, paxos]) => {
    const parent = CommonSubset.protocol(
      { subprotocols: { paxos } },
      {
        propose: ({ self, start }) =>
          SLOTS.map((slot) => start.paxos({ slot }, { text: `${slot} ${self}` })),
        paxos: ({ outputs, ...context }) => {
          const texts = SLOTS.map((slot) => outputs.paxos({ slot })?.text)
          return replyWith(
            context,
            texts.map((text) => (text === undefined ? undefined : encodeAscii(text)))
          )
        }
      }
    )
    // A node that has replied discards its acceptors, which the other nodes may still need.
    // A node that the request never reaches does not start its children.
    const options = { calls, runs: 20, allowBlocking: true, mayLag: true }
    return Simulation.check(parent, options, (run) => [
      agreement(run),
      ...run
        .replies("propose")
        .flatMap(({ message }) => message.proposals)
        .map(({ proposer, data }) => verify(data[0] === 48 + proposer, "the slots are mixed"))
    ])
  })

  it.effect("decides the slots of a parent's log, and is discarded with them", () => {
    const slot = subprotocol(DecreeNode, { call: "propose", key: { slot: { lane: "slots" } } })
    const slots = { lane: "slots", index: (m: { slot: number }) => m.slot } as const
    const parent = SimpleCounter.protocol(
      {
        subprotocols: { slot },
        lanes: { slots: { window: 8 } },
        stateMachine: {
          command: SlotSchema,
          initial: () => ({ sum: 0 }),
          apply: (state, { amount }) => ({ sum: (state.sum += amount) })
        },
        onTurnEnd: ({ calls: { oldest }, lanes, start }) => {
          if (oldest === undefined) return []
          const { call, message } = oldest
          const text = JSON.stringify([[...call.session], call.index, message.amount])
          return start.slot({ slot: lanes.slots.applied + 1 }, { text })
        }
      },
      {
        add: ({ wait }) => wait,
        slot: ({ key: { slot }, output, forward }) => {
          const [session, index, amount] = JSON.parse(output.text)
          const call = { session: Uint8Array.from(session), index, method: "add" }
          return forward.accepted({ slot, call, amount })
        },
        accept: { ...slots, each: () => [] },
        accepted: {
          ...slots,
          each: ({ message, forward, apply }) => [forward.accepted(message), apply(message)]
        }
      }
    )
    return Simulation.check(parent, { runs: 20, calls: { add: [{ amount: 1 }, { amount: 20 }] } })
  })
})

describe("a child with coins and certificates", () => {
  const byzantine = { calls, runs: 15, byzantine: 1 }
  const areDistinct = (run: Run) =>
    run.replies("propose").map(({ message: { proposals } }) => {
      const coins = new Set(proposals.map(({ data }) => toHex(data)))
      return verify(coins.size === SLOTS.length, "two instances have the same coin")
    })

  it.effect("has its own coin for each key", () => {
    const coin = subprotocol(CoinNode, { call: "toss", key: { slot: 2 } })
    const parent = CommonSubset.protocol(
      { subprotocols: { coin } },
      {
        propose: ({ start }) => SLOTS.map((slot) => start.coin({ slot }, {})),
        coin: ({ outputs, ...context }) =>
          replyWith(
            context,
            SLOTS.map((slot) => outputs.coin({ slot })?.value)
          )
      }
    )
    const options = { ...byzantine, allowBlocking: true }
    return Simulation.check(parent, { ...options, mayLag: true }, (run) => [
      agreement(run),
      ...areDistinct(run)
    ])
  })

  // This child accepts any valid certificate for its call, and the adversary replays certificates.
  const coin = subprotocol(AnnouncedCoinNode, { call: "flip", key: { slot: 2 } })

  it.effect("never accepts the certificate of another key or call", () => {
    const parent = CommonSubset.protocol(
      { subprotocols: { coin } },
      {
        propose: ({ start }) => SLOTS.map((slot) => start.coin({ slot }, { text: "same" })),
        coin: ({ outputs, ...context }) =>
          replyWith(
            context,
            SLOTS.map((slot) => outputs.coin({ slot })?.coin)
          )
      }
    )
    return Simulation.check(parent, byzantine, (run) => [agreement(run), ...areDistinct(run)])
  })

  it.effect("outputs a certificate that its parent can relay, and check with proofOf", () => {
    const parent = Coin.protocol(
      { subprotocols: { coin } },
      {
        flip: ({ start }) => SLOTS.map((slot) => start.coin({ slot }, { text: "same" })),
        coin: ({ key, output, forward }) => (key.slot === 1 ? forward.announce(output) : []),
        toss: { agreed: () => [] },
        announce: ({ message, system, proofOf, forward, reply, ignore }) => {
          const own = proofOf(coin, { slot: 1 }, message.certificate)
          if (!(own && Proof.agreed(Coin, "toss", own, system, system.quorum)))
            return ignore("invalid certificate")
          expect(proofOf(coin, { slot: 0 }, message.certificate)).toBeUndefined()
          return [forward.announce(message), reply({ coin: own.thresholdSignature! })]
        }
      }
    )
    const options = { ...byzantine, calls: { flip: [{}] }, byzantine: 0 }
    return Simulation.check(parent, options, (run) => run.agreement("flip", ({ coin }) => coin))
  })
})

it.effect("the common subset agrees on at least n - f proposals", () =>
  Simulation.check(CommonSubsetNode, { calls, runs: 6 }, (run) => [
    agreement(run),
    ...run
      .replies("propose")
      .map(({ message }) => verify(message.proposals.length >= 3, "too few proposals"))
  ])
)

describe("the model checker", () => {
  const rbc = subprotocol(Bracha, { call: "broadcast", key: { slot: 2 } })
  const parent = CommonSubset.protocol(
    { subprotocols: { rbc } },
    {
      propose: ({ start }) => start.rbc({ slot: 1 }, { text: "a" }),
      rbc: ({ key, reply }) => reply({ proposals: [{ proposer: key.slot }] })
    }
  )
  const options = { calls: { propose: [{}] }, cpuSecondsMax: 60 }

  it.effect("explores a child with restarts", () =>
    Effect.gen(function* () {
      const result = yield* ModelChecker.check(parent, { ...options, nodes: 2, crashes: 1 }, (it) =>
        it.agreement("propose", ({ proposals }) => proposals[0]!.proposer)
      )
      expect(result.isComplete).toBe(true)
    })
  )

  it.effect("lets Byzantine nodes use every key, and names the keys in a counterexample", () =>
    Effect.gen(function* () {
      const tooMany = { ...options, nodes: 4, byzantine: [3, 4] }
      const found = yield* Effect.flip(
        ModelChecker.check(parent, tooMany, (group) =>
          verify(
            group.replies("propose").every(({ message }) => message.proposals[0]!.proposer === 1),
            "an instance without input has an output"
          )
        )
      )
      expect(found.message).toContain("rbc.ready[slot=0]")
    })
  )
})

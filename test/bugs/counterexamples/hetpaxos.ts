/**
 * Scripted schedules for Heterogeneous Paxos. Node 2 leads the first ballot of slot 1, and the next
 * node leads the next ballot or slot. A ballot times out after 150 ms.
 */

import { create } from "@bufbuild/protobuf"
import { Effect } from "effect"
import { Proof, StateMachine } from "quorate"
import { Attack } from "quorate/testing"
import { log } from "../../../apps/hetpaxos/log.ts"
import { HetPaxos, hetpaxos } from "../../../apps/hetpaxos/protocol.ts"
import { type Context, fromHex } from "../../../apps/hetpaxos/state.ts"
import { BatchSchema } from "../../../gen/hetpaxos/v1/hetpaxos_pb.ts"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"
import { toPrograms } from "../../../src/testing/internal.ts"
import { getMethodId, type PhaseMessage } from "../../../src/wire/messages/message.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"
import type { Suite } from "../bug.ts"
import { afterStartup, runScenario } from "./heldMessages.ts"

const PROMISE_OR_VOTE = getMethodId("hetpaxos.v1.HetPaxos/PromiseOrVote")
/** A delay that outlasts the run, with which a Byzantine node withholds its messages. */
const FOREVER_MS = 1_000_000

const makeEmptyBatch = (timeMs = 0) =>
  ({ case: "batch", value: Proof.assumeVerified(create(BatchSchema, { timeMs })) }) as const

/** Returns a client that fills `slots` slots. */
const fillSlots = (slots: number) =>
  toPrograms(hetpaxos(log), [
    StateMachine.client(Log, HetPaxos, { timeout: 120_000 })
      .append({ text: "entry" })
      .pipe(Effect.repeat({ times: slots - 1 }), afterStartup)
  ])

/** Node 4 proposes two values in a late ballot of slot 1, which it leads, and does not vote. */
export const equivocateInLateBallot = (suite: Suite) =>
  runScenario(suite, {
    programs: fillSlots(1),
    byzantine: [4],
    byzantineSpec: mutateHandlers(
      suite.options.spec,
      ["onTurnEnd"],
      ({ calls, state, forward }: Context) =>
        calls.count === 0 || state.open.size > 0
          ? []
          : forward.propose({ slot: 1, ballot: 62, value: makeEmptyBatch() })
    ),
    attack: Attack.equivocate(HetPaxos, {
      propose: () => ({ value: makeEmptyBatch(1) })
    })
  })

/** The slot whose ballots are led by nodes 5, 6 and 1. A quorum needs neither 6 nor 1. */
const SLOT = 4

const isAfterFirstPromise = ({ method, round: position }: PhaseMessage): boolean =>
  method === PROMISE_OR_VOTE && position > 1

/**
 * Nodes 2 to 5 vote in ballot 0, but only node 5 receives all four votes and decides. Node 6 leads
 * ballot 1 without knowing of any vote, and the Byzantine node 1 proposes a new value in ballot 2.
 *
 * @param replaceVote returns what node 1 does instead of voting in ballot 0
 */
const decideUnnoticed = (suite: Suite, replaceVote: (context: Context) => unknown) =>
  runScenario(suite, {
    programs: fillSlots(SLOT),
    hold: (from, to, message) => {
      if (message.index !== SLOT) return 0
      if (from === 5 && (to === 6 || isAfterFirstPromise(message))) return 2_000
      return to === 6 ? 170 : 0
    },
    byzantine: [1],
    byzantineSpec: mutateHandlers(suite.options.spec, ["onTurnEnd"], (context: Context, run) => {
      const { forward } = context
      const propose: typeof forward.propose = (message) =>
        forward.propose(message.slot === SLOT ? { ...message, value: makeEmptyBatch() } : message)
      const promiseOrVote = (message: Parameters<typeof forward.promiseOrVote>[0]) =>
        message.slot === SLOT && message.position === 2 && message.proposal?.length === 0
          ? replaceVote(context)
          : forward.promiseOrVote(message)
      return run({ ...context, forward: { ...forward, propose, promiseOrVote } })
    })
  })

export const proposeAfterDecision = (suite: Suite) => decideUnnoticed(suite, () => [])

/** Node 1 gets caught on purpose, with a second promise that does not reference its first. */
export const getCaughtAfterDecision = (suite: Suite) =>
  decideUnnoticed(suite, ({ state, forward }) => {
    const [proposal] = state.open.get(SLOT)!.proposals.keys()
    return forward.promiseOrVote({ slot: SLOT, position: 2, proposal: fromHex(proposal!) })
  })

/**
 * Nodes 2 to 5 vote in ballot 0. The Byzantine node 5 shows its vote only to node 4, after the
 * others have moved on to ballot 1. Node 4 then decides, and the others have no quorum without it.
 */
export const showVoteToOneNode = (suite: Suite) =>
  runScenario(suite, {
    programs: fillSlots(SLOT),
    hold: (from, to, message) => {
      if (message.index !== SLOT) return 0
      if (to === 1 || to === 6) return from === 5 ? FOREVER_MS : 170
      if (from !== 5 || !isAfterFirstPromise(message)) return 0
      return to === 4 ? 250 : FOREVER_MS
    },
    byzantine: [5],
    byzantineSpec: suite.options.spec
  })

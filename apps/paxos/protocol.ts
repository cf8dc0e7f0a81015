/**
 * Multi-Paxos: elections, many operations in a slot, and several slots under way.
 * @source Lamport, Paxos made simple, 2001
 */
import type { DescMessage } from "@bufbuild/protobuf"
import { Application, VERSION } from "quorate"
import { Paxos, RecordSchema } from "../../gen/paxos/v1/paxos_quorate.ts"
import { checkpoint, digested, dispute } from "./divergence.ts"
import {
  ask,
  booted,
  chosen,
  isSilent,
  lagging,
  lead,
  look,
  order,
  preVote,
  raise
} from "./election.ts"
import { announce, announceFields } from "./knownFields.ts"
import { read } from "./lease.ts"
import { accept, learn, prepare, promise, report } from "./paxos.ts"
import { installed, submit, turnEnd } from "./proposing.ts"
import {
  acceptedTo,
  evolve,
  initial,
  initialVolatile,
  type Known,
  leaderOf,
  type On,
  type When,
  WINDOW
} from "./state.ts"

export { Paxos }

const status: On<"status"> = ({ state, self, system, lanes: { slots }, reply }) =>
  reply({
    leader: leaderOf({ state, self, system }),
    accepted: acceptedTo(state, slots),
    applied: slots.applied,
    version: VERSION
  })

/** The parts of the protocol, also for variants: see bench/workloads/variants.ts. */
export const partsOf = <State, Op extends DescMessage, Res extends DescMessage>(
  application: Application.Application<State, Op, Res>
) => ({
  declarations: {
    state: initial,
    volatile: initialVolatile,
    record: RecordSchema,
    evolve,
    lanes: {
      slots: { window: WINDOW, rounds: "latest", finishBelow: true },
      ballots: { rounds: "latest" },
      questions: { rounds: "latest" },
      // Each node that asks has an index of its own.
      answers: { rounds: "latest", window: 1_024 },
      replicas: { rounds: "latest" }
    },
    // A slot is chosen once a quorum has accepted it, durably.
    application: { ...Application.hosted(application), mayForget: true },
    timers: { look, order, raise, dispute },
    intersecting: [["elect", "accept"]],
    // A leader without a quorum goes on for a while, and gets nothing decided.
    leader: (node: Known) => (isSilent(node.state, node.system) ? 0 : leaderOf(node)),
    booted: (context: Parameters<When>[0]) =>
      [announceFields(context, Application.fieldsOf(application)), booted(context)].flat(),
    lagging,
    installed,
    digested,
    turnEnd: turnEnd(application)
  } as const,
  handlers: {
    submit: submit(application),
    read: read(application),
    status,
    lead,
    prepare,
    report,
    promise,
    accept,
    learn,
    ask,
    preVote,
    chosen,
    announce,
    checkpoint
  }
})

/** @param application what the group replicates */
export const paxos = <State, Op extends DescMessage, Res extends DescMessage>(
  application: Application.Application<State, Op, Res>
) => {
  const { declarations, handlers } = partsOf(application)
  return Paxos.protocol(declarations, handlers)
}

/** Translates simulated single-decree Paxos runs into traces for Lamport's TLA+ specification. */

import { DecreeNode } from "../../examples/single-decree/decree.ts"
import { wrapHandlers } from "../../src/server/engine/handlers/wrapHandlers.ts"
import { encodeCalls } from "../../src/testing/internal.ts"
import { type LoggedMessage, recordMessages } from "./loggedMessages.ts"
import type { TlaTarget } from "./target.ts"

const NODES = 3
const TEXTS = ["a", "b", "c"]

/** Formats a message as a TLA+ record. */
const formatEvent = ({ from, phase, message }: LoggedMessage): string => {
  const { ballot, accepted, text } = message
  switch (phase) {
    case "prepare":
      return `[type |-> "1a", bal |-> ${ballot}]`
    case "promise": {
      const { ballot: mbal, text: mval } = accepted ?? { ballot: -1, text: "" }
      const last = `mbal |-> ${mbal}, mval |-> "${mval}"`
      return `[type |-> "1b", acc |-> ${from}, bal |-> ${ballot}, ${last}]`
    }
    case "accept":
      return `[type |-> "2a", bal |-> ${ballot}, val |-> "${text}"]`
    case "accepted":
      return `[type |-> "2b", acc |-> ${from}, bal |-> ${ballot}, val |-> "${text}"]`
    default:
      return `[type |-> "answer", val |-> "${text}"]`
  }
}

/**
 * Shortens all timers by a factor of 20, so that proposers preempt each other.
 * @param hasBug makes acceptors accept ballots below their promise
 */
const withDuelingProposers = (hasBug: boolean): typeof DecreeNode.spec =>
  wrapHandlers(DecreeNode.spec, (run, of) => (context: any) => {
    const setTimer = (name: string, ms: number) => context.setTimer(name, Math.ceil(ms / 20))
    const forgets = hasBug && of.kind === "method" && of.method.name === "accept"
    const state = forgets ? { ...context.state, promised: 0 } : context.state
    return run({ ...context, setTimer, state })
  })

export const paxos: TlaTarget = {
  bug: "accepts a ballot below its promise",
  recorded: (seeds, hasBug) => {
    const spec = withDuelingProposers(hasBug)
    const group = {
      spec,
      nodes: NODES,
      model: "crash",
      byzantine: 0,
      faults: "all",
      crash: true,
      guarantees: { totality: false, quorums: false },
      choices: encodeCalls(spec, { propose: TEXTS.map((text) => ({ text })) })
    } as const
    const runs = seeds.map((seed) => recordMessages({ ...group, seed }).logged)
    const ballots = runs.flat().map(({ message }) => message.ballot ?? 0)
    // The specification's messages form a set, so duplicates can be dropped.
    const events = runs.map((run) => [...new Set(run.map(formatEvent))].join(",\n"))
    return [
      `Nodes == 1..${NODES}`,
      `RecordedValues == {${TEXTS.map((text) => `"${text}"`)}}`,
      `HighestBallot == ${Math.max(...ballots)}`,
      `Runs == <<${events.map((run) => `<<${run}>>`).join(",\n")}>>`
    ].join("\n")
  }
}

/** Acceptors in one slot, whose messages a test passes on as it likes. */
import type { Ballot, Message } from "../../../apps/hetpaxos/dag.ts"
import { containsSet, type LearnerGraph } from "../../../apps/hetpaxos/learnerGraph.ts"
import {
  addMessage,
  type Draft,
  draftPromise,
  draftVote,
  makeSlot
} from "../../../apps/hetpaxos/slot.ts"

export class Acceptor {
  readonly rank: number
  readonly slot
  /** In an order in which each comes after those that it names. */
  readonly messages: Array<Message> = []
  private readonly graph: LearnerGraph
  private readonly name: string

  /** A Byzantine acceptor is two with one rank, and different names. */
  constructor(graph: LearnerGraph, rank: number, name = `${rank}`) {
    this.graph = graph
    this.rank = rank
    this.name = name
    this.slot = makeSlot(graph, rank)
  }

  promise(ballot: Ballot): void {
    this.send(draftPromise(this.slot, ballot))
  }

  vote(): void {
    this.send(draftVote(this.graph, this.slot))
  }

  /** Receives the first messages that another acceptor has, by default all. */
  hear({ messages }: Acceptor, count = messages.length): void {
    for (const message of messages.slice(0, count)) {
      // A Byzantine acceptor does not admit what its twin has sent.
      if (message.author !== this.rank) this.add(message)
    }
  }

  private send(draft: Draft | undefined): void {
    if (draft === undefined) return
    this.add({ ...draft, name: `${this.name}/${this.messages.length}` })
  }

  private add(message: Message): void {
    if (this.slot.nodes.has(message.name)) return
    addMessage(this.graph, this.slot, message)
    if (this.slot.nodes.has(message.name)) this.messages.push(message)
  }
}

/** Returns by learner all values that the votes of these acceptors decide. */
export const collectDecisions = (graph: LearnerGraph, acceptors: ReadonlyArray<Acceptor>) => {
  const observer = new Acceptor(graph, -1)
  for (const one of acceptors) observer.hear(one)
  return graph.quorums.map(
    (sets, l) =>
      new Set(
        [...observer.slot.votes]
          .filter(([, voters]) => containsSet(sets, voters[l]!))
          .map(([ballot]) => ballot.split("/")[1]!)
      )
  )
}

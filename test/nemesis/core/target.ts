/** The group under test, and the scheduler that injects random faults into it. */
import { choice, integer, type ValuesOf } from "./options.ts"
import type { Process } from "./process.ts"
import type { FaultResult, Run } from "./run.ts"

export const HOLD_MS_MAX = 4_000
const GAP_MS_MAX = 2_000

/** Injects a fault. The fault has been removed again when the promise resolves. */
export type Fault<T> = (target: T) => FaultResult
export type Faults<T> = { readonly [name: string]: Fault<T> }

/** A scenario extends this class, and overrides the methods that differ for its protocol. */
export abstract class Target<Node extends Process = Process> {
  readonly run: Run
  /** The current members. */
  nodes: ReadonlyArray<Node> = []

  constructor(run: Run) {
    this.run = run
  }

  /** The nodes whose crash the group tolerates. */
  get mayCrash(): ReadonlyArray<Node> {
    return this.nodes
  }

  /** Returns the leader that most nodes follow, if there is one. */
  async leader(): Promise<Node | undefined> {
    const reports = Map.groupBy(await this.reportedLeaders(), (id) => id)
    const [mostReported] = [...reports.values()].sort((a, b) => b.length - a.length)
    return this.nodes.find(({ id }) => id === mostReported?.[0])
  }

  /** Picks a node. It prefers the leader, because a faulty follower rarely interrupts clients. */
  async pickLikelyLeader(candidates = this.mayCrash): Promise<Node> {
    const { random } = this.run
    return (random.chance(750) ? await this.leader() : undefined) ?? random.pick(candidates)
  }

  /** Waits while a fault is in effect. */
  hold(): Promise<void> {
    return this.run.sleep(this.run.random.below(HOLD_MS_MAX))
  }

  /** Waits after a fault, before the next fault begins. */
  settle(): Promise<void> {
    return this.run.sleep(this.run.random.below(GAP_MS_MAX))
  }

  canInject(_fault: string): boolean {
    return true
  }

  /** Asks the nodes for their leader's ID. A protocol without a stable leader reports none. */
  protected async reportedLeaders(): Promise<ReadonlyArray<number>> {
    return []
  }
}

/** Returns the options that all scenarios with random faults share. */
export const makeRandomFaultOptions = (faults: Faults<never>) => ({
  seconds: integer("Duration of the fault injection, in seconds", 120, [1, 86_400]),
  clients: integer("Number of clients", 10, [1, 100]),
  fault: choice("Inject only this fault", undefined, Object.keys(faults))
})

/** Injects one fault at a time, in shuffled rounds, so that every fault occurs equally often. */
export const injectRandomFaults = async <T extends Target>(
  target: T,
  faults: Faults<T>,
  { seconds, fault }: ValuesOf<ReturnType<typeof makeRandomFaultOptions>>
): Promise<void> => {
  const { run } = target
  if (fault !== undefined && !target.canInject(fault))
    throw new Error(`fault "${fault}" is not available for this group on this machine`)
  const deadlineMs = performance.now() + seconds * 1_000
  let round: Array<string> = []
  while (performance.now() < deadlineMs) {
    if (round.length === 0) round = run.random.shuffled(fault ? [fault] : Object.keys(faults))
    const name = round.pop()!
    const settle = () => target.settle()
    await (target.canInject(name)
      ? run.inject(name, () => faults[name]!(target), settle)
      : settle())
  }
}

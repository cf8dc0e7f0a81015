/**
 * A model of membership changes in a group without a state machine. Each step runs the real
 * src/server/membership/ballot.ts, on any of the endorsements that have ever been signed in a
 * round.
 *
 * Safety: at most one of two rival configurations ever obtains a certificate.
 */
import { NO_BYTES } from "../../src/base/bytes.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { advanceBallot, listVotes } from "../../src/server/membership/ballot.ts"
import type { EpochPlan } from "../../src/wire/messages/epochState.ts"
import {
  ENDORSEMENT,
  HANDOVER,
  makeStatement,
  mergeStatements,
  type Statement,
  signStatement
} from "../../src/wire/statement.ts"
import { listSubsets, type Model, type Step } from "./explore.ts"

/** Weakened rules, each of which must violate the property. */
export const MUTANTS = ["forget the lock", "certify with endorsements"] as const

const CONFIGS = [1, 2]
type Vote = readonly [round: number, config: number]
type Endorsement = readonly [node: number, ...Vote]

interface Member {
  readonly lock: Vote | undefined
  /** Everything that the member has ever signed, oldest first. */
  readonly endorsements: ReadonlyArray<Vote>
  readonly handovers: ReadonlyArray<Vote>
}

interface Input {
  readonly config: number
  readonly heard: ReadonlyArray<Endorsement>
  readonly hasTimedOut: boolean
}

const toKey = (member: Member): string => JSON.stringify(member)

export class BallotModel implements Model<ReadonlyArray<Member>> {
  readonly initial: ReadonlyArray<Member>
  private readonly plan: EpochPlan
  private readonly rounds: ReadonlyArray<number>
  /** In a Byzantine group, the last member signs everything. */
  private readonly liars: ReadonlyArray<number>
  private readonly mutant: (typeof MUTANTS)[number] | undefined
  private readonly successors = new Map<string, Array<Member>>()

  constructor(faults: "crash" | "byzantine", rounds: number, mutant?: (typeof MUTANTS)[number]) {
    this.liars = faults === "crash" ? [] : [4]
    const system = makeQuorumSystem([1, 2, 3, ...this.liars], faults)
    this.plan = { number: 1, digest: NO_BYTES, system } as EpochPlan
    this.initial = [1, 2, 3].map(() => ({ lock: undefined, endorsements: [], handovers: [] }))
    this.rounds = Array.from({ length: rounds }, (_, at) => at + 1)
    this.mutant = mutant
  }

  *steps(members: ReadonlyArray<Member>): Generator<Step<ReadonlyArray<Member>>> {
    if (CONFIGS.every((config) => this.isCertified(members, config)))
      yield { label: "both are certified", next: "an epoch has two configurations" }
    for (const round of this.rounds) {
      const signed = CONFIGS.flatMap((config) =>
        this.listSigners(members, "endorsements", [round, config]).map(
          (node): Endorsement => [node, round, config]
        )
      )
      for (const [at, member] of members.entries()) {
        for (const next of this.listSuccessors(member, signed)) {
          // The members are interchangeable, so sorting them merges equivalent states.
          const sorted = members.with(at, next).sort((a, b) => toKey(a).localeCompare(toKey(b)))
          yield { label: `${toKey(member)} becomes ${toKey(next)}`, next: sorted }
        }
      }
    }
  }

  /** What `member` can become, whichever of `signed` it hears and whichever change it wants. */
  private listSuccessors(member: Member, signed: ReadonlyArray<Endorsement>): Array<Member> {
    const key = `${toKey(member)} ${signed}`
    const known = this.successors.get(key)
    if (known !== undefined) return known
    const found = new Map<string, Member>()
    for (const heard of [0, 1, 2, 3].flatMap((size) => listSubsets(signed, size))) {
      for (const config of CONFIGS) {
        for (const hasTimedOut of [false, true]) {
          const next = this.advance(member, { config, heard, hasTimedOut })
          if (next !== member && this.rounds.includes(next.endorsements.at(-1)![0]))
            found.set(toKey(next), next)
        }
      }
    }
    this.successors.set(key, [...found.values()])
    return [...found.values()]
  }

  private advance(member: Member, { config, heard, hasTimedOut }: Input): Member {
    const { plan } = this
    const toStatement = ([round, next]: Vote) =>
      makeStatement(ENDORSEMENT, plan, { round, next: Uint8Array.of(next) })
    const endorsed = member.endorsements.at(-1)
    const kept = this.mutant === "forget the lock" ? undefined : member.lock
    const ballot = { endorsed: endorsed && toStatement(endorsed), lock: kept && toStatement(kept) }
    const input = {
      plan,
      ready: Uint8Array.of(config),
      heard: mergeStatements(heard.map(([node, ...it]) => signStatement(toStatement(it), node))),
      hasTimedOut
    }
    const next = advanceBallot(ballot, input)
    if (next === ballot) return member
    const toVote = ({ round, next }: Statement): Vote => [round, next[0]!]
    const add = (votes: ReadonlyArray<Vote>, kind: Statement["kind"]) => {
      const added = listVotes(next, input).filter((it) => it.kind === kind && it.next.length > 0)
      return [...new Map([...votes, ...added.map(toVote)].map((it) => [`${it}`, it])).values()]
    }
    return {
      lock: next.lock && toVote(next.lock),
      endorsements: add(member.endorsements, ENDORSEMENT),
      handovers: add(member.handovers, HANDOVER)
    }
  }

  private isCertified(members: ReadonlyArray<Member>, config: number): boolean {
    const kind = this.mutant === "certify with endorsements" ? "endorsements" : "handovers"
    return this.rounds.some((round) =>
      this.plan.system.isQuorum(this.listSigners(members, kind, [round, config]))
    )
  }

  private listSigners(
    members: ReadonlyArray<Member>,
    kind: "endorsements" | "handovers",
    vote: Vote
  ) {
    const hasSigned = (it: Member) =>
      it[kind].some(([round, config]) => round === vote[0] && config === vote[1])
    return [...members.flatMap((it, at) => (hasSigned(it) ? at + 1 : [])), ...this.liars]
  }
}

import { describe, expect, it } from "vitest"
import { makeMemberKeys } from "../../../../src/quorum/memberKeys.ts"
import { makeQuorumSystem } from "../../../../src/quorum/QuorumSystem.ts"
import { getState, type Machine, makeMachine } from "../stateMachine.ts"
import type { Program } from "../versions.ts"
import { applyVote, NO_VALUE, runMigration } from "./votes.ts"

const first: Program<object> = { version: 1, initial: () => ({ n: 1 }), commands: {} }
const second: Program<object> = {
  version: 2,
  previous: first,
  migrate: ({ n }) => ({ count: n }),
  initial: () => ({ count: 0 }),
  commands: {}
}

const makeMembers = (ids: ReadonlyArray<number>) =>
  makeMemberKeys(
    makeQuorumSystem(ids, "byzantine"),
    new Map(ids.map((id) => [id, Uint8Array.of(id)]))
  )

/** Applies one vote per voter to a replica that runs `program`. */
const makeVoting = (program: Program<object>, machine: Machine<unknown> = makeMachine()) => {
  const vote = (
    voters: ReadonlyArray<number>,
    value: number,
    { round = machine.voting.round, members = [1, 2, 3, 4] } = {}
  ): void => {
    for (const id of voters)
      applyVote(program, machine, { round, value, key: `0${id}` }, makeMembers(members))
  }
  return { machine, vote }
}

describe("applyVote", () => {
  it.each([first, second])("starts a group at the version $version that a quorum runs", (it) => {
    const { machine, vote } = makeVoting(second)
    vote([4], 99)
    vote([1, 2, 3], it.version)
    expect([machine.version, getState(machine)]).toEqual([it.version, it.initial()])
  })

  it("does not count clients, repeated votes, earlier rounds or removed members", () => {
    const { machine, vote } = makeVoting(second)
    vote([1, 2, 3], 1)
    vote([4, 4, 4, 7, 8, 9], 2)
    vote([1, 2, 3], 2, { round: 0 })
    const members = [1, 2, 3, 5]
    vote([1, 2], 2, { members })
    expect(machine.pause).toBeNull()
    vote([5], 2, { members })
    expect(machine.pause).toMatchObject({ version: 2 })
  })

  it.each([first, second])("lets version $version replay a failed migration", (program) => {
    const { machine, vote } = makeVoting(program)
    vote([1, 2, 3], 1)
    vote([1, 2, 3], 2)
    vote([1], NO_VALUE)
    expect(machine.pause).not.toBeNull()
    vote([2], NO_VALUE)
    expect([machine.pause, machine.version, getState(machine)]).toEqual([null, 1, { n: 1 }])
  })

  it("commits the state that a quorum computed, and halts a replica that cannot", () => {
    const different = { ...second, migrate: () => ({ count: 7 }) }
    const [correct, old, diverged] = [second, first, different].map((program) => {
      const voting = makeVoting(program)
      voting.vote([1, 2, 3], 1)
      voting.vote([1, 2, 3], 2)
      voting.vote([4], 1234)
      return voting
    })
    const { checksum } = runMigration(second, correct!.machine, 1_000)
    correct!.vote([1, 2, 3], checksum)
    expect([correct!.machine.version, getState(correct!.machine)]).toEqual([2, { count: 1 }])
    expect(() => old!.vote([1, 2, 3], checksum)).toThrow("upgrade this replica")
    expect(() => diverged!.vote([1, 2, 3], checksum)).toThrow("replica state diverged")
  })
})

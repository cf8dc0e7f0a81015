import fc from "fast-check"
import { Table } from "quorate"
import { describe, expect, it } from "vitest"
import { scaleSeeds } from "../../../test/support/seeds.ts"
import type { Entry } from "./entry.ts"
import { RejectedError } from "./errors.ts"
import { isInHistory } from "./history.ts"
import { applyEntry, findOutcome, getState, makeMachine, makePauseEntry } from "./stateMachine.ts"
import { makeTermStart, Term } from "./term.ts"
import { findProgram, migrateBox, type Program } from "./versions.ts"

interface Seats {
  readonly owners: Record<string, string>
  bookings: number
  /** Added in version 2. It is too large for one log entry, so the migration is split. */
  plan?: string
}
const PLAN = "x".repeat(100)
const FIRST: Program<Seats> = {
  version: 1,
  initial: () => ({ owners: {}, bookings: 0 }),
  commands: {}
}
const SECOND: Program<Seats> = {
  version: 2,
  previous: FIRST,
  initial: () => ({ owners: {}, bookings: 0, plan: PLAN }),
  migrate: (old: Seats) => ({ ...old, plan: PLAN }),
  commands: {}
}

interface Proposed {
  /** Returns the term that proposed the entry, unless the entry belongs to a migration. */
  readonly term: () => Term<Seats> | undefined
  readonly entry: Entry
}

/** Simulates nodes that may all act as leader at once, and a log that reorders their entries. */
class Group {
  readonly log: Array<Proposed> = []
  readonly proposed: Array<Proposed> = []
  /** The calls that have no term, and must be retried. */
  readonly homeless: Array<string> = []
  private readonly seats = new Map<string, string>()
  /** A state machine that has applied the whole log. */
  private readonly machine = makeMachine<Seats>()
  private names = 0
  private nowMs = 0
  readonly nodes = [FIRST, FIRST, SECOND].map((program) => ({
    program,
    machine: makeMachine<Seats>(),
    term: undefined as Term<Seats> | undefined,
    taken: 0
  }))

  lead(node: number): void {
    const { machine, program, term } = this.nodes[node]!
    if (term?.hasEnded === false) return
    const next: Term<Seats> = new Term({
      machine,
      program: findProgram(program, machine.version) ?? program,
      partBytes: 60,
      now: () => this.nowMs,
      stateBytesMax: 2 ** 20,
      makeId: () => `name ${++this.names}`,
      propose: (entry) => void this.proposed.push({ entry, term: () => next }),
      warn: (_, thrown) => expect.unreachable(String(thrown)),
      onDropped: (call) => void this.homeless.push(call)
    })
    this.nodes[node]!.term = next
  }
  /** Commits a pause at once, and proposes the migration that follows it. */
  finalize(): void {
    const { machine, nowMs: timeMs } = this
    if (machine.version !== 1) return
    const makeId = () => `name ${++this.names}`
    const pause = makePauseEntry(makeId(), timeMs, { version: 2, untilMs: timeMs + 1 })
    const propose = (entry: Entry) => this.proposed.push({ entry, term: () => undefined })
    this.decide(propose(pause) - 1)
    if (machine.lastId !== pause.id) return
    const options = { machine, partBytes: 60, stateBytesMax: 2 ** 20, makeId }
    const start = { call: makeId(), parent: pause.id, timeMs, program: SECOND }
    makeTermStart(options, { ...start, state: migrateBox(SECOND, machine) }).forEach(propose)
  }
  /** Lets any pause expire. */
  tick(): void {
    this.nowMs++
  }
  /** Runs a command that books a seat and returns the booking's number. */
  book(node: number, call: string, seat = this.seats.get(call)!): void {
    this.seats.set(call, seat)
    const run = (state: Seats): number => {
      if (state.owners[seat] !== undefined) throw new RejectedError(`${seat} is taken`)
      state.owners[seat] = call
      return ++state.bookings
    }
    const { term } = this.nodes[node]!
    if (term === undefined) this.homeless.push(call)
    else term.run({ call, name: "book", run })
  }
  decide(which: number): void {
    for (const one of this.proposed.splice(which % Math.max(1, this.proposed.length), 1)) {
      this.log.push(one)
      const { call, failure, id } = one.entry
      applyEntry(this.machine, one.entry)
      // The caller may act on a rejection, so it must hold in the committed state.
      if (failure !== undefined && this.machine.lastId === id && this.seats.has(call))
        expect(getState(this.machine).owners[this.seats.get(call)!]).toBeDefined()
    }
  }
  lose(which: number): void {
    for (const { term, entry } of this.proposed.splice(which, 1)) term()?.onLost(entry)
  }
  follow(node: number, count = 1): void {
    for (let i = 0; i < count; i++) this.followOne(node)
  }
  private followOne(node: number): void {
    const one = this.nodes[node]!
    const next = this.log[one.taken]
    if (next !== undefined) {
      one.taken++
      applyEntry(one.machine, next.entry)
      one.term?.onApplied()
      if (next.term() === one.term && !isInHistory(one.machine, next.entry.call))
        one.term?.onLost(next.entry)
    }
  }
  /** Makes the version 2 node the leader, and retries calls there until all have finished. */
  settle(): void {
    const isOpen = () => this.proposed.length > 0 || this.homeless.length > 0
    for (let turn = 0; turn === 0 || isOpen(); turn++) {
      expect(turn).toBeLessThan(20)
      this.tick()
      this.lead(2)
      for (const call of this.homeless.splice(0)) {
        if (!isInHistory(this.nodes[2]!.machine, call)) this.book(2, call)
      }
      while (this.proposed.length > 0) this.decide(0)
      for (const node of this.nodes.keys()) {
        while (this.nodes[node]!.taken < this.log.length) this.follow(node)
        this.follow(node)
      }
    }
  }
  get seatsOf(): ReadonlyMap<string, string> {
    return this.seats
  }
}

const node = fc.nat(2)
const seat = fc.constantFrom("1A", "1B", "constructor")
const step = fc.oneof(
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("book" as const), node, seat }) },
  {
    weight: 4,
    arbitrary: fc.record({
      kind: fc.constant("follow" as const),
      node,
      count: fc.integer({ min: 1, max: 4 })
    })
  },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("decide" as const), which: fc.nat(9) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("lose" as const), which: fc.nat(9) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("lead" as const), node }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("finalize" as const) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("tick" as const) }) }
)

describe("Term", () => {
  it("keeps the changes of a command that ran after a rejected command", () => {
    const group = new Group()
    group.lead(0)
    const decideAll = () => {
      while (group.proposed.length > 0) group.decide(0)
    }
    group.book(0, "ann", "1A")
    group.book(0, "bob", "1A")
    group.book(0, "eve", "1B")
    decideAll()
    const { machine } = group.nodes[0]!
    for (const { entry } of group.log) applyEntry(machine, entry)
    group.nodes[0]!.term!.onApplied()
    group.book(0, "dan", "1B")
    decideAll()
    for (const { entry } of group.log) applyEntry(machine, entry)
    expect(getState(machine)).toMatchObject({ owners: { "1A": "ann", "1B": "eve" }, bookings: 2 })
  })

  it("does not reject a command on a deposed leader's stale state", () => {
    const group = new Group()
    const decideAll = () => {
      while (group.proposed.length > 0) group.decide(0)
    }
    group.lead(0)
    decideAll()
    group.follow(0)
    group.book(0, "ann", "1A")
    decideAll()
    group.follow(1, 2)
    group.lead(1)
    group.book(1, "bob", "1B")
    decideAll()
    group.book(0, "eve", "1A")
    decideAll()
    group.follow(0, 9)
    expect(findOutcome(group.nodes[0]!.machine, "eve")).toBeUndefined()
    expect(group.homeless).toEqual(["eve"])
  })

  it("rejects a command only once no earlier attempt can take effect", () => {
    const group = new Group()
    group.lead(0)
    const { machine, term } = group.nodes[0]!
    group.decide(0)
    group.decide(0)
    const takeAll = () => {
      for (const { entry } of group.log) applyEntry(machine, entry)
      term!.onApplied()
    }
    while (group.proposed.length > 0) group.decide(0)
    takeAll()
    let isOpen = true
    const run = (state: Seats) => {
      if (!isOpen) throw new RejectedError("the sale is over")
      return ++state.bookings
    }
    term!.run({ call: "late", name: "buy", run })
    const [earlier] = group.proposed.splice(0)
    // The proposal timed out, but is still in flight.
    isOpen = false
    term!.onLost(earlier!.entry)
    term!.run({ call: "late", name: "buy", run })
    while (group.proposed.length > 0) group.decide(0)
    takeAll()
    expect(findOutcome(machine, "late")?.failure).toMatchObject({ message: "the sale is over" })
    applyEntry(machine, earlier!.entry)
    expect(getState(machine).bookings).toBe(0)
  })

  it("fails every read of the state after a patch that does not match it", () => {
    const machine = makeMachine()
    const changes = [{ set: ["state", "b", "c"], value: 1 }]
    applyEntry(machine, { id: "a", parent: "", timeMs: 0, call: "a", patches: changes, result: 0 })
    expect(() => getState(machine)).toThrow("replica state diverged")
    expect(() => getState(machine)).toThrow("replica state diverged")
  })

  it("executes commands serially and at most once across leader changes and a migration", () => {
    fc.assert(
      fc.property(fc.array(step, { maxLength: 80, size: "max" }), (steps) => {
        const group = new Group()
        for (const [i, one] of steps.entries()) {
          if (one.kind === "book") group.book(one.node, `call ${i}`, one.seat)
          else if (one.kind === "lead") group.lead(one.node)
          else if (one.kind === "decide") group.decide(one.which)
          else if (one.kind === "follow") group.follow(one.node, one.count)
          else if (one.kind === "lose") group.lose(one.which)
          else group[one.kind]()
        }
        group.settle()
        const [first, ...others] = group.nodes.map(({ machine }) => machine)
        for (const other of others) expect(getState(other)).toEqual(getState(first!))
        const { owners, bookings, plan } = getState(first!)
        expect(plan).toBe(first!.version === 2 ? PLAN : undefined)
        expect(bookings).toBe(Object.keys(owners).length)
        for (const [call, name] of group.seatsOf) {
          const isBooked = owners[name] === call
          // A rejected call must never take effect later.
          expect(findOutcome(first!, call)!.failure === undefined).toBe(isBooked)
        }
        const answers = [...group.seatsOf.keys()].flatMap(
          (one) => findOutcome(first!, one)!.result ?? []
        )
        expect(new Set(answers).size).toBe(answers.length)
      }),
      { numRuns: scaleSeeds(300) }
    )
  })
})

it("a leader packs the rows of an accepted command before it is committed", () => {
  const term = new Term<Table<number>>({
    machine: makeMachine(),
    program: { version: 1, initial: () => new Table(), commands: {} },
    partBytes: 1_000,
    now: () => 0,
    stateBytesMax: 2 ** 20,
    makeId: () => "id",
    propose: () => {},
    warn: (_, thrown) => expect.unreachable(String(thrown)),
    onDropped: () => {}
  })
  const fill = (rows: Table<number>): void => {
    for (let n = 10_000; n < 19_000; n++) rows.set(`${n}`, n)
  }
  let bytes: Uint8Array | undefined
  term.run({ call: "1", name: "fill", run: fill })
  term.run({ call: "2", name: "look", run: (rows) => void (bytes = rows.find("18999")!.bytes) })
  expect(bytes).toBeDefined()
})

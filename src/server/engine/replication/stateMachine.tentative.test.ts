/** Tests tentative execution, whose effects must never appear in the WAL, reads or snapshots. */
import { describe, expect, it } from "vitest"
import {
  ask,
  formatLedger,
  getDecisions,
  type Ledger,
  makeLedger,
  type Put,
  put,
  readable,
  write
} from "../../../../test/support/protocols/ledger.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { Table } from "../../../state/Table.ts"

const commands = ({ values, session, answers }: any) =>
  values.map((value: string) =>
    answers === undefined
      ? { command: { value } }
      : { command: { value }, call: { session, index: answers, method: "put" } }
  )
const script = ({ message, apply, read, wait }: any) => {
  if (message.prefix !== undefined) return read(message)
  if (message.values === undefined) return wait
  return apply(commands(message), { tentative: message.tentative })
}

class Host {
  states: Array<Ledger> = []
  ran: Array<string> = []
  nodes: SteppedGroup
  private calls = 0
  private readonly rounds = new Map<number, number>()

  constructor() {
    const application = {
      ...readable,
      initial: () => {
        this.states.push(new Table())
        return this.states.at(-1)
      },
      apply: (state: Ledger, { value }: Put) => {
        this.ran.push(value)
        return write(state, value)
      }
    }
    this.nodes = new SteppedGroup(makeLedger(script, application), 1, "crash")
  }
  get all(): string {
    return formatLedger(this.states.at(-1)!)
  }
  tentative(slot: number, ...values: Array<string>): void {
    this.send(slot, { values, tentative: true })
  }
  final(slot: number, ...values: Array<string>): void {
    this.send(slot, { values })
  }
  private send(slot: number, message: object): void {
    const round = this.rounds.get(slot) ?? 0
    this.rounds.set(slot, round + 1)
    this.nodes.call(1, put(++this.calls, { slot, round, ...message }))
  }
}

describe("a tentative apply", () => {
  it("executes in order and is confirmed by a decision for the same commands", () => {
    const host = new Host()
    host.tentative(2, "c")
    expect(host.all).toBe("")
    host.tentative(1, "a", "b")
    expect(host.all).toBe("abc")
    host.final(1, "a", "b")
    host.final(2, "c")
    expect(host.ran).toEqual(["a", "b", "c"])
    host.final(3, "d")
    expect(host.all).toBe("abcd")
  })

  it("sends a tentative reply, then a final reply once the slot is decided", () => {
    const nodes = new SteppedGroup(makeLedger(script, readable), 1, "crash")
    nodes.call(1, put(1, { slot: 1, values: ["a"], tentative: true, answers: 1 }))
    nodes.call(1, put(2, { slot: 1, values: ["a"], round: 1, answers: 1 }))
    const replies = nodes.replies.map(({ reply }) => [reply.index, reply.tentative])
    expect(replies).toEqual([
      [1, { index: 1, round: 0 }],
      [1, undefined]
    ])
  })

  it("never builds on a batch from another round", () => {
    const nodes = new SteppedGroup(makeLedger(script, readable), 1, "crash")
    const propose = (call: number, slot: number, round: number, value: string) =>
      nodes.call(1, put(call, { slot, round, values: [value], tentative: true, answers: call }))
    propose(1, 1, 0, "a")
    propose(2, 2, 1, "b")
    expect(nodes.answers()).toEqual(['1: {"before":""}'])
    propose(3, 1, 1, "x")
    expect(nodes.answers().at(-1)).toBe('1: {"before":"x"}')
  })

  it("is rolled back, newest first, if different commands are decided", () => {
    const host = new Host()
    host.tentative(1, "a", "b")
    host.tentative(2, "c")
    host.final(1, "x")
    expect(host.all).toBe("x")
    host.tentative(2, "c")
    expect(host.all).toBe("xc")
    host.final(2, "c")
    expect(host.ran).toEqual(["a", "b", "c", "x", "c"])
  })

  it("is not logged and does not survive a restart", () => {
    const host = new Host()
    host.final(1, "a")
    host.tentative(2, "b")
    expect(getDecisions(host.nodes, 1)).toHaveLength(1)
    host.nodes.replay(1)
    expect(host.all).toBe("a")
  })

  it("is invisible to reads", () => {
    const host = new Host()
    host.final(1, "a")
    host.tentative(2, "b")
    host.nodes.call(1, ask(1, { prefix: ">" }))
    expect(host.nodes.answers()).toEqual(['1: {"all":">a"}'])
    host.final(2, "b")
    expect(host.all).toBe("ab")
  })

  it("waits for the decision if the command returns an Effect", () => {
    const apply = () => ({ effect: () => (state: Ledger) => void write(state, "a") })
    const nodes = new SteppedGroup(makeLedger(script, { ...readable, apply }), 1, "crash")
    nodes.call(1, put(1, { slot: 1, values: ["a"], tentative: true }))
    expect(nodes.endEffect(1)).toBe(false)
    nodes.call(1, put(2, { slot: 1, values: ["a"], round: 1 }))
    expect(nodes.endEffect(1)).toBe(true)
  })

  it.each([
    ["the application has not opted in", { tentative: false }],
    ["the state is not made of tables", { initial: () => ({ texts: [] }) }]
  ])("is rejected if %s", (_, application) => {
    const nodes = new SteppedGroup(makeLedger(script, application), 1, "crash")
    nodes.call(1, put(1, { slot: 1, values: ["a"], tentative: true }))
    expect(nodes.outputs.at(-1)).toMatchObject({
      output: {
        detail: expect.stringContaining(
          'ledger/slot applied tentatively, which requires "tentative'
        )
      }
    })
  })
})

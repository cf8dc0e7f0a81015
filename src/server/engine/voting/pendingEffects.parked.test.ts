import { describe, expect, it } from "vitest"
import { makeProtocol, makeSession } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

/** An Effect that lasts `ms`, and then returns or crashes the process. */
interface Work {
  readonly ms: number
  readonly crashes?: true
}

const protocol = makeProtocol("pay", {
  submit: ["multiparty", ({ message, forward }) => forward.vote(message)],
  vote: ["phase", { agreed: ({ votes, reply }) => ({ effect: reply({}), ...votes.value }) }]
})

/** One node, which every other crash restarts from a checkpoint. */
class Node {
  readonly group = new SteppedGroup(protocol, 1, "crash")
  crashes = 0
  private running: Array<Work & { token: number; effect: never; endMs: number }> = []

  constructor(calls: ReadonlyArray<Work>) {
    for (const [i, call] of calls.entries()) this.group.call(1, "submit", call, { index: i + 1 })
  }

  get status() {
    return this.group.engines.get(1)!.status
  }

  restart(): void {
    this.running = []
    this.group.outputs.length = 0
    if (this.crashes++ % 2 === 1) this.group.compact(1)
    this.group.restart(1)
  }

  run(ms: number): void {
    const { group } = this
    for (const endMs = group.atMs + ms; group.atMs < endMs;) {
      for (const { output } of group.outputs.splice(0)) {
        if (output.kind !== "run") continue
        const work = output.effect as Work & { effect: never }
        this.running.push({ ...work, token: output.token, endMs: group.atMs + work.ms })
      }
      const due = this.running.filter((it) => it.endMs <= group.atMs)
      this.running = this.running.filter((it) => it.endMs > group.atMs)
      if (due.some((it) => it.crashes)) this.restart()
      else
        for (const { token, effect: result } of due)
          group.input(1, { kind: "effectResult", token, result })
      if (due.length > 0) continue
      group.atMs += 250
      group.input(1, { kind: "tick" })
    }
  }
}

const times = (count: number, ms: number) => new Array<Work>(count).fill({ ms })

describe("a pending Effect", () => {
  it("logs no count in the process that created it", () => {
    const node = new Node([{ ms: 0 }])
    node.run(250)
    expect(node.group.logged(1)).toEqual(["phase", "voted", "effectStarted", "stepEnded", "final"])
  })

  it.each([
    [0, 0],
    [0, 5_000],
    [3_000, 5_000],
    [3_000, 250]
  ])("that crashes after %i ms ends up alone, although others take %i ms", (ms, otherMs) => {
    const node = new Node([...times(20, otherMs), { ms, crashes: true }, ...times(20, otherMs)])
    node.run(1_800_000)
    expect(node.status.listOpenCalls()).toMatchObject([{ index: 21 }])
    expect(node.status.listEffects()).toMatchObject([{ state: "parked", starts: 6 }])
    expect([node.crashes, node.status.gaps]).toEqual([6, 0])
  })

  it("does not delay new calls while it is parked", () => {
    const node = new Node([{ ms: 0, crashes: true }])
    node.run(5_000)
    node.group.call(1, "submit", { ms: 0 }, { index: 2 })
    node.run(250)
    expect([node.crashes, node.group.ended(1)]).toEqual([3, [2]])
  })

  it.each([250, 2_000, 30_000])("finishes after 50 kills that are %i ms apart", (upMs) => {
    const node = new Node(times(10, upMs + 1_000))
    for (let i = 0; i < 50; i++) {
      node.run(upMs)
      node.restart()
    }
    node.run(10 * Math.max(upMs, 1_000) + 10 * (upMs + 1_250))
    expect([node.status.listEffects(), node.status.gaps]).toEqual([[], 0])
  })

  it("is not held up for long by parked Effects that hang", () => {
    const node = new Node([...times(5, 1e9), { ms: 500 }])
    node.restart()
    node.restart()
    node.run(7_000)
    expect(node.group.ended(1)).toEqual([6])
  })

  it.each([
    ["returns its directives directly", ({ reply }: any) => reply({}), 5],
    ["throws for one call", (it: any) => (it.votes.value.ms === 1 ? it.lost() : it.reply({})), 4]
  ])("does not wait for another whose upgraded handler %s", (_, agreed, ended) => {
    const node = new Node([{ ms: 1 }, ...times(4, 0)])
    node.restart()
    node.group.protocol = makeProtocol("pay", {
      submit: ["multiparty", ({ wait }) => wait],
      vote: ["phase", { agreed }]
    })
    node.restart()
    node.run(1_250)
    expect(node.group.ended(1)).toHaveLength(ended)
  })

  it("starts at once after an operator's retry, and is parked for longer if it crashes", () => {
    const node = new Node([{ ms: 0, crashes: true }])
    node.run(100_000)
    expect(node.crashes).toBe(5)
    const calls = [{ session: makeSession(1), index: 1 }]
    node.group.input(1, { kind: "operator", action: "retry", calls })
    node.run(250)
    expect(node.status.listEffects()).toMatchObject([{ starts: 6, dueInMs: 3_599_750 }])
  })
})

/** A failure report shows when each vote was sent, and what a stall waits for. */
import { describe, expect, it } from "@effect/vitest"
import { Context, Effect } from "effect"
import type { Protocol, Service } from "quorate"
import { Simulation } from "quorate/testing"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { runToEnd } from "../../src/base/runToEnd.ts"
import { checkRun, recordFailure, toSimulateOptions } from "../../src/testing/internal.ts"
import { GROUP } from "../bugs/counterexamples/raft.ts"
import {
  CONNECTED_MS,
  type Controls,
  callOnceConnected,
  toScriptedRun
} from "../bugs/counterexamples/runScript.ts"
import { loadSuite } from "../bugs/suites.ts"
import { findSeed } from "../support/seeds.ts"

const calls = { broadcast: [{ text: "a" }] }

const Disagreeing = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: { heard: ({ self, reply }) => reply({ text: `${self}` }) },
  ready: () => []
})

/** Returns the report of a run without faults. */
const report = async (protocol: Protocol<ReliableBroadcast, never>, nodes = 2, more = {}) => {
  const check = Simulation.check(protocol, { nodes, runs: 1, faults: "none", calls, ...more })
  return (await Effect.runPromise(Effect.flip(check))).message
}

describe("a chain of votes", () => {
  it("gives each of several equal votes its own time", async () => {
    const LATE_MS = 500
    const message = await report(
      ReliableBroadcast.protocol({
        broadcast: ({ message, forward }) => forward.echo(message),
        echo: {
          heard: ({ votes, self, forward, wait }) =>
            self === 2 && !votes.waited(LATE_MS) ? wait : forward.ready({ text: "vote" })
        },
        ready: { heard: ({ self, reply }) => reply({ text: `from ${self}` }) }
      })
    )
    const ready = /at (\d+), (\d+) ms: nodes 1, 2 \(echo.heard\) sent ready/
    expect(message).toMatch(ready)
    const [, early, late] = ready.exec(message)!
    expect(Number(late) - Number(early)).toBeGreaterThan(LATE_MS / 2)
  })

  it("dates a vote that a crash lost to the time at which it was cast again", () => {
    const RESTART_MS = 1000
    const call = ReliableBroadcast.use((group) => group.broadcast({ text: "a" }))
    const group = {
      ...GROUP,
      spec: Disagreeing.spec,
      nodes: 2,
      ...callOnceConnected(Disagreeing, [call])
    }
    const script = ({ world: { time }, nodes, restart }: Controls) => {
      time.after(CONNECTED_MS, () => nodes[1]!.stallDisk(RESTART_MS))
      time.after(RESTART_MS, () => restart(2))
    }
    findSeed("a lost vote", 20, (seed) => {
      const { failure, events } = runToEnd(
        recordFailure(toScriptedRun(group, script, seed), "", undefined)
      )
      const writes = events.filter(({ at, kind }) => at === 2 && kind === "logged")
      if (writes.length < 2) return false
      expect(failure).toContain(`${writes[1]!.atMs} ms: nodes 1, 2 (broadcast) sent echo`)
      expect(failure).not.toContain(`${writes[0]!.atMs} ms: node`)
      return true
    })
  })

  it("ends with the part of a long value that differs from the other chain", async () => {
    const message = await report(
      ReliableBroadcast.protocol({
        broadcast: ({ message, forward }) => forward.echo(message),
        echo: { heard: ({ self, reply }) => reply({ text: `${"x".repeat(500)}${self}` }) },
        ready: () => []
      })
    )
    for (const node of [1, 2])
      expect(message).toMatch(new RegExp(`node ${node} \\(echo.heard\\) replied .*x${node}"`))
  })
})

describe("the report of a Raft node that forgets its vote", async () => {
  const SET_TIMER = 'setTimer("election", electionTimeoutMs(self, system))'
  const { options } = await loadSuite("raft", {
    "examples/raft/raft.ts": [
      [
        "onStart: ({ self, system, setTimer }) =>",
        "onStart: ({ self, system, persist, setTimer }) =>"
      ],
      [`${SET_TIMER},\n      timers`, `[persist.votedFor(0), ${SET_TIMER}],\n      timers`]
    ]
  })
  /** Node 3 elects node 1, restarts, and elects node 2. Only node 1 receives the call. */
  const script = ({ world: { time }, clients, hold, restart, beforeSend }: Controls) => {
    time.after(CONNECTED_MS, () => [hold(1, 2), hold(2, 1), hold(clients[0]!.endpoint, 2)])
    beforeSend({ node: 3, phase: "vote" }, () => {
      hold(1, 3, 1500)
      time.after(50, () => restart(3))
    })
    beforeSend({ node: 2, phase: "committed", index: 2 }, () => hold(2, 3))
  }
  const toRun = (seed: number) => toScriptedRun({ ...GROUP, spec: options.spec }, script, seed)
  const seed = findSeed(
    "two leaders in one term",
    20,
    (seed) => checkRun(toRun(seed), undefined).violation?.property === "agreement"
  )
  const { failure } = runToEnd(recordFailure(toRun(seed), "", undefined))
  const chains = failure.match(/^What led to .*\n( {2}at .*\n)+/gm)!
  it("shows the restart between the two votes, in both chains", () => {
    const vote = "sent vote of round 1 in terms/1 to node"
    expect(chains).toHaveLength(2)
    for (const chain of chains)
      expect(chain).toMatch(new RegExp(`3 \\S+ ${vote} 1.*node 3 restarted.*3 \\S+ ${vote} 2`, "s"))
  })

  it("ends the chains with the two different decisions", () => {
    const ends = chains.map((chain) => / decided log\/2 as (.*)\n$/.exec(chain)![1])
    expect(ends.toSorted()).toEqual(["[]", expect.stringContaining('from: "call 1"')])
  })

  it("shows the inputs that preceded a hook and a timer", () => {
    expect(failure).toMatch(/node 1 \(add\) handled call 1: .*\n(.*\n)*.*node 1 \(onTurnEnd\) sent/)
    expect(failure).toMatch(
      /node 2 \(vote.agreed\) handled .* from nodes 2, 3: .*node 2 \(timers.heartbeat\) sent/s
    )
  })
})

describe("the report of a stall", () => {
  type Methods = Service.MethodsOf<ReliableBroadcast>
  const broadcast = ({ message, forward }: Service.CallContext<Methods, "broadcast">) =>
    forward.echo(message)

  it("lists a quorum function with the votes that it has", async () => {
    const message = await report(
      ReliableBroadcast.protocol({
        broadcast,
        echo: {
          agreed: ({ self, votes, forward }) => (self === 1 ? forward.ready(votes.value) : [])
        },
        ready: { agreed: ({ reply }) => reply({}) }
      }),
      3
    )
    expect(message).toContain(
      "\n  ready.agreed on nodes 1, 2, 3 waits for a quorum of 2 equal votes; " +
        "has votes from node 1 (ready in call "
    )
    expect(message).toContain(
      "\n  broadcast on nodes 1, 2, 3 waits for another handler to reply (call "
    )
  })

  it("names the quorum instead of a number of votes if members have weights", async () => {
    const protocol = ReliableBroadcast.protocol({
      broadcast,
      echo: { each: ({ self, forward }) => (self > 1 ? forward.ready({}) : []) },
      ready: { agreed: ({ reply }) => reply({}) }
    })
    expect(await report(protocol, 3, { weights: [3, 1, 1] })).toContain(
      'waits for equal votes that satisfy "quorum"; has votes from nodes 2, 3'
    )
  })

  it("separates votes that differ", async () => {
    const message = await report(
      ReliableBroadcast.protocol({
        broadcast,
        echo: {
          agreed: ({ self, forward }) => (self < 3 ? forward.ready({ text: `${self}` }) : [])
        },
        ready: { agreed: ({ reply }) => reply({}) }
      }),
      3
    )
    expect(message).toContain("has votes from node 1, and different votes from node 2 (ready in")
  })

  it("lists the handlers that returned wait, with what they read", async () => {
    const message = await report(
      ReliableBroadcast.protocol({
        broadcast,
        echo: {
          agreed: ({ self, votes, wait }) => (self === 3 || votes.count < 4 ? wait : [])
        },
        ready: { agreed: ({ reply }) => reply({}) }
      }),
      3
    )
    expect(message).toContain(
      "echo.agreed on nodes 1, 2 returned wait, and waits for a change of votes (echo in call "
    )
    expect(message).toContain("echo.agreed on node 3 returned wait, but read nothing that can")
  })

  it("lists a handler's time limit", async () => {
    const protocol = ReliableBroadcast.protocol({
      broadcast,
      echo: { agreed: ({ votes, wait }) => (votes.waited(3_600_000) ? [] : wait) },
      ready: () => []
    })
    expect(await report(protocol)).toContain("waits for a change of votes, votes.waited(3600000)")
  })

  it("lists a pending Effect", async () => {
    const message = await report(
      ReliableBroadcast.protocol({
        broadcast,
        echo: { agreed: () => Effect.never },
        ready: { agreed: ({ reply }) => reply({}) }
      }),
      3
    )
    expect(message).toContain("echo on nodes 1, 2, 3 waits for its Effect: running (call ")
  })
})

it("returns the violation as data, from which the failure is formatted", () => {
  const options = { nodes: 2, faults: "none", calls } as const
  const { run } = checkRun(
    { ...toSimulateOptions(Disagreeing, options, Context.empty()), seed: 1 },
    undefined
  )
  const { atMs, nodes: [node, other] = [] } = run.violation!
  const call = run.checkers.calls.find(({ key }) => key === run.violation!.instance)!
  expect(run.violation).toMatchObject({
    property: "agreement",

    values: [{ text: `${node}` }, { text: `${other}` }]
  })
  expect(run.failure).toBe(
    `at ${atMs} ms: agreement: node ${node} replied to call ${call.number} ` +
      `with {text: "${node}"}, but node ${other} replied with {text: "${other}"}`
  )
})

describe("the end of a chain", () => {
  const getReport = async (ready: (reply: object) => unknown) => {
    const protocol = ReliableBroadcast.protocol({
      broadcast: ({ message, forward }) => forward.echo(message),
      echo: { agreed: ({ votes, forward }) => Effect.succeed(forward.ready(votes.value)) },
      ready: { agreed: ({ self, reply }) => ready(reply({ text: `from ${self}` })) as never }
    })
    const options = { nodes: 3, runs: 1, faults: "none", calls: { broadcast: [{}] } } as const
    return (await Effect.runPromise(Effect.flip(Simulation.check(protocol, options)))).message
  }

  it("is the Effect that replied, and not an earlier Effect of the call", async () => {
    const report = await getReport(Effect.succeed)
    expect(report.match(/\(ready\.agreed\) returned an Effect/g)).toHaveLength(2)
  })

  it("shows the quorum behind the state from which a call's handler replied", async () => {
    const protocol = ReliableBroadcast.protocol(
      { state: () => ({ text: "" }) },
      {
        broadcast: ({ message, state: { text }, forward, reply }) =>
          text === "" ? forward.echo(message) : reply({ text }),
        echo: { agreed: ({ self, persist, reply }) => [persist.text(`${self}`), reply({})] },
        ready: () => []
      }
    )
    expect(await report(protocol, 3)).toMatch(
      /\(echo\.agreed\) changed its state on 2 votes\n.*\(broadcast\) replied/
    )
  })

  it("is the step whose result was invalid", async () => {
    expect(await getReport((reply) => ({ ...reply, message: { text: Symbol() } }))).toMatch(
      /\(ready\.agreed\) threw/
    )
  })
})

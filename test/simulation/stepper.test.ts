/** Tests the stepper, the page on which a user chooses an interleaving, without a browser. */
import { expect, it } from "@effect/vitest"
import { Cause, Effect, Exit } from "effect"
import { ModelChecker, operation, Simulation } from "quorate/testing"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { write } from "../../examples/register/register.ts"

const textAt = (url: string) => Effect.promise(async () => (await fetch(url)).text())
/** Returns the number of steps that a stepper URL replays. */
const countSteps = (url: string): number => Number(/~(\d+)$/.exec(url)![1])

const explore = (port = 0) =>
  ModelChecker.explore(
    Bracha,
    {
      nodes: 4,
      byzantine: [4],
      calls: { broadcast: [{ text: "a" }, { text: "b" }] },
      byzantineClient: true,
      cpuSecondsMax: 60,
      port
    },
    (group) =>
      group.replies("broadcast").length === 0
        ? { holds: true }
        : { holds: false, reason: "somebody has answered" }
  )

it.live("a stepper URL shows the same steps on a server that has not run the search", () =>
  Effect.gen(function* () {
    const [searched, fresh] = [yield* explore(), yield* explore()]
    const get = (url: string) => Effect.promise(() => fetch(url))
    const found = yield* get(`${searched}find`)
    const page = yield* Effect.promise(() => found.text())
    expect(page).toContain("somebody has answered")
    const same = yield* get(found.url.replace(searched, fresh))
    expect(yield* Effect.promise(() => same.text())).toBe(page)
  })
)

it.live("the stepper shows the operations of a client program", () =>
  Effect.gen(function* () {
    const clients = [operation("write", 1, write("a"))]
    const url = yield* ModelChecker.explore(
      RegisterNode,
      { nodes: 3, clients },
      ({ operations }) =>
        operations.some(({ outcome }) => outcome.kind === "ok")
          ? { holds: false, reason: "it is written" }
          : { holds: true }
    )
    const found = yield* Effect.promise(() => fetch(`${url}find`))
    const page = yield* Effect.promise(() => found.text())
    for (const text of ["it is written", "<b>client 1</b>", "invoked write 1", "completed write 1"])
      expect(page).toContain(text)
  })
)

/** Buggy: replies after only f + 1 echoes. */
const Hasty = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: ({ text }) => text,
    agreed: { oneCorrect: ({ votes, reply }) => reply({ text: votes.value }) }
  },
  ready: { agreeOn: ({ text }) => text, agreed: ({ wait }) => wait }
})

it.live("ModelChecker.replay opens a failing seed at the violation, with a shrunk trace", () =>
  Effect.gen(function* () {
    const options = { nodes: 4, byzantine: 1, calls: { broadcast: [{ text: "a" }, { text: "b" }] } }
    const agreed = (group: Pick<ModelChecker.GroupState<any>, "agreement">) =>
      group.agreement("broadcast", ({ text }: any) => text)
    const { seed, message } = yield* Effect.flip(Simulation.check(Hasty, options, agreed))
    const url = yield* ModelChecker.replay(Hasty, { ...options, seed }, agreed)
    expect(message).toContain(`seed: ${seed}, runs: 1 }`)
    expect(countSteps(url)).toBeLessThan(10)
    expect(yield* textAt(url)).toContain("agreement: node")
  })
)

it.live("ModelChecker.replay shrinks a Multi-Paxos run to fewer than 20 steps", () =>
  Effect.gen(function* () {
    const options = { nodes: 3, seed: 1, calls: { submit: [encodeCommand(put("a", "1"))] } }
    const url = yield* ModelChecker.replay(ReplicatedStore, options, (group) =>
      new Set(group.replies("submit").map(({ from }) => from)).size < 2
        ? { holds: true }
        : { holds: false, reason: "two have answered" }
    )
    expect(countSteps(url)).toBeLessThan(20)
    expect(yield* textAt(url)).toContain("two have answered")
  })
)

it.live("the stepper reports a property that throws, and keeps serving requests", () =>
  Effect.gen(function* () {
    const calls = { broadcast: [{ text: "a" }] }
    const url = yield* ModelChecker.explore(Bracha, { nodes: 3, calls }, () => {
      throw new Error("no answer yet")
    })
    const get = Effect.promise(() => fetch(url))
    for (const response of [yield* get, yield* get]) {
      expect(response.status).toBe(500)
      expect(yield* Effect.promise(() => response.text())).toContain("no answer yet")
    }
  })
)

it.live("ModelChecker.explore fails with the address and a hint if the port is in use", () =>
  Effect.gen(function* () {
    const { port } = new URL(yield* explore())
    const exit = yield* Effect.exit(explore(Number(port)))
    expect(Exit.isFailure(exit) && Cause.pretty(exit.cause)).toMatch(
      `127.0.0.1:${port}; set the "port" option to a free port`
    )
  })
)

it.live("the stepper finds a totality violation in a quiescent state", () =>
  Effect.gen(function* () {
    const WithoutJoining = ReliableBroadcast.protocol({
      broadcast: ({ message, forward }) => forward.echo(message),
      echo: { agreed: ({ votes, forward }) => forward.ready(votes.value) },
      ready: { agreed: ({ votes, reply }) => reply({ text: votes.value.text }) }
    })
    const calls = { broadcast: [{ text: "a" }] }
    const url = yield* ModelChecker.explore(
      WithoutJoining,
      { nodes: 4, byzantine: [4], calls, recipients: () => [1, 2], cpuSecondsMax: 60 },
      undefined,
      (group) => group.totality("broadcast")
    )
    expect(yield* textAt(`${url}find`)).toContain("correct nodes ever reply")
  })
)

it.live("ModelChecker.replay accepts the property of a simulation test", () =>
  Effect.gen(function* () {
    const Silent = ReliableBroadcast.protocol({
      broadcast: ({ message, forward }) => forward.echo(message),
      echo: ({ message, self, reply, wait }) => (self === 2 ? wait : reply({ text: message.text })),
      ready: ({ wait }) => wait
    })
    const options = { nodes: 4, byzantine: [1], calls: { broadcast: [{ text: "a" }] }, seed: 1 }
    const url = yield* ModelChecker.replay(Silent, options, (run) => [run.replied("broadcast", 3)])
    const page = yield* textAt(url)
    expect(page).toContain("The run failed: ")
    // The Byzantine node fabricated calls, which the page must still be able to label.
    expect(page).not.toContain("undefined")
  })
)

/** Tests phases that run several rounds within one call. */
import { expect, it } from "@effect/vitest"
import { ReliableBroadcast } from "../../../../test/support/protocols/services.ts"
import { bracha } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { Simulation } from "../../../testing/index.ts"

const LAST = 3
const parseRound = ({ text }: { readonly text: string }): number => Number(text.split(" ", 1)[0])

/** Each round begins once a quorum has sent its messages for the previous round. */
const InRounds = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: (m) => m.text,
    agreed: ({ votes, forward }) => forward.ready({ text: `0 ${votes.value}` })
  },
  ready: {
    round: parseRound,
    rounds: LAST + 1,
    agreeOn: (m) => m.text,
    agreed: {
      // A node that has replied sends nothing more, so the others may need this node's vote.
      oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),
      quorum: ({ votes, round, forward, reply }) =>
        round === LAST
          ? reply({ text: votes.value })
          : forward.ready({ text: votes.value.replace(/^\d+/, String(round + 1)) })
    }
  }
})

it.effect("a node sends one message in each round of a call, even across restarts", () =>
  Simulation.check(
    InRounds,
    { nodes: 4, byzantine: 1, runs: 4, calls: { broadcast: [{ text: "a" }, { text: "b" }] } },
    (run) => [run.agreement("broadcast", (d) => d.text), run.replied("broadcast", 3)]
  )
)

it.each([
  [{ rounds: 129 }, 'invalid "rounds" for rb/ready: expected 1 to 128, got 129'],
  [
    { rounds: 2, lane: "slots", index: () => 1 },
    'cannot set "rounds" because it uses a lane; set it on lane "slots" instead'
  ]
])("a phase that declares %j is rejected at startup", (more, message) => {
  const methods = bracha.methods.map((method) =>
    method.name === "ready" ? { ...method, handler: { each: () => [], ...more } } : method
  )
  const stateful = { lanes: { slots: { window: 4 } } }
  expect(() => new SteppedGroup({ ...bracha, methods, stateful }, 3, "crash")).toThrow(message)
})

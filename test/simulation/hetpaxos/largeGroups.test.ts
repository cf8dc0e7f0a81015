/** Runs Heterogeneous Paxos in groups that have too many quorums to enumerate. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { Simulation } from "quorate/testing"
import { log } from "../../../apps/hetpaxos/log.ts"
import { hetpaxos } from "../../../apps/hetpaxos/protocol.ts"
import { HetPaxos } from "../../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"

const threeOf = <Part>(...of: ReadonlyArray<Part>) => ({ needed: 3, of })
const quorum = threeOf(...[0, 4, 8, 12].map((n) => threeOf(n + 1, n + 2, n + 3, n + 4)))

it.effect.each([
  ["13 equal acceptors", { nodes: 13 }],
  [
    "four organizations of four acceptors",
    {
      nodes: 16,
      learners: { red: { quorum }, blue: { quorum } },
      agree: [{ learners: ["red", "blue"], while: quorum }]
    }
  ]
] as const)("hetpaxos appends an entry with %s", ([, group]) =>
  Effect.gen(function* () {
    const positions: Array<number> = []
    const append = StateMachine.client(Log, HetPaxos).append({ text: "a" })
    const clients = [Effect.map(append, ({ position }) => positions.push(position))]
    const options = { runs: 1, clients, faults: "none", byzantine: 0, mayLag: true } as const
    yield* Simulation.check(hetpaxos(log), { ...options, ...group })
    expect(new Set(positions)).toEqual(new Set([1]))
  })
)

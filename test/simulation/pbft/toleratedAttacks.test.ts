/** Attacks that a PBFT group of four tolerates. docs/protocols/pbft-attacks.md explains why. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import {
  NewViewMessageSchema,
  ProposalSchema,
  ViewChangeMessageSchema,
  VoteSchema
} from "../../../gen/pbft/v1/pbft_pb.ts"
import { encodeLane, makeStopSignSession } from "../../../src/wire/messages/laneKey.ts"
import { findSeed } from "../../support/seeds.ts"
import {
  type AttackOptions,
  ColludingClient,
  expectTolerated,
  mutateProposals,
  overrideHandlers,
  proposeFirst,
  runScenario,
  startAfter,
  writer
} from "./byzantine.ts"

interface Message {
  readonly phase: string
  readonly to: number
  readonly body: Uint8Array
}
const sends = (toMember: (message: Message) => Uint8Array | undefined) => ({ attack: { toMember } })

const SCHEMAS: { readonly [phase: string]: any } = {
  prePrepare: ProposalSchema,
  prepare: VoteSchema,
  commit: VoteSchema,
  viewChange: ViewChangeMessageSchema,
  newView: NewViewMessageSchema
}
/** Returns an attack that overrides fields in the messages of the given phases. */
const changes = (phases: ReadonlyArray<string>, change: (message: any, to: number) => object) =>
  sends(({ phase, to, body }) => {
    if (!phases.includes(phase)) return body
    const schema = SCHEMAS[phase]
    const message = fromBinary(schema, body) as object
    return toBinary(schema, create(schema, { ...message, ...change(message, to) }) as any)
  })

/** Returns an attack in which node 4 issues the same directive every 50 ms. */
const repeats = (step: (context: any) => object) => ({
  node: 4,
  faultyProtocol: overrideHandlers({ tick: (it) => [it.setTimer("tick", 50), step(it)] })
})

const client = new ColludingClient()
const request = client.put(client.session(1), 1, "y", "a")
const undecodable = client.submit(client.session(2), 1, new Uint8Array(50).fill(255))
const digest = new Uint8Array(32)
/** The highest round that a node accepts. */
const LAST = 2 ** 52 - 1

const YEAR_MS = 31_536_000_000

/** Orders calls in 4,608 sessions that are dated a year in the future. */
const crowding = () => {
  const batches = Array.from({ length: 9 }, (_, slot) =>
    Array.from({ length: 512 }, (_, i) =>
      client.put(client.session(100 + 512 * slot + i, YEAR_MS), 1, "z", "crowd")
    )
  )
  return overrideHandlers({
    onTurnEnd: ({ state: { view, next: slot }, lanes, clock, forward, wait }, correct) => {
      if (view > 0 || slot > batches.length) return correct()
      if (slot > lanes.slots.last) return wait
      const batch = { requests: batches[slot - 1]!, timeMs: clock.nowMs }
      return forward.prePrepare({ view, slot, batch })
    }
  })
}

const SCENARIOS: { readonly [name: string]: AttackOptions } = {
  "excludes one replica from its proposals": sends(({ phase, to, body }) =>
    phase === "prePrepare" && to === 4 ? undefined : body
  ),
  "communicates with only one replica": sends(({ to, body }) => (to === 4 ? body : undefined)),
  "sends each replica a different digest": changes(["prepare", "commit"], (_, to) => ({
    digest: new Uint8Array(32).fill(to)
  })),
  "orders each call twice": {
    faultyProtocol: mutateProposals((batch) => ({
      ...batch,
      requests: [...batch.requests, ...batch.requests]
    }))
  },
  "proposes an oversized batch": {
    faultyProtocol: proposeFirst(...Array.from({ length: 513 }, () => request))
  },
  "advances the timestamp by a year": {
    faultyProtocol: mutateProposals((batch) => ({ ...batch, timeMs: 31_536_000_000 }))
  },
  "sends each replica a different timestamp": changes(["prePrepare"], ({ batch }, to) => ({
    batch: batch && { ...batch, timeMs: batch.timeMs + to }
  })),
  "orders a signed but undecodable request": { faultyProtocol: proposeFirst(undecodable) },
  "orders a request for an unknown method": {
    faultyProtocol: proposeFirst({ ...request, method: 7 })
  },
  "orders a request with an invalid signature": {
    faultyProtocol: proposeFirst({ ...request, signature: new Uint8Array(64) })
  },
  "ends the epoch without an operator's request": {
    faultyProtocol: proposeFirst({
      session: encodeLane(makeStopSignSession(digest)),
      index: 1,
      method: request.method
    })
  },
  "proposes batches for future views": {
    faultyProtocol: overrideHandlers({
      onTurnEnd: ({ state, forward, wait }) =>
        state.next > 1
          ? wait
          : [0, 4, 400, LAST - 3].map((view, at) =>
              forward.prePrepare({ view, slot: 1 + at, batch: {} })
            )
    })
  },
  "orders its own calls in thousands of sessions": {
    clients: [startAfter(2_000, writer("a"))],
    faultyProtocol: crowding()
  },
  "hides its prepared certificates, then stops": sends(({ phase, body }) => {
    const { slot = 0 } = phase === "prePrepare" ? fromBinary(ProposalSchema, body) : {}
    if (slot > 2 || phase === "commit") return undefined
    if (phase !== "viewChange") return body
    const { view } = fromBinary(ViewChangeMessageSchema, body)
    return toBinary(ViewChangeMessageSchema, create(ViewChangeMessageSchema, { view }))
  }),
  "moves to the highest view": repeats(({ forward }) => forward.viewChange({ view: LAST })),
  "suspects every primary": repeats(({ forward }) => forward.suspect({ view: LAST })),
  "leaves each view immediately": repeats(({ state, forward }) =>
    forward.viewChange({ view: state.view + 1 })
  ),
  "announces a 4 GiB checkpoint far ahead": repeats(({ forward }) =>
    forward.checkpoint({ slot: LAST, digest, length: 2 ** 32 - 1 })
  ),
  "sends each message a hundred times": { node: 4, attack: ATTACKS["flood"]! }
}

for (const [name, scenario] of Object.entries(SCENARIOS))
  it.effect(`PBFT tolerates a Byzantine node that ${name}`, () => expectTolerated(scenario))

it.each(
  Object.entries({
    "sends a new-view message to only one replica": sends(({ phase, to, body }) =>
      phase === "newView" && to !== 3 ? undefined : body
    ),
    "starts a view without a quorum": changes(["newView"], ({ viewChanges: all }, to) => ({
      viewChanges: { ...all, votes: all.votes.slice(to % 2) }
    }))
  })
)("PBFT tolerates a Byzantine node that %s", (_, { attack }) => {
  // The first primary proposes nothing, so that node 2 usually starts the next view.
  const protocol = overrideHandlers({
    onTurnEnd: ({ state, wait }, correct) => (state.view === 0 ? wait : correct())
  })
  findSeed("a new-view message from node 2", 40, (seed) => {
    let hasAttacked = false
    const watched = sends((message) => {
      hasAttacked ||= message.phase === "newView"
      return attack.toMember(message)
    })
    const { reason } = runScenario({ ...watched, protocol, node: 2, faults: "all", seed })
    expect(reason, `seed ${seed}`).toBeUndefined()
    return hasAttacked
  })
})

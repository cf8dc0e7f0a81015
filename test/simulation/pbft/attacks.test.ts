/** Tests PBFT against one Byzantine node. docs/protocols/pbft-attacks.md describes the attacks. */

import { create, toBinary } from "@bufbuild/protobuf"
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { StateMachine } from "quorate"
import { allCompleted, Simulation } from "quorate/testing"
import { getWindow, WINDOW } from "../../../apps/pbft/checkpoints.ts"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import { takeBatch } from "../../../apps/pbft/ordering.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { checkGroup, MEMBERS_MAX } from "../../../apps/pbft/state.ts"
import { store } from "../../../apps/pbft/store.ts"
import { Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import {
  NewViewMessageSchema,
  ProposalSchema,
  ViewChangeMessageSchema,
  VoteSchema
} from "../../../gen/pbft/v1/pbft_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { CertificateSchema } from "../../../gen/quorate/v1/proof_pb.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { makeQuorumSystem } from "../../../src/quorum/QuorumSystem.ts"
import { SIGNATURES_PER_MESSAGE_MAX } from "../../../src/server/engine/types/nestedProofs.ts"
import { SIGNING_BATCH_SIZE } from "../../../src/server/signing/batchSigner.ts"
import { START_MS } from "../../../src/testing/simulator/network/world.ts"
import { buildMerkleBatch, SIGNATURE_BYTES_MAX } from "../../../src/wire/merkleBatch.ts"
import {
  ColludingClient,
  expectTolerated,
  expectView,
  get,
  map,
  oneAtATime,
  overrideHandlers,
  proposeFirst,
  put,
  runScenario,
  startAfter,
  writer
} from "./byzantine.ts"

const { bodyBytesMax } = LIMITS

/** Pads a message to the maximum size with an unknown field. */
const padded = (body: Uint8Array): Uint8Array => {
  const long = new Uint8Array(bodyBytesMax)
  const length = bodyBytesMax - body.length - 4
  const header = [15 * 8 + 2, (length & 127) | 128, ((length >> 7) & 127) | 128, length >> 14]
  long.set([...body, ...header])
  return long
}

it.effect("PBFT serves no stale reads, even if the Byzantine node withholds commits", () =>
  expectTolerated({ attack: ATTACKS["forge"]!, clients: [writer("a", 4), writer("b", 4)] })
)

it.effect.each(Object.keys(ATTACKS))(
  "a PBFT node that runs the %s attack handles every method without crashing",
  (name) => {
    const client = Effect.gen(function* () {
      const pbft = yield* Pbft
      // A long value is returned in full by one replica, and as a digest by the others.
      for (let slot = 1; slot <= 4; slot++) yield* put("x", `${slot}`.repeat(1_000))
      yield* get("x")
      const status = yield* Effect.option(pbft.status(1, {}, { timeout: 500 }))
      assert.strictEqual(Option.isSome(status), name !== "silent")
    })
    return expectTolerated({ attack: ATTACKS[name]!, clients: [client] })
  }
)

it.effect("a PBFT read completes although the primary ignores clients and one backup", () => {
  const lost = ["prePrepare", "prepare", "commit"]
  const attack = {
    toMember: ({ phase, to, body }: { phase: string; to: number; body: Uint8Array }) =>
      to === 4 && lost.includes(phase) ? undefined : body,
    toClient: () => undefined
  }
  const read = Effect.timeout(get("x"), 2_000)
  return expectTolerated({
    attack,
    clients: [Effect.andThen(put("x", "a"), startAfter(500, read))]
  })
})

it.effect("PBFT nodes accept each other's batches although their clocks are off by years", () => {
  const clients = [writer("a"), writer("b"), startAfter(500, writer("c"))]
  return expectTolerated({ attack: ATTACKS["forge"]!, clients })
})

it.effect("an operation that is too large for any PBFT batch blocks no other operation", () => {
  const value = "v".repeat(bodyBytesMax - 397)
  const tooLong = Effect.ignore(map.put({ key: "x", value }))
  return expectTolerated({ node: 4, clients: [Effect.andThen(tooLong, put("x", "a"))] })
})

it.effect("PBFT rejects a batch that fits a message in view 0 but not in later views", () => {
  const client = new ColludingClient()
  const session = client.session(1)
  const sized = (length: number) => {
    const batch = { requests: [client.put(session, 1, "y", "v".repeat(length))] }
    return create(ProposalSchema, { view: 0, slot: 1, batch })
  }
  const rest = toBinary(ProposalSchema, sized(bodyBytesMax - 1000)).length + 1000 - bodyBytesMax
  const proposal = sized(bodyBytesMax - rest)
  const onTurnEnd = ({ state, forward, wait }: any) =>
    state.next === 1 ? forward.prePrepare(proposal) : wait
  return expectTolerated({
    faultyProtocol: overrideHandlers({ onTurnEnd, tick: ({ wait }) => wait })
  })
})

it.effect("PBFT starts a new view even if one node's view change fills a message", () => {
  const lengthened = ({ phase, body }: { phase: string; body: Uint8Array }) => {
    if (phase === "prePrepare") return undefined
    return phase === "viewChange" ? padded(body) : body
  }
  return expectTolerated({ attack: { toMember: lengthened } })
})

const toMember = ({ phase, to, body }: { phase: string; to: number; body: Uint8Array }) =>
  phase === "commit" || (phase === "prePrepare" && to === 2) ? undefined : body

it.effect("a new PBFT primary fetches a batch that it knows only by digest", () => {
  const client = Effect.all([put("x", "a"), get("x"), expectView(1)])
  return expectTolerated({ attack: { toMember }, clients: [client] })
})

it.effect("PBFT admits new clients while one node floods the session tables", () => {
  const client = new ColludingClient()
  const tick = ({ state, persist, forward, setTimer }: any) => {
    const number = state.relayed + 1
    const requests = Array.from({ length: 32 }, (_, at) =>
      client.put(client.session(32 * number + at, 50_000), 1, "y", "")
    )
    const relayed = persist.relayed(number)
    return [relayed, forward.relay({ number, requests }), setTimer("tick", number < 8 ? 50 : 5_000)]
  }
  const late = startAfter(1_000, put("x", "a"))
  const limits = { sessionsMax: 128 }
  return expectTolerated({
    node: 4,
    faultyProtocol: overrideHandlers({ tick }),
    clients: [late],
    limits
  })
})

it("a PBFT primary cannot order an invalid operation, even if all nodes know the call", () => {
  const client = new ColludingClient()
  // The store has no such method, so a node that executed this call would halt.
  const { content } = StateMachine.encodeCall(Ledger.method.open, { name: "ann" })
  const invalid = client.submit(client.session(0), 1, content)
  // The valid request may be executed, so it must not write the key that the clients check.
  const valid = client.put(client.session(1), 1, "y", "a")
  assert.isUndefined(runScenario({ faultyProtocol: proposeFirst(invalid, valid) }).reason)
})

it.effect("PBFT replaces a primary that orders only one call at a time", () =>
  expectTolerated(oneAtATime)
)

it("takeBatch fits a batch into a message, even with signatures of the maximum size", () => {
  const client = new ColludingClient()
  const signed = client.put(client.session(1), 2 ** 32 - 1, "x", "a".repeat(2_000))
  const proof = { ...signed, signature: new Uint8Array(SIGNATURE_BYTES_MAX) }
  const calls = Array.from({ length: 1_000 }, () => ({ proof }))
  const { requests } = takeBatch(calls, 100_000)
  const [view, slot, timeMs] = [2 ** 52 - 1, 2 ** 52, START_MS]
  const proposal = create(ProposalSchema, { view, slot, batch: { requests, timeMs } })
  assert.isAtMost(toBinary(ProposalSchema, proposal).length, 100_000)
  assert.isAtLeast(requests.length, 40)
})

it("takeBatch takes fewer calls if they are large, so that the primary stays timely", () => {
  const client = new ColludingClient()
  const batchOf = (bytes: number) => {
    const proof = client.put(client.session(1), 1, "x", "a".repeat(bytes))
    const calls = Array.from({ length: 64 }, () => ({ proof }))
    return takeBatch(calls, bodyBytesMax).requests.length
  }
  assert.deepStrictEqual([16_384, 500_000].map(batchOf), [15, 1])
})

it.effect("PBFT with 11 nodes replaces a primary that proposes beyond the window", () => {
  const onTurnEnd = ({ state, forward, wait }: any) =>
    state.next > 1
      ? wait
      : [2, 49, WINDOW].map((slot) => forward.prePrepare({ view: 0, slot, batch: {} }))
  const protocol = pbft(store)
  const byzantine = { nodes: [1], faultyProtocol: overrideHandlers({ onTurnEnd }, protocol) }
  const clients = [Effect.andThen(put("x", "a"), expectView(1))]
  const options = { nodes: 11, runs: 1, faults: "none", mayLag: true, byzantine, clients } as const
  return Simulation.check(protocol, options, (run) => allCompleted(run.operations, run.faultsEndMs))
})

const group = (size: number) =>
  makeQuorumSystem(
    Array.from({ length: size }, (_, at) => at + 1),
    "byzantine"
  )

it("checkGroup rejects a PBFT group with more than 31 members", () => {
  assert.isUndefined(checkGroup(group(MEMBERS_MAX)))
  assert.match(checkGroup(group(MEMBERS_MAX + 1))!.reason, /at most 31/)
})

const SIZES = Array.from({ length: MEMBERS_MAX - 3 }, (_, at) => at + 4)

it.each(SIZES)("a new view of %i nodes fits in a message with every slot prepared", (size) => {
  const system = group(size)
  expectNewViewFits(getWindow(system), system.quorum.sizeMin)
})

it("checkGroup accepts a weighted group only if a new view from all of its members fits", () => {
  const accepted = SIZES.map((size) =>
    makeQuorumSystem(group(size).members, "byzantine", undefined, {}, undefined, (node) => node)
  ).filter((system) => checkGroup(system) === undefined)
  for (const system of accepted) expectNewViewFits(getWindow(system), system.size)
  assert.strictEqual(accepted.at(-1)!.size, 21)
})

/** Builds the largest `NewView` message for a group whose quorums have `needed` members. */
const expectNewViewFits = (window: number, needed: number): void => {
  const [lane, digest] = [new Uint8Array(22), new Uint8Array(32)]
  // A signature is longest when the node prepares every slot in a single turn.
  const tree = buildMerkleBatch(
    Array.from({ length: window }, () => digest).slice(0, SIGNING_BATCH_SIZE)
  )
  const signature = tree.signatures(new Uint8Array(64))[0]!
  const [method, view, slot] = [2 ** 32 - 1, 2 ** 52 - 1, 2 ** 52]
  const signed = (body: Uint8Array) =>
    create(CertificateSchema, {
      lane,
      index: slot,
      method,
      round: view,
      body,
      votes: Array.from({ length: needed }, (_, at) => ({ author: at + 1, signature }))
    })
  const vote = signed(toBinary(VoteSchema, create(VoteSchema, { view, slot, digest })))
  const change = create(ViewChangeMessageSchema, {
    view,
    stable: vote,
    prepared: new Array(window).fill(vote)
  })
  const body = toBinary(ViewChangeMessageSchema, change)
  const viewChanges = signed(new Uint8Array())
  for (const vote of viewChanges.votes) vote.body = body
  const bytes = toBinary(
    NewViewMessageSchema,
    create(NewViewMessageSchema, { view, viewChanges })
  ).length
  assert.isAtMost(bytes, bodyBytesMax)
  assert.isAtMost(needed * (1 + needed * (1 + window)), SIGNATURES_PER_MESSAGE_MAX)
}

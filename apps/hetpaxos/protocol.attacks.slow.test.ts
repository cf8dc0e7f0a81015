/** Byzantine attacks on the Heterogeneous Paxos log. These tests do not verify signatures. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { StateMachine } from "quorate"
import { OperationSchema, ResultSchema } from "quorate/gen/quorate/v1/application_pb.js"
import { expect, it } from "vitest"
import {
  AcceptorMessageSchema,
  BatchSchema,
  ProposalSchema
} from "../../gen/hetpaxos/v1/hetpaxos_pb.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { concatBytes } from "../../src/base/bytes.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { RankSet } from "../../src/base/rankSet.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import type { Quorum } from "../../src/quorum/quorumPredicate.ts"
import { getRules } from "../../src/server/engine/handlers/rules.ts"
import { decodeLane, encodeLane } from "../../src/wire/messages/laneKey.ts"
import { getMethodId, type PeerMessage } from "../../src/wire/messages/message.ts"
import { digestMessage } from "../../src/wire/messages/signedMessage.ts"
import { agree, graph, threshold } from "../../test/support/hetpaxos/graphs.ts"
import { receive } from "../../test/support/stepped/engineHelpers.ts"
import { makeRequest, makeSession } from "../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../test/support/stepped/steppedGroup.ts"
import { ENTRY_LENGTH_MAX, log } from "./log.ts"
import { AUDIT_MS } from "./progress.ts"
import { hetpaxos } from "./protocol.ts"
import type { State } from "./state.ts"

/** The Byzantine node, which leads the first ballot of slot 1. */
const FAULTY = 2
const PROTOCOL = "hetpaxos.v1.HetPaxos"
const SPEC = hetpaxos(log).spec
const signature = new Uint8Array(64)
const proof = { clientKey: new Uint8Array(32), nonce: new Uint8Array(16), signature }

const encodeText = (text: string) => {
  const { content } = StateMachine.encodeCall(Log.method.append, { text })
  return toBinary(OperationSchema, create(OperationSchema, { content }))
}

/** Returns a request with a dummy signature. Each `number` yields a different request. */
const signed = (number: number) => ({
  session: encodeLane(makeSession(9)),
  index: number,
  method: getMethodId(`${PROTOCOL}/Submit`),
  body: encodeText(`${number}`),
  ...proof
})
const makeProposal = (requests: ReadonlyArray<ReturnType<typeof signed>>, timeMs = 0) => {
  const batch = create(BatchSchema, { requests: [...requests], timeMs })
  const value = { case: "batch", value: batch } as const
  return toBinary(ProposalSchema, create(ProposalSchema, { slot: 1, value }))
}

class Group extends SteppedGroup {
  /** Selects the messages to deliver. By default, only correct nodes' messages are delivered. */
  passes: (from: number, message: PeerMessage, to: number) => boolean = (from) => from !== FAULTY
  private forged = 0

  constructor() {
    super(SPEC, 4, "byzantine")
  }

  /** Broadcasts a message for slot 1 from the Byzantine node. */
  forge(phase: "Propose" | "PromiseOrVote", round: number, body: Uint8Array): void {
    const message = { ...makeMessage(phase, round, body), sequence: ++this.forged, ackedBelow: 0 }
    for (const to of this.ids) if (to !== FAULTY) receive(this, to, FAULTY, message)
  }

  /** Delivers all messages without advancing the clock. */
  deliver(): void {
    this.settle((from, to, message) => {
      // A dropped message is replaced in the queue by a message that has no effect.
      if (!this.passes(from, message, to))
        this.queues.get(`${from}>${to}`)![0] = { kind: "progress", received: 0, finished: 0 }
      return true
    })
  }

  advance(ms: number): void {
    for (const endMs = this.atMs + ms; this.atMs < endMs; this.atMs += LIMITS.tickMs) this.deliver()
  }

  /** Appends an entry, and returns the nodes that reply successfully within `ms`. */
  append(index: number, ms = 2_000): Array<number> {
    this.replies.length = 0
    const body = encodeText(`${index}`)
    const call = makeRequest(PROTOCOL, "Submit", {}, { index, ackedBelow: index, body, proof })
    for (const id of this.ids) this.call(id, call)
    this.advance(ms)
    return this.replies
      .flatMap(({ from, reply }) => (reply.code === undefined ? [from] : []))
      .sort()
  }
}
const makeMessage = (phase: string, round: number, body: Uint8Array) => ({
  ...({ kind: "phase", lane: "slots", index: 1 } as const),
  round,
  method: getMethodId(`${PROTOCOL}/${phase}`),
  body,
  signature
})

/** Appends an unknown Protobuf field of 128 KiB. */
const padded = (message: Uint8Array): Uint8Array => {
  const padding = new Uint8Array(4 + 131_072)
  padding.set([0x7a, 0x80, 0x80, 0x08])
  return concatBytes(message, padding)
}

it("a client cannot stall the log with a request that is too large to propose", () => {
  const group = new Group()
  const call = { session: makeSession(2), body: padded(encodeText("a")), proof }
  for (const id of group.ids) group.call(id, makeRequest(PROTOCOL, "Submit", {}, call), 2)
  expect(group.append(1)).toEqual([1, 3, 4])
})

it("a leader cannot stall the log with an oversized batch", () => {
  const group = new Group()
  group.forge("Propose", 0, makeProposal(Array.from({ length: 257 }, () => signed(1))))
  expect(group.append(1)).toEqual([1, 3, 4])
})

/** Proposes `request`, appends a second entry, and returns that entry's position at each node. */
const appendAfter = (request: ReturnType<typeof signed>) => {
  const group = new Group()
  group.forge("Propose", 0, makeProposal([request]))
  expect(group.append(1)).toEqual([1, 3, 4])
  return group.replies.map(({ reply }) => {
    const result = fromBinary(ResultSchema, reply.body)
    return StateMachine.decodeResult(Log.method.append, result).position
  })
}

it("a leader cannot append an entry that nodes would reject from a client as too long", () => {
  const body = encodeText("a".repeat(ENTRY_LENGTH_MAX + 1))
  expect(appendAfter({ ...signed(1), body })).toEqual([1, 1, 1])
})

it("a leader can append a signed request even if the client's acknowledgments are missing", () => {
  expect(appendAfter(signed(LIMITS.windowCalls + 1))).toEqual([2, 2, 2])
})

it("P8: a leader that equivocates 64 times in one ballot has only one proposal stored", () => {
  const group = new Group()
  const bodies = Array.from({ length: 64 }, (_, i) => makeProposal([signed(1 + i)]))
  const proposals = bodies
    .map((body) => ({
      body,
      name: digestMessage({ ...makeMessage("Propose", 0, body), author: FAULTY })
    }))
    .sort((a, b) => (decodeLane(a.name) < decodeLane(b.name) ? -1 : 1))
  for (const [position, { body, name }] of proposals.entries()) {
    // A node would accept a second proposal if another acceptor referenced it.
    const message = create(AcceptorMessageSchema, { slot: 1, position, proposal: name })
    group.forge("PromiseOrVote", position, toBinary(AcceptorMessageSchema, message))
    group.forge("Propose", 0, body)
    // The attack finishes before any message from a correct node is delivered.
    group.settle(() => false)
  }
  const [protocol] = group.engines.get(1)!.state.handlers.protocols.values()
  expect((protocol!.state as State).open.get(1)!.proposals.size).toBe(1)
  expect(group.append(1)).toEqual([1, 3, 4])
})

it("a leader's implausible timestamp costs no ballot timeout", () => {
  const group = new Group()
  group.forge("Propose", 0, makeProposal([signed(1)], 1e9))
  expect(group.append(1, 50)).toEqual([1, 3, 4])
})

it("correct nodes report an oversized acceptor message as a fault", () => {
  const group = new Group()
  const message = toBinary(
    AcceptorMessageSchema,
    create(AcceptorMessageSchema, { slot: 1, position: 1 })
  )
  group.forge("PromiseOrVote", 1, padded(message))
  const refused = group.outputs.filter(({ output }) => output.kind === "fault")
  expect(refused.map(({ from }) => from)).toEqual([1, 3, 4])
})

it("the log proposes no slot above its window while it waits for a checkpoint", () => {
  const group = new Group()
  const checkpoint = getMethodId(`${PROTOCOL}/Checkpoint`)
  group.passes = (_, message) => message.kind !== "phase" || message.method !== checkpoint
  for (let index = 1; index <= 32; index++) expect(group.append(index, 50)).toEqual([1, 2, 3, 4])
  expect(group.append(33)).toEqual([])
  expect(group.outputs.flatMap(({ output }) => (output.kind === "report" ? [output] : []))).toEqual(
    []
  )
})

it("skips an unresponsive leader without waiting for the ballot timeout", () => {
  const group = new Group()
  for (let index = 1; index <= 4; index++) group.append(index, 500)
  // The faulty node would lead two of these slots, and the timeout is three times this wait.
  for (let index = 5; index <= 12; index++) expect(group.append(index, 50)).toEqual([1, 3, 4])
})

it("a node answers a retried call from a checkpoint that it has fetched", () => {
  const group = new Group()
  const checkpoint = getMethodId(`${PROTOCOL}/Checkpoint`)
  // Node 4 receives only checkpoints, and the first one is due after slot 16.
  group.passes = (from, message, to) =>
    message.kind !== "phase" || message.method === checkpoint || (from !== 4 && to !== 4)
  for (let index = 1; index <= 16; index++) expect(group.append(index, 300)).toEqual([1, 2, 3])
  group.append(16, 300)
  const outputs = group.outputs.map(({ output }) => output)
  const { protocol, digest } = outputs.find((output) => output.kind === "fetch")!
  const { blob } = outputs.find((output) => output.kind === "offer")!
  group.input(4, { kind: "fetched", protocol, digest, result: blob.bytes })
  expect(group.append(16, 50)).toEqual([1, 2, 3, 4])
})

it("a restarted node learns its peers' progress, although their decisions are discarded", () => {
  const group = new Group()
  group.passes = () => true
  for (let index = 1; index <= 16; index++) group.append(index, 50)
  group.restart(1)
  group.reconnect(1)
  group.advance(3 * AUDIT_MS)
  expect(Object.values(group.engines.get(1)!.status.learnerIndexes)).toEqual([16])
  expect(group.reports(1)).toEqual([])
})

it("repeated restarts shorten only the first 32 ballots of a slot", () => {
  const group = new Group()
  let requested = 0
  // No ballot can succeed, because only requests for the next ballot arrive.
  group.passes = (_, message) => {
    if (message.kind !== "phase") return true
    const isRequest = message.method === getMethodId(`${PROTOCOL}/BallotChange`)
    if (isRequest) requested = Math.max(requested, message.round)
    return isRequest
  }
  group.append(1, 500)
  for (let restarts = 0; restarts < 36; restarts++) {
    for (const id of [1, 3]) {
      const peers = group.ids.filter((peer) => peer !== id)
      for (const peer of peers) group.cut(id, peer)
      group.boot(id)
      for (const peer of peers) group.link(id, peer)
    }
    group.advance(200)
  }
  expect(requested).toBe(32)
})

it("nodes that only another learner trusts cannot force a ballot change", () => {
  const [red, blue] = [threshold(2, "12"), threshold(2, "34")]
  const learners = graph({ red, blue }, agree("red", red), agree("blue", blue))
  const system = makeQuorumSystem([1, 2, 3, 4], "byzantine", 0, {}, learners)
  const { methods, stateful } = SPEC
  const [rule] = getRules(methods.find(({ name }) => name === "ballotChange")!.handler)
  const agreed = (one: Quorum) => one.has(RankSet.of(4, [2, 3]))
  const context = { system, state: stateful!.state!({ self: 1, system }) }
  expect(rule!.run({ ...context, votes: { agreed }, index: 1, round: 62 })).toEqual([])
})

it("a node ignores a proposal whose value comes from a later ballot", () => {
  const group = new Group()
  const propose = (ballot: number, value: object) => {
    const body = toBinary(ProposalSchema, create(ProposalSchema, { slot: 1, ballot, ...value }))
    group.forge("Propose", ballot, body)
    return digestMessage({ ...makeMessage("Propose", ballot, body), author: FAULTY })
  }
  const later = propose(60, { value: { case: "batch", value: {} } })
  propose(0, { value: { case: "original", value: later } })
  group.deliver()
  expect(group.sent(1).map(({ phase }) => phase)).not.toContain("promiseOrVote")
})

/** Nodes 2 and 3 are Byzantine and equivocate in slot 1. Any signature passes by default. */
import { StateMachine } from "quorate"
import { OperationSchema } from "quorate/gen/quorate/v1/application_pb.js"
import { expect, it } from "vitest"
import {
  AcceptorMessageSchema,
  AccusationSchema,
  ClaimSchema,
  ProposalSchema
} from "../../gen/hetpaxos/v1/hetpaxos_pb.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { getCodec } from "../../src/protocol/codec.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { digestMessage } from "../../src/wire/messages/signedMessage.ts"
import { mutateHandlers } from "../../test/support/protocols/mutateHandlers.ts"
import { receive } from "../../test/support/stepped/engineHelpers.ts"
import { makeRequest } from "../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../test/support/stepped/steppedGroup.ts"
import { FORKS_LANE } from "./forks.ts"
import { log } from "./log.ts"
import { hetpaxos } from "./protocol.ts"
import { getSignedMessages, type State } from "./state.ts"

const PROTOCOL = "hetpaxos.v1.HetPaxos"
const CORRECT = [1, 4, 5, 6, 7]
const signature = new Uint8Array(64)

const makeMessage = (author: number, phase: string, round: number, body: Uint8Array) => ({
  ...({ kind: "phase", ackedBelow: 0, author, round, body, signature } as const),
  ...(phase.startsWith("Pro") ? { lane: "slots", index: 1 } : { lane: "forks", index: 2 }),
  method: getMethodId(`${PROTOCOL}/${phase}`)
})
type Message = ReturnType<typeof makeMessage>

/** Returns a proposal of node 2, which leads ballot 0. Each `timeMs` yields another version. */
const propose = (timeMs: number): Message => {
  const value = { case: "batch", value: { timeMs } } as const
  return makeMessage(2, "Propose", 0, getCodec(ProposalSchema).encode({ slot: 1, value }))
}

const promise = (author: number, position: number, proposal: Message, ...refs: Array<Message>) => {
  const fields = { position, proposal: digestMessage(proposal), refs: refs.map(digestMessage) }
  const body = getCodec(AcceptorMessageSchema).encode({ slot: 1, ...fields })
  return makeMessage(author, "PromiseOrVote", position, body)
}

class Group extends SteppedGroup {
  private sequence = 0

  constructor(spec = hetpaxos(log).spec) {
    super(spec, 7, "byzantine")
    for (const id of [2, 3]) this.isolate(id)
  }

  forge(to: number, ...messages: ReadonlyArray<Message>): void {
    for (const message of messages)
      receive(this, to, message.author, { ...message, sequence: ++this.sequence })
  }

  /** Has node 3 accuse node 2 in front of node 1. */
  accuse(...evidence: readonly [Message, Message]): void {
    for (const [i, message] of evidence.entries()) {
      const { method, round, body: signed } = message
      const accusation = { accused: 1, isSecond: i === 1, method, round, body: signed, signature }
      const body = getCodec(AccusationSchema).encode({ slot: 1, ...accusation })
      this.forge(1, makeMessage(3, "Accuse", i, body))
    }
  }

  getState(id: number): State {
    const [protocol] = this.engines.get(id)!.state.handlers.protocols.values()
    return protocol!.state as State
  }

  /** Returns how many messages of the Byzantine nodes each correct node has stored. */
  countStored(): Array<number> {
    return CORRECT.map((id) => {
      const stored = [...(getSignedMessages(this.getState(id), 1)?.values() ?? [])]
      return stored.filter(({ author }) => !CORRECT.includes(author)).length
    })
  }

  /** Makes a call, and returns the nodes that answer it. */
  append(): Array<number> {
    const operation = StateMachine.encodeCall(Log.method.append, { text: "a" })
    const body = getCodec(OperationSchema).encode(operation)
    const proof = { clientKey: new Uint8Array(32), nonce: new Uint8Array(16), signature }
    for (const id of CORRECT) this.call(id, makeRequest(PROTOCOL, "Submit", {}, { body, proof }))
    this.later(2_000)
    return this.replies.flatMap(({ from, reply }) => (reply.code ? [] : from)).sort()
  }
}

it("P8: a node stores few versions of a message, however many an accomplice references", () => {
  const group = new Group()
  const proposal = propose(1)
  const versions = Array.from({ length: 100 }, (_, i) =>
    promise(2, 1, proposal, ...Array(i).fill(proposal))
  )
  group.forge(1, proposal, versions[0]!, promise(3, 1, proposal, ...versions), ...versions)
  expect(group.append()).toEqual(CORRECT)
  expect(Math.max(...group.countStored())).toBe(2)
  expect(group.getState(1).disputes.get(1)!.withheld.size).toBe(0)
})

it("correct nodes accept the versions that any of them has stored", () => {
  const group = new Group()
  for (const id of CORRECT) group.forge(id, propose(id), promise(3, 1, propose(id)))
  expect(group.append()).toEqual(CORRECT)
  // Every node needs the five proposals, and only the promises that a correct node has referenced.
  expect(Math.min(...group.countStored())).toBeGreaterThanOrEqual(6)
})

it("a node that restarts during a dispute stores no version that it has not claimed", () => {
  const group = new Group()
  group.accuse(propose(1), propose(2))
  group.boot(1)
  group.forge(1, propose(3))
  expect(group.countStored()[0]).toBe(0)
})

it("a conflict is kept until the window of the forks lane has reached its slot", () => {
  const { spec } = hetpaxos(log)
  const lanes = { ...spec.stateful!.lanes, forks: { ...FORKS_LANE, window: 1 } }
  const group = new Group({ ...spec, stateful: { ...spec.stateful, lanes } })
  group.forge(1, propose(1), promise(3, 1, propose(2)), propose(2))
  expect(group.reports(1).join()).not.toContain("window")
  group.engines.get(1)!.state.lanes.get("forks")!.raiseWatermark(2)
  group.input(1, { kind: "turnEnd" })
  expect(group.getState(1).disputes.get(1)?.accused).toBe(0b10)
})

it("an accusation that reaches one node reaches all, although none can store its evidence", () => {
  const group = new Group()
  group.accuse(promise(2, 1, propose(1)), promise(2, 1, propose(2)))
  group.settle()
  for (const id of CORRECT) expect(group.getState(id).disputes.get(1)?.accused).toBe(0b10)
})

it.each([
  ["one message twice", propose(1), propose(1)],
  ["messages of two phases", propose(1), promise(2, 0, propose(1))],
  ["messages of two rounds", promise(2, 1, propose(1)), promise(2, 2, propose(1))],
  ["messages of another service", { ...propose(1), method: 1 }, { ...propose(2), method: 1 }]
])("a node ignores an accusation with %s", (_, first, second) => {
  const group = new Group()
  group.accuse(first, second)
  expect(group.getState(1).disputes.size).toBe(0)
})

it("a node ignores an accusation whose signatures are invalid", () => {
  const { spec } = hetpaxos(log)
  const group = new Group(
    mutateHandlers(spec, ["accuse"], (context, run) => run({ ...context, verifier: () => false }))
  )
  group.accuse(propose(1), propose(2))
  expect(group.getState(1).disputes.size).toBe(0)
})

it("a claim that reaches only one node admits nothing", () => {
  const group = new Group()
  group.accuse(propose(1), propose(2))
  const claim = { slot: 1, accused: 1, claimer: 2, digests: [digestMessage(propose(3))] }
  const body = getCodec(ClaimSchema).encode(claim)
  for (const author of [2, 3])
    group.forge(1, makeMessage(author, "Echo", 2, body), makeMessage(author, "Ready", 2, body))
  group.forge(1, propose(3))
  group.settle()
  expect(group.countStored()).toEqual([0, 0, 0, 0, 0])
})

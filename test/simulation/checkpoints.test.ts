/**
 * A lagging node trusts only a snapshot that f + 1 nodes have announced. By showing a decision to
 * one correct node only, a Byzantine node can leave the correct nodes at different checkpoints. The
 * group must still make progress if that node then falls silent.
 */
import { StateMachine } from "quorate"
import { expect, it } from "vitest"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { HotStuffNode } from "../../examples/hotstuff/hotstuff.ts"
import * as Mysticeti from "../../examples/mysticeti/counter.ts"
import { mysticeti } from "../../examples/mysticeti/mysticeti.ts"
import { counter as simplexCounter, toAddition } from "../../examples/simplex/counter.ts"
import { simplex } from "../../examples/simplex/simplex.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { withWindow } from "../sim/protocols.ts"
import { makeRequest } from "../support/stepped/jsonProtocol.ts"
import { type InFlightMessage, SteppedGroup } from "../support/stepped/steppedGroup.ts"

const proof = {
  clientKey: new Uint8Array(32),
  nonce: new Uint8Array(16),
  signature: new Uint8Array(64)
}

const submit = (group: SteppedGroup, nodes: Array<number>, index: number, message: object) => {
  const { name, methods } = group.protocol
  const body = methods.find((method) => method.name === "submit")!.input.encode(message)
  for (const node of nodes)
    group.call(node, makeRequest(name, "Submit", {}, { index, body, proof }))
}

const getRounds = (group: SteppedGroup, node: number, phase: string) =>
  group.sent(node).flatMap((it) => (it.phase === phase ? [it.round] : []))

// A stepped group never completes a state transfer.
it("a Mysticeti node behind a stable checkpoint proposes before it has the snapshot", () => {
  const { spec } = mysticeti(Mysticeti.counter, { depth: 4, interval: 8 })
  const addition = Mysticeti.toAddition(1)
  const group = new SteppedGroup(spec, 4, "byzantine")
  group.isolate(4)
  for (let index = 1; index <= 12; index++) {
    submit(group, [1, 2, 3], index, addition)
    group.later(1_500)
  }
  group.isolate(1)
  for (const node of [2, 3]) group.link(node, 4)
  submit(group, [2, 3, 4], 13, addition)
  const getReplies = () => group.clientReplies.filter(({ index, code }) => index === 13 && !code)
  group.later(10_000, () => getReplies().length < 2)
  expect(new Set(getReplies().map(({ from }) => from))).toEqual(new Set([2, 3]))
})

it("a HotStuff node relays the QC that makes it take a checkpoint", () => {
  const group = new SteppedGroup(HotStuffNode.spec, 4, "byzantine")
  group.isolate(4)
  for (let index = 1; index <= 10; index++) {
    submit(group, [1, 2, 3], index, { amount: 1 })
    // Block 35 commits block 32. The leader shows it to node 2 only, and then falls silent.
    group.pass(({ from, to, index: height = 0 }) => from !== 1 || to !== 3 || height < 35)
  }
  expect([2, 3].map((node) => getRounds(group, node, "checkpoint"))).toEqual([[32], [32]])
})

it("a Simplex node relays the finalization that makes it take a checkpoint", () => {
  const { spec } = simplex(simplexCounter, { checkpointInterval: 1 })
  const group = new SteppedGroup(spec, 4, "byzantine")
  group.isolate(4)
  submit(group, [1, 2, 3], 1, toAddition(1))
  group.pass(({ from, to, phase }) => from !== 1 || to !== 3 || phase !== "finalize")
  expect(getRounds(group, 3, "checkpoint")[0]).toBe(1)
})

/** Returns a PBFT group in which node 4 is down, and a function that orders a write. */
const startPbft = () => {
  // With this window, a checkpoint is due after every slot.
  const group = new SteppedGroup(withWindow(pbft(store).spec, 2), 4, "byzantine")
  group.isolate(4)
  const write = (index: number, only?: (message: InFlightMessage) => boolean) => {
    submit(group, [1, 2, 3], index, StateMachine.encodeCall(Store.method.put, { key: "k" }))
    group.pass(only)
  }
  return { group, write }
}

it("a PBFT replica keeps its snapshot until that checkpoint is stable", () => {
  const { group, write } = startPbft()
  // Node 3 hides its announcements, so that no checkpoint becomes stable on the other nodes.
  const deliver = ({ from, lane }: InFlightMessage) => from !== 3 || lane !== "checkpoints"
  write(1, deliver)
  group.lose((message) => !deliver(message))
  write(2, deliver)
  group.lose((message) => !deliver(message))
  group.pass(deliver)
  expect(group.sent(3).filter(({ phase }) => phase === "commit")).toHaveLength(2)
  expect(getRounds(group, 2, "checkpoint")).toEqual([1])
})

it("a lagging PBFT replica learns of the stable checkpoint from one replica", () => {
  const { group, write } = startPbft()
  write(1)
  group.link(2, 4)
  group.later(1_000)
  expect(group.engines.get(4)!.status.awaitsTransfer).toBe(true)
})

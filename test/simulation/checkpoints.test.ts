/**
 * By showing a decision to one correct node only, a Byzantine node can leave the correct nodes at
 * different checkpoints. The group must still make progress if that node then falls silent, and
 * every quorum needs a node that has been down.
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
import { SteppedGroup } from "../support/stepped/steppedGroup.ts"
import { transfer } from "../support/stepped/transfer.ts"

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

it.each([
  {
    name: "PBFT",
    spec: withWindow(pbft(store).spec, 4),
    operation: StateMachine.encodeCall(Store.method.put, { key: "k" })
  },
  { name: "HotStuff", spec: HotStuffNode.spec, operation: { amount: 1 } },
  {
    name: "Simplex",
    spec: simplex(simplexCounter, { checkpointInterval: 1 }).spec,
    operation: toAddition(1)
  },
  {
    name: "Mysticeti",
    spec: mysticeti(Mysticeti.counter, { depth: 4, interval: 8 }).spec,
    operation: Mysticeti.toAddition(1)
  }
])("$name continues with a lagging node instead of a Byzantine one", ({ spec, operation }) => {
  const group = new SteppedGroup(spec, 4, "byzantine")
  const getLast = (node: number) => group.sent(node).findLast((it) => it.phase === "checkpoint")
  group.isolate(4)
  let index = 1
  for (; group.sent(2).filter(({ phase }) => phase === "stable").length < 2; index++) {
    submit(group, [1, 2, 3], index, operation)
    group.later(1_500)
  }
  // Node 1 delays its messages to node 3, and falls silent once node 2 has another checkpoint.
  const stable = getLast(2)!.round
  const hasTaken = () => getLast(2)!.round > stable
  for (; !hasTaken(); index++) {
    submit(group, [1, 2, 3], index, operation)
    for (let step = 0; step < 150 && !hasTaken(); step++) {
      let released = 0
      group.later(10, ({ from, to }) => from !== 1 || to !== 3 || (!hasTaken() && released++ < 1))
    }
  }
  expect(getLast(3)!.round).toBe(stable)
  group.isolate(1)
  for (const node of [2, 3]) group.link(node, 4)
  submit(group, [2, 3, 4], index, operation)
  const getReplies = () => group.clientReplies.filter((it) => it.index === index && !it.code)
  for (
    let second = 0;
    second < 30 && new Set(getReplies().map(({ from }) => from)).size < 3;
    second++
  ) {
    group.later(1_000)
    for (const node of [3, 4]) transfer(group, node, [2, 3])
  }
  expect(new Set(getReplies().map(({ from }) => from))).toEqual(new Set([2, 3, 4]))
})

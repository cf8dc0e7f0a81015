import { expect, it } from "vitest"
import { alea } from "../../../examples/alea/alea.ts"
import { counter, toAddition } from "../../../examples/honey-badger/counter.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { makeSession } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

it("a lagging node fetches a stable checkpoint that only one peer still announces", () => {
  const { spec } = alea(counter, { checkpointInterval: 2 })
  const group = new SteppedGroup(spec, 4, "byzantine", { bodyBytesMax: 1_048_576 })
  const { fullName, input } = spec.methods.find(({ name }) => name === "submit")!
  const getApplied = (id: number) => group.engines.get(id)!.status.applied["rounds"]!
  const [clientKey, nonce, signature] = [32, 16, 64].map((length) => new Uint8Array(length))
  let calls = 0
  const propose = (only?: Parameters<typeof group.later>[1]): void => {
    const call = { session: makeSession(++calls), index: 1, ackedBelow: 1, deadlineMs: 0 }
    const proof = { clientKey: clientKey!, nonce: nonce!, signature: signature! }
    const body = input.encode(toAddition(1))
    group.call(4, { kind: "request", ...call, method: getMethodId(fullName), body, proof })
    for (let turns = 0; turns < 15; turns++) group.later(100, only)
  }
  group.isolate(3)
  while (getApplied(1) < 8) propose()
  // Node 4 crashes in the next checkpoint's round, which node 1 finishes and node 2 does not.
  const last = getApplied(1) + 2 - (getApplied(1) % 2)
  let isCut = false
  while (getApplied(1) < last)
    propose(({ from, to, phase, index }) => {
      if (from !== 4 || to !== 2) return true
      isCut ||= phase === "aba.term" && index === last
      return !isCut
    })
  group.isolate(4)
  expect(getApplied(2)).toBeLessThan(last)

  for (const peer of [1, 2]) group.link(3, peer)
  for (let turns = 0; turns < 10; turns++) group.later(100)
  const fetch = group.outputs.find(({ from, output }) => from === 3 && output.kind === "fetch")
  const wanted = fetch?.output.kind === "fetch" ? fetch.output.digest : new Uint8Array()
  expect(group.engines.get(2)!.findCheckpoint(wanted)).toBeDefined()
})

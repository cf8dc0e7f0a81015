import { expect, it } from "vitest"
import { makeProtocol } from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { LIMITS } from "../../base/limits.ts"
import { toCallKey } from "./callKey.ts"
import { EffectChecker } from "./checkEffects.ts"
import type { CheckerContext } from "./checkerContext.ts"
import { Checkers } from "./checkers.ts"
import type { SimCall } from "./simCall.ts"

const protocol = makeProtocol("pay", {
  submit: ["multiparty", ({ forward }) => forward.vote({})],
  vote: ["phase", ({ reply }) => reply({})]
})

it.each([
  { isOver: true, hasGap: true, passes: true },
  { isOver: true, hasGap: false, passes: false },
  { isOver: false, hasGap: true, passes: false }
])("EffectChecker judges a call that node 2 misses as its epoch ends: %j", (expected) => {
  const epoch = { continuesWithoutGap: () => !expected.hasGap }
  const context = { options: { epoch }, formatCall: () => "call 1" }
  const checker = new EffectChecker(context as unknown as CheckerContext)
  if (expected.isOver) checker.onLogged(2, { kind: "epoch", state: "over", chain: NO_BYTES })
  const group = new SteppedGroup(checker.wrap(protocol), 1, "crash")
  group.callAll("submit", {})
  for (const entry of group.logEntries(1)) checker.onLogged(1, entry)
  expect(checker.findPartial([1, 2], () => false) === undefined).toBe(expected.passes)
})

it.each([
  { isCorrectClient: false, clientsBytesMax: 65_536, hasGap: true, passes: true },
  { isCorrectClient: false, clientsBytesMax: 65_536, hasGap: false, passes: false },
  { isCorrectClient: false, clientsBytesMax: LIMITS.clientsBytesMax, hasGap: true, passes: false },
  { isCorrectClient: true, clientsBytesMax: 65_536, hasGap: true, passes: false }
])("Checkers judge a call that node 2 misses for lack of room: %j", (expected) => {
  const checkers = new Checkers({
    spec: protocol,
    guarantees: { totality: false, quorums: false, finalSteps: true },
    members: 3,
    model: "crash",
    correct: [1, 2],
    durable: true,
    limits: { ...LIMITS, clientsBytesMax: expected.clientsBytesMax },
    nowMs: () => 0
  })
  const group = new SteppedGroup(checkers.effects.wrap(protocol), 1, "crash")
  group.callAll("submit", {})
  for (const entry of group.logEntries(1)) {
    checkers.effects.onLogged(1, entry)
    if (entry.kind !== "final" || !expected.isCorrectClient) continue
    const call = { number: 1, method: protocol.methods[0] } as SimCall
    checkers.onCallSent(call, toCallKey(entry.session, entry.index))
  }
  if (expected.hasGap) checkers.effects.onLogged(2, { kind: "gaps", count: 1 })
  expect(checkers.checkLiveness()?.property).toBe(expected.passes ? undefined : "totality")
})

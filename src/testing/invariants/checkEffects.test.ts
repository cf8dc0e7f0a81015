import { expect, it } from "vitest"
import { makeProtocol } from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { EffectChecker } from "./checkEffects.ts"
import type { CheckerContext } from "./checkerContext.ts"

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

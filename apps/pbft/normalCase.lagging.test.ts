import { expect, it } from "vitest"
import { SteppedGroup } from "../../test/support/stepped/steppedGroup.ts"
import { NormalCase } from "./normalCase.ts"

it("NormalCase: a replica sends its commit even if the others' commits arrive first", () => {
  const group = new SteppedGroup(NormalCase.spec, 4, "byzantine")
  for (const from of [1, 3, 4]) group.send(from, 2, "commit", { slot: 1 }, { lane: "slots" })
  expect(group.sent(2)).toMatchObject([{ phase: "commit", index: 1 }])
})

import { assert, it } from "@effect/vitest"
import { BYZANTINE } from "../../support/groupFiles.ts"
import { CLIENT, ProcessGroup } from "../../support/processes/processGroup.ts"

it("the example delivers a broadcast while one of four nodes is down", async () => {
  const group = await ProcessGroup.make(BYZANTINE)
  await Promise.all([1, 2, 4].map((id) => group.start(id)))
  const { code, stdout } = await group.runProgram(CLIENT).ended
  assert.match(stdout, /INFO.*: hello$/m)
  assert.equal(code, 0)
})

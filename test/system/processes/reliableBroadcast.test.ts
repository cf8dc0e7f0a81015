/** The example's server and client, as processes over HTTP/2. */
import { assert, it } from "@effect/vitest"
import {
  CLIENT,
  makeGroupDir,
  SERVER,
  startProgram,
  waitUntilListening
} from "../../support/processes/processGroup.ts"

it("the example delivers a broadcast while one of four nodes is down", async () => {
  const { folder } = await makeGroupDir()
  await waitUntilListening(["1", "2", "4"].map((id) => startProgram(SERVER, [id], folder)))
  const { code, stdout } = await startProgram(CLIENT, [], folder).ended
  assert.match(stdout, /INFO.*: hello$/m)
  assert.equal(code, 0)
})

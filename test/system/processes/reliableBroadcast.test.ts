/** The example's server and client, as processes over HTTP/2. */
import { assert, it } from "@effect/vitest"
import { CLIENT, groupFolder, ready, SERVER, start } from "../../support/spawn.ts"

it("a client gets its text delivered while one of four nodes is away", async () => {
  const { folder } = await groupFolder()
  await ready(["1", "2", "4"].map((id) => start(SERVER, [id], folder)))
  const { code, stdout } = await start(CLIENT, [], folder).ended
  assert.match(stdout, /INFO.*: hello$/m)
  assert.equal(code, 0)
})

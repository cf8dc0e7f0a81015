import { expect, it } from "vitest"
import { getSourceArgs, Program } from "../../support/processes/program.ts"

it("a node releases the stream of a standard client whose machine has vanished", async () => {
  const args = getSourceArgs("test/support/processes/vanishingClient.ts")
  const within = ["unshare", "--map-root-user", "--net"]
  const program = new Program(process.execPath, args, { within })
  await program.prints(/released/)
  expect(program.stdout).toMatch(/vanished.*released/s)
})

import { readdirSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { makeTempDir } from "../../../../test/support/processes/program.ts"
import { runRecover } from "../../test/support/cli.ts"

it("recover rejects a path that is not a replica's data directory, and creates nothing", () => {
  const folder = makeTempDir()
  const args = ["--data-dir", join(folder, "missing"), "--out", join(folder, "out")]
  const { code, stderr } = runRecover(args)
  expect([code, stderr]).toEqual([1, expect.stringContaining("contains no identity.json")])
  expect(readdirSync(folder)).toEqual([])
})

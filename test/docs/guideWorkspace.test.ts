/**
 * Checks the Buf configuration of docs/guides/code-generation.md without a registry. The
 * release test installs the project with npm and pnpm.
 */
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { ROOT } from "../repository/sources.ts"
import { execute, makeTempDir } from "../support/processes/program.ts"

it("a protocol project resolves options.proto when its workspace hoists quorate", async () => {
  const workspace = makeTempDir()
  mkdirSync(join(workspace, "node_modules"))
  symlinkSync(ROOT, join(workspace, "node_modules/quorate"))
  const cwd = join(workspace, "packages/votes")
  cpSync(join(ROOT, "packages/create-quorate/files/common"), cwd, { recursive: true })
  cpSync(join(ROOT, "apps/reliable-broadcast/proto"), join(cwd, "proto"), { recursive: true })
  writeFileSync(join(cwd, "package.json"), '{ "type": "module" }')

  await execute(process.execPath, ["copyProtos.js"], { cwd })
  const buf = join(ROOT, "node_modules/.bin/buf")
  const image = JSON.parse(await execute(buf, ["build", "proto", "-o", "-#format=json"], { cwd }))
  expect(image.file).toContainEqual(expect.objectContaining({ name: "quorate/v1/options.proto" }))
})

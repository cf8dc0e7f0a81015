/** Runs tools/install.js in a minimal repository whose only dependency is a local directory. */
import { cpSync, existsSync, mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { makeTempDir, Program } from "../support/processes/program.ts"
import { ROOT } from "./sources.ts"

it("install.js installs missing or outdated packages without consuming stdin", async () => {
  const cwd = makeTempDir()
  cpSync(join(ROOT, "tools/install.js"), join(cwd, "tools/install.js"))
  writeFileSync(join(cwd, ".npmrc"), "install-links=true\n")
  const lock = (version: string): void => {
    mkdirSync(join(cwd, version))
    writeFileSync(join(cwd, version, "package.json"), JSON.stringify({ name: "node", version }))
    const scripts = { prestart: "node tools/install.js", start: "cat" }
    const manifest = { type: "module", scripts, devDependencies: { node: `file:${version}` } }
    writeFileSync(join(cwd, "package.json"), JSON.stringify(manifest))
    const packages = { "node_modules/node": { version, resolved: `file:${version}`, dev: true } }
    writeFileSync(join(cwd, "package-lock.json"), JSON.stringify({ lockfileVersion: 3, packages }))
  }
  const start = () => new Program("npm", ["start", "--silent"], { cwd, input: "get a\n" }).ended
  const installs = { code: 0, stdout: "get a\n", stderr: expect.stringContaining("Installing") }

  lock("1.0.0")
  expect(await start()).toMatchObject(installs)
  expect(existsSync(join(cwd, "node_modules/node"))).toBe(true)
  expect(await start()).toMatchObject({ code: 0, stdout: "get a\n", stderr: "" })
  lock("2.0.0")
  expect(await start()).toMatchObject(installs)
})

/**
 * Compares the plugin's output with the golden files in test/support/golden, which are compiled
 * with the repository and executed by test/integration/generatedCode.test.ts. To update them, run
 * `ACCEPT=1 npx vitest run plugin.golden`.
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { assert, describe, it } from "@effect/vitest"
import {
  compileProtos,
  makeRequest,
  runEsPlugin,
  runQuoratePlugin
} from "../../../test/support/generateCode.ts"

const golden = new URL("../../../test/support/golden", import.meta.url).pathname
const protos = join(golden, "proto")
const files = readdirSync(protos, { recursive: true, encoding: "utf8" })
  .filter((path) => path.endsWith(".proto"))
  .sort()
const set = compileProtos(
  Object.fromEntries(files.map((path) => [path, readFileSync(join(protos, path), "utf8")]))
)

const check = (target: string, printed: Record<string, string>): void => {
  for (const [name, text] of Object.entries(printed)) {
    const path = join(golden, target, name)
    if (process.env["ACCEPT"] === "1") {
      mkdirSync(dirname(path), { recursive: true })
      writeFileSync(path, text)
    }
    assert.equal(text, readFileSync(path, "utf8"), path)
  }
}

const MAPPED = "map_imports=quorate/v1/:quorate/gen"
const TARGETS = [
  { target: "ts", ours: "target=ts,import_extension=ts", theirs: "erasable_syntax=true" },
  { target: "js", ours: "target=js+dts,import_extension=js", theirs: "" }
]

describe("golden output", () => {
  for (const { target, ours, theirs } of TARGETS) {
    it(`${target}: protoc-gen-quorate generates the checked-in services`, () => {
      const printed = runQuoratePlugin(makeRequest(set, files, `${ours},${MAPPED}`))
      check(target, printed)
      const services = files.filter((path) => !path.endsWith("types.proto")).length
      assert.equal(Object.keys(printed).length, target === "ts" ? services : 2 * services)
    })
    it(`${target}: protoc-gen-es generates the checked-in messages`, () => {
      const options = [ours, MAPPED, theirs].filter((option) => option !== "").join()
      check(target, runEsPlugin(makeRequest(set, files, options)))
    })
  }
  it("ignores the options of protoc-gen-es, and rejects unknown options", () => {
    const generate = (options: string) =>
      Object.values(runQuoratePlugin(makeRequest(set, files, `target=ts${options}`))).map((text) =>
        text.replace(/with parameter .*/, "")
      )
    const copied = ",erasable_syntax=true,json_types=true,valid_types=legacy_required"
    assert.deepEqual(generate(copied), generate(""))
    assert.throws(() => generate(`${copied},erasable=true`), /unknown option "erasable"/)
  })
  it("generates nothing for a file without a Quorate service", () => {
    assert.deepEqual(runQuoratePlugin(makeRequest(set, ["quorate/v1/link.proto"], "target=ts")), {})
  })
})

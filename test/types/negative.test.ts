/**
 * Checks the error messages that users see when they misuse the API. The test removes each
 * `@ts-expect-error` directive, and compares the resulting errors and their tokens with
 * negative.txt. `ACCEPT=1 npx vitest run test/types` updates that file.
 */
import { readFileSync, writeFileSync } from "node:fs"
import { assert, describe, it } from "@effect/vitest"
import { ROOT } from "../repository/sources.ts"
import { type Diagnostic, LanguageServer } from "./lsp.ts"

const FILES = {
  "negative.ts": 42,
  "negativeStateful.ts": 27,
  "negativeClients.ts": 27,
  "negativeStreams.ts": 10,
  "negativeDirectives.ts": 6,
  "negativeTimers.ts": 11,
  "negativeStateMachines.ts": 16,
  "negativeServices.ts": 12,
  "negativeRecords.ts": 11,
  "negativeProofs.ts": 9,
  "negativeSimulations.ts": 3
}
const EXPECTED = /^\s*\/\/ @ts-expect-error (?<reason>.+)$/

const show = (file: string, lines: ReadonlyArray<string>, diagnostics: ReadonlyArray<Diagnostic>) =>
  diagnostics.map(({ range: { start }, message }) => {
    const line = lines[start.line]!
    const token = /^[\w$]+|^"[^"]*"|^./.exec(line.slice(start.character))?.[0]
    // The order of the phases in this type is a compiler implementation detail.
    const stable = message.replaceAll(/Zip<readonly \[[^\]]*\]/g, "Zip<[…]")
    const parts = stable.split("\n").map((part) => part.trim())
    const cause = parts.length > 1 ? `\n  … ${parts.at(-1)}` : ""
    return `${file} ${line.trim()}\n  ${token}: ${parts[0]}${cause}`
  })

describe("code that misuses the API", () => {
  it("fails to compile with the token and message in the golden file", async () => {
    const server = new LanguageServer()
    await server.start()
    const texts: Array<string> = []
    for (const [file, count] of Object.entries(FILES)) {
      const path = `test/types/${file}`
      const lines = readFileSync(ROOT + path, "utf8").split("\n")
      const expected = lines.filter((line) => EXPECTED.test(line))
      assert.equal(expected.length, count, `${file}: lines that must not compile`)
      const open = lines.map((line) => (EXPECTED.test(line) ? "" : line))
      server.open(path, open.join("\n"))
      const diagnostics = await server.diagnostics(path)
      texts.push(...show(file, lines, diagnostics))
      assert.isAtLeast(diagnostics.length, count)
    }
    server.stop()
    const golden = `${ROOT}test/types/negative.txt`
    const text = `${texts.join("\n\n")}\n`
    if (process.env["ACCEPT"] === "1") writeFileSync(golden, text)
    assert.equal(text, readFileSync(golden, "utf8"))
  })
})

import { expect, it } from "vitest"
import { VERSION } from "../../src/base/version.ts"
import { readSource } from "./sources.ts"

it.each([
  ["package.json", `"version": "${VERSION}"`],
  ["plugin/package.json", `"version": "${VERSION}"`],
  ["plugin/src/plugin.ts", `VERSION = "${VERSION}"`],
  ["create/package.json", `"version": "${VERSION}"`],
  ["CITATION.cff", `\nversion: ${VERSION}\n`],
  ["CHANGELOG.md", `\n## ${VERSION}`]
])("%s has the version that programs tell", (path, text) => {
  expect(readSource(path).text).toContain(text)
})

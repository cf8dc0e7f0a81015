import { expect, it } from "vitest"
import { VERSION } from "../../src/base/version.ts"
import { readSource } from "./sources.ts"

it.each([
  ["package.json", `"version": "${VERSION}"`],
  ["packages/protoc-gen-quorate/package.json", `"version": "${VERSION}"`],
  ["packages/protoc-gen-quorate/src/plugin.ts", `VERSION = "${VERSION}"`],
  ["packages/create-quorate/package.json", `"version": "${VERSION}"`],
  ["CITATION.cff", `\nversion: ${VERSION}\n`],
  ["CHANGELOG.md", `\n## ${VERSION}`]
])("%s has the same version as the VERSION constant", (path, text) => {
  expect(readSource(path).text).toContain(text)
})

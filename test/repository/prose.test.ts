import { describe, expect, it } from "vitest"
import { checkProse } from "./checkProse.ts"
import { formatViolations, listCodePaths, PATHS, readSource } from "./sources.ts"

/** The guide quotes the phrases that it advises against. */
const WRITING_GUIDE = "docs/project/writing-guide.md"

/** This file's samples contain nonstandard phrases on purpose. */
const THIS_FILE = "test/repository/prose.test.ts"

const lint = (text: string) => checkProse({ path: "page.md", text })

it("every Markdown page uses standard terms", () => {
  const pages = PATHS.filter((path) => path.endsWith(".md") && path !== WRITING_GUIDE)
  expect(formatViolations(pages.map(readSource).flatMap(checkProse))).toEqual([])
})

it("the comments and strings of every source file use standard terms", () => {
  const paths = [...listCodePaths(), ...PATHS.filter((path) => /\.(proto|vue)$/.test(path))]
  const sources = paths.filter((path) => path !== THIS_FILE).map(readSource)
  expect(formatViolations(sources.flatMap(checkProse))).toEqual([])
})

describe("the prose linter", () => {
  it("reports a phrase with its line and its replacement", () => {
    expect(lint("# Title\n\nTwo calls are under\nway.")).toEqual([
      { path: "page.md", line: 3, message: expect.stringMatching(/"under way"; write: in flight/) }
    ])
  })

  it("ignores code spans and link targets", () => {
    expect(lint("Set `texts` as in [the guide](time-out.md).")).toEqual([])
  })

  it.each<[string, string, ReadonlyArray<number>]>([
    ["a trailing comment", "f()\ng() // It is under way.", [2]],
    ["consecutive line comments", "f()\n  // It is under\n  // way.", [2]],
    ["a doc comment", "/**\n * One.\n *\n * It is under\n * way.\n */", [4]],
    ["strings", "f(\"under way\")\n\nf('under way')", [1, 3]],
    ["a template", "f(`one\nunder way`)", [2]],
    ["a comment after a regular expression", "f(/[`/]/)\n// under way\nf(/`/)", [2]],
    ["identifiers, keys and code spans", 'texts["texts"] // See `texts`.', []],
    ["an interpolation", `f(\`got $\{texts}\`)`, []],
    ["separate strings", 'f("it is under", "way too long")', []]
  ])("reports only the prose in source code with %s", (_, text, lines) => {
    expect(checkProse({ path: "code.ts", text }).map(({ line }) => line)).toEqual(lines)
  })

  it("accepts every term that the writing guide recommends", () => {
    const [, terms] = readSource(WRITING_GUIDE).text.split("\n## Part 3. Terms\n")
    const recommended = Array.from(terms!.matchAll(/^\| .+ \| (.+) \|$/gm), ([, term]) => term!)
    expect(recommended.length).toBeGreaterThan(100)
    expect(recommended.flatMap(lint)).toEqual([])
  })

  it.each([
    "Each replica applies the log in order.",
    "PBFT needs 2f + 1 honest nodes.",
    "The certificate authority signs the name in the authority component of the URL.",
    "The threshold is the floor of n / 2, plus one.",
    "There is no quorum.",
    "A frame is copied between two ring buffers.",
    "The handshake generates a temporary key pair."
  ])("accepts standard technical English: %s", (sentence) => {
    expect(lint(sentence)).toEqual([])
  })
})

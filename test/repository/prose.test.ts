import { describe, expect, it } from "vitest"
import { checkProse } from "./checkProse.ts"
import { formatViolations, PATHS, readSource } from "./sources.ts"

/** The guide quotes the phrases that it advises against. */
const WRITING_GUIDE = "docs/project/writing-guide.md"

const lint = (text: string) => checkProse({ path: "page.md", text })

it("every Markdown page uses standard terms", () => {
  const pages = PATHS.filter((path) => path.endsWith(".md") && path !== WRITING_GUIDE)
  expect(formatViolations(pages.map(readSource).flatMap(checkProse))).toEqual([])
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

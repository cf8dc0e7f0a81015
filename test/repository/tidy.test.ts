/** Checks line lengths, forbidden text, links, file names and lock files. */
import { describe, expect, it } from "vitest"
import {
  checkCase,
  checkColumns,
  checkLinks,
  checkLock,
  checkMentions,
  checkText
} from "./checkTidy.ts"
import {
  formatViolations,
  listCodePaths,
  PATHS,
  readSource,
  type Source,
  type Violation
} from "./sources.ts"

const code = listCodePaths().map(readSource)
const docs = PATHS.filter((path) => /\.md$/.test(path)).map(readSource)
const protos = PATHS.filter((path) => /\.proto$/.test(path)).map(readSource)
const texts = [...code, ...protos, ...docs]
const paths = new Set(PATHS)

const findViolations = (
  sources: ReadonlyArray<Source>,
  check: (source: Source) => ReadonlyArray<Violation>
): ReadonlyArray<string> => formatViolations(sources.flatMap(check))

/** These two files are exempt because they contain the forbidden text as patterns and samples. */
const NAMES_THE_BANNED = /^test\/repository\/(tidy\.test|checkTidy)\.ts$/

describe("every file", () => {
  it("has at most 100 columns per line of code", () => {
    expect(findViolations([...code, ...protos], checkColumns)).toEqual([])
  })

  it("contains no external references, unfinished-work markers or skipped tests", () => {
    const checked = texts.filter(({ path }) => !NAMES_THE_BANNED.test(path))
    expect(findViolations(checked, checkText)).toEqual([])
  })

  it("mentions only paths that exist", () => {
    expect(
      findViolations(texts, (source) => checkMentions(source, (path) => paths.has(path)))
    ).toEqual([])
  })

  it("links only to files and headings that exist", () => {
    const read = (path: string): string | undefined =>
      paths.has(path)
        ? readSource(path).text
        : PATHS.some((other) => other.startsWith(path))
          ? ""
          : undefined
    expect(findViolations(docs, (source) => checkLinks(source, read))).toEqual([])
  })

  it("has a unique path on case-insensitive file systems", () => {
    expect(formatViolations(checkCase(PATHS))).toEqual([])
  })
})

describe("package-lock.json", () => {
  it("includes every dependency that it references, as npm ci requires", () => {
    const locks = PATHS.filter((path) => path.endsWith("package-lock.json")).map(readSource)
    expect(findViolations(locks, checkLock)).toEqual([])
  })
})

const getMessages = (violations: ReadonlyArray<Violation>) =>
  violations.map(({ message }) => message)

describe("checkColumns", () => {
  it("reports a line over 100 columns unless it contains a URL", () => {
    const found = (text: string) => getMessages(checkColumns({ path: "src/base/a.ts", text }))
    expect(found("x".repeat(100))).toEqual([])
    expect(found("x".repeat(101))).toEqual(["101 columns; at most 100"])
    expect(found(`// https://${"x".repeat(101)}`)).toEqual([])
  })
})

describe("the text checks", () => {
  const found = (text: string, path = "docs/a.md") => getMessages(checkText({ path, text }))

  it.each([
    "see /work/main",
    "see ../shared/research",
    "as DESIGN.md says",
    "(design/engine.md 4)",
    "comes with issue 7",
    "// TODO: later",
    'it.effect.only("a", () => {})',
    'describe.todo("a")',
    "ctx.skip()",
    "// @ts-ignore",
    "// @ts-expect-error"
  ])("reject: %s", (text) => {
    expect(found(text)).toHaveLength(1)
  })

  it("reject instanceof Error only in code that can run in Jest's sandbox", () => {
    expect(found("thrown instanceof Error", "src/a.ts")).toHaveLength(1)
    expect(found("thrown instanceof Error", "tools/a.ts")).toEqual([])
  })

  it("allow expected compiler errors in test/types", () => {
    expect(found("// @ts-expect-error", "test/types/a.ts")).toEqual([])
  })

  it("report links to missing files and headings, except in code blocks", () => {
    const files = new Map([["docs/b.md", "# One word, one *meaning*\n"]])
    const links = (text: string) =>
      getMessages(checkLinks({ path: "docs/a.md", text }, (path) => files.get(path)))
    expect(links("[b](b.md) [c](https://example.org) [d](b.md#one-word-one-meaning)")).toEqual([])
    expect(links("[b](../b.md)")).toEqual(["a link to b.md, which does not exist"])
    expect(links("[b](b.md#two)")).toEqual(["a link to #two, which is not a heading in docs/b.md"])
    expect(links("# Here\n[b](#here) [c](#there)")).toHaveLength(1)
    expect(links("```\n[b](gone.md)\n```")).toEqual([])
  })

  it("report missing paths in prose and comments, but not in string literals", () => {
    const named = (path: string, text: string) =>
      getMessages(checkMentions({ path, text }, (other) => other === "src/base/prng.ts"))
    expect(
      named("docs/a.md", "see `src/base/prng.ts`, src/*.ts and https://a.org/src/x.ts")
    ).toEqual([])
    expect(named("docs/a.md", "see `src/base/gone.ts`")).toHaveLength(1)
    expect(named("src/a.ts", "// src/base/gone.ts has it")).toHaveLength(1)
    expect(named("src/a.ts", 'const path = "src/base/gone.ts"')).toEqual([])
  })
})

describe("the file checks", () => {
  it("report a dependency that is missing from a lock file", () => {
    const found = (packages: object) =>
      getMessages(checkLock({ path: "package-lock.json", text: JSON.stringify({ packages }) }))
    const asks = { optionalDependencies: { b: "1.0.0" } }
    expect(found({ "node_modules/a": asks, "node_modules/b": {} })).toEqual([])
    expect(found({ "node_modules/a": asks, "node_modules/a/node_modules/b": {} })).toEqual([])
    expect(found({ "node_modules/a": asks })).toEqual(["lacks b, which node_modules/a asks for"])
  })

  it("report paths that differ only by case", () => {
    expect(getMessages(checkCase(["src/Tally.ts", "src/tally.ts", "src/x.ts"]))).toEqual([
      "differs from src/Tally.ts only by case"
    ])
  })
})

it.each([
  "votes.length >= system.quorum.sizeMin",
  "count > 2 * system.faults",
  "const { faults, size } = context.system",
  "({ faults }: QuorumSystem) => faults + 1"
])("checkText rejects a quorum that a protocol decides by a count: %s", (text) => {
  expect(checkText({ path: "examples/a/a.ts", text })).toHaveLength(1)
})

/** Checks the code, commands and limits in the READMEs and guides against the repository. */
import { describe, expect, it } from "vitest"
import { ERROR_CODES } from "../../src/base/errorCode.ts"
import { formatViolations, PATHS, readSource, type Violation } from "../repository/sources.ts"
import { DOCUMENTED_LIMITS } from "./documentedLimits.ts"
import { checkCodeBlocks, checkCommands, checkDocumentedLimits } from "./pages.ts"

const docs = PATHS.filter((path) => /\.md$/.test(path)).map(readSource)
const GUIDE = /^docs\/((?!decisions|project|site|reference\/wire-protocol)[\w-]+\/.*\.md)$/
const readmes = docs.filter(
  ({ path }) =>
    /^(packages\/protoc-gen-quorate\/|(examples|apps)\/[^/]+\/)?README\.md$/.test(path) ||
    GUIDE.test(path)
)
const { scripts, engines } = JSON.parse(readSource("package.json").text) as {
  scripts: object
  engines: { node: string }
}

describe("the documentation", () => {
  it("shows only code that matches a source file", () => {
    const read = (path: string) => (PATHS.includes(path) ? readSource(path).text : undefined)
    expect(formatViolations(readmes.flatMap((source) => checkCodeBlocks(source, read)))).toEqual([])
  })

  it("does not refer users to decision records, which the site omits", () => {
    const linking = readmes.filter(({ text }) => text.includes("decisions/"))
    expect(linking.map(({ path }) => path)).toEqual([])
  })

  it("mentions only npm scripts and tools that exist", () => {
    const tools = Object.keys(JSON.parse(readSource("tools/tools.json").text))
    const known = new Set([...Object.keys(scripts), ...tools.map((name) => `tool -- ${name}`)])
    expect(formatViolations(docs.flatMap((source) => checkCommands(source, known)))).toEqual([])
  })
})

describe("a new project", () => {
  it("requires the Node.js version that the README and the tutorial state", () => {
    const node = `${engines.node.replace(">=", "Node.js ")} or newer`
    for (const path of ["README.md", "docs/tutorials/replicated-service.md"])
      expect(readSource(path).text, path).toContain(node)
  })

  it("disables the same Buf lint rules for phases as this repository", () => {
    const excepted = (path: string) =>
      readSource(path).text.match(/(?<=^ {4}- )(RPC|SERVICE)_\w+/gm)
    expect(excepted("packages/create-quorate/files/common/buf.yaml")).toEqual(excepted("buf.yaml"))
  })
})

it("the README has fewer than 120 lines", () => {
  expect(readSource("README.md").text.split("\n").length).toBeLessThan(120)
})

it("docs/README.md links to every guide", () => {
  const { text } = readSource("docs/README.md")
  const guides = PATHS.flatMap((path) => GUIDE.exec(path)?.[1] ?? [])
  expect(guides.filter((guide) => !text.includes(`](${guide})`))).toEqual([])
})

it("the error reference lists every error code with its retry behavior and resolution", () => {
  const rows = readSource("docs/reference/errors.md").text.matchAll(
    /^\| `(\w+)` \| (\S+) \| (Yes|No) \| .+ \| .+ \|$/gm
  )
  expect(
    Array.from(rows, ([, reason, code, retried]) => [reason, code, retried === "Yes"])
  ).toEqual(
    Object.entries(ERROR_CODES).map(([reason, { code, retry }]) => [
      reason,
      reason === "handler_failed" ? "Any" : `\`${code}\``,
      retry
    ])
  )
})

it("every documented limit has the value that the code uses", () => {
  expect(readSource("docs/reference/limits.md").text).toMatch(/^\| `bodyBytesMax` \|/m)
  expect(
    formatViolations(docs.flatMap((source) => checkDocumentedLimits(source, DOCUMENTED_LIMITS)))
  ).toEqual([])
})

it("the numbered guarantees correspond one-to-one to the guarantee test files", () => {
  const listed = readSource("docs/concepts/guarantees.md").text.matchAll(/^\| P(\d+) \|/gm)
  const tested = PATHS.flatMap(
    (path) => /^test\/simulation\/guarantees\/P(\d+)-/.exec(path)?.[1] ?? []
  )
  expect(Array.from(listed, ([, number]) => Number(number))).toEqual(tested.map(Number))
})

describe("the documentation checks", () => {
  const getMessages = (violations: ReadonlyArray<Violation>) =>
    violations.map(({ message }) => message)
  const programs = (text: string) =>
    getMessages(
      checkCodeBlocks({ path: "README.md", text }, (path) =>
        path === "a.ts" ? "const a = 1\nconst b = 2\nconst c = 3\n" : undefined
      )
    )
  const block = (marker: string, code: string) => `${marker}\n\`\`\`ts\n${code}\n\`\`\``

  it("accept a block that matches a whole file or a range of its lines", () => {
    expect(programs(block("<!-- file: a.ts -->", "const a = 1\nconst b = 2\nconst c = 3"))).toEqual(
      []
    )
    expect(programs(block("<!-- part of: a.ts -->", "const b = 2"))).toEqual([])
  })

  it("reject a block that differs from its file, names a missing file or has no marker", () => {
    expect(programs(block("<!-- file: a.ts -->", "const b = 2"))).toEqual(["differs from a.ts"])
    expect(programs(block("<!-- part of: a.ts -->", "const b = 3"))).toEqual(["differs from a.ts"])
    expect(programs(block("<!-- part of: a.ts -->", "const b"))).toEqual(["differs from a.ts"])
    expect(programs(block("<!-- file: b.ts -->", ""))).toEqual(["b.ts does not exist"])
    expect(programs(block("", "const b = 2"))).toHaveLength(1)
    expect(programs("```sh\nnpm ci\n```")).toEqual([])
  })

  it("reject an unknown limit and a limit with the wrong value", () => {
    const limits = (text: string) =>
      getMessages(checkDocumentedLimits({ path: "README.md", text }, { sessionsMax: 4096 }))
    expect(limits("| `sessionsMax` | 4,096 | x |\n| `sessionsMax` | is | x |")).toEqual([])
    expect(limits("| `sessionsMax` | 4,095 | x |")).toEqual(["sessionsMax is 4096"])
    expect(limits("| `sessions` | 4,096 | x |")).toEqual(["sessions is not a limit"])
  })

  it("reject unknown npm scripts and tools", () => {
    const commands = (text: string) =>
      getMessages(checkCommands({ path: "README.md", text }, new Set(["test", "sim"])))
    expect(commands("npm test, npm ci, `npm run sim -- --seed 1`, npm run --silent sim")).toEqual(
      []
    )
    expect(commands("npm start < input")).toEqual(["unknown command: start"])
    expect(commands("npm run bench -- x")).toEqual(["unknown command: bench"])
    expect(commands("npm run tool -- x --help")).toEqual(["unknown command: tool -- x"])
  })
})

/** `ACCEPT=1 npx vitest run test/docs/referencePages.test.ts` updates the CLI reference pages. */
import { writeFileSync } from "node:fs"
import { stripVTControlCharacters } from "node:util"
import * as Effect from "effect/Effect"
import { describe, expect, it } from "vitest"
import { KV } from "../../apps/paxos/kv/cli/kv.ts"
import { QUORATE } from "../../cli/quorate.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { PATHS, ROOT, readSource } from "../repository/sources.ts"
import { captureProgram } from "../support/cli.ts"

type Run = (args: ReadonlyArray<string>) => Effect.Effect<{ readonly stdout: string }>

const GENERATED = /(?<=^<!-- commands -->\n)[\s\S]*?(?=^<!-- \/ -->$)/m
const SUBCOMMANDS = /(?<=^SUBCOMMANDS\n)(?: .*\n)+/m

/** Returns a table row with the summary of each command below the command that `args` names. */
const formatRows = (run: Run, args: ReadonlyArray<string>): ReadonlyArray<string> => {
  const help = stripVTControlCharacters(Effect.runSync(run([...args, "--help"])).stdout)
  const list = SUBCOMMANDS.exec(help)?.[0] ?? ""
  return Array.from(list.matchAll(/^ {2}([\w-]+) +(.+)$/gm)).flatMap(([, name, summary]) => {
    const words = [...args, name!]
    return [`| \`${words.join(" ")}\` | ${summary!.trim()} |`, ...formatRows(run, words)]
  })
}

describe("the CLI reference", () => {
  it.each<[string, Run]>([
    ["quorate", (args) => captureProgram(QUORATE, args)],
    ["quorate-kv", (args) => captureProgram(KV, args)]
  ])("lists every %s command with its summary from --help", (name, run) => {
    const path = `docs/reference/${name}-cli.md`
    const { text } = readSource(path)
    expect(text).toMatch(GENERATED)
    const rows = formatRows(run, [])
    expect(rows).not.toEqual([])
    const table = ["| Command | Description |", "|---|---|", ...rows].join("\n")
    const expected = text.replace(GENERATED, () => `\n${table}\n\n`)
    if (process.env["ACCEPT"] === "1") writeFileSync(ROOT + path, expected)
    else expect(text, `${path} is stale; rerun with ACCEPT=1`).toBe(expected)
  })
})

describe("the troubleshooting page", () => {
  it("quotes only messages that exist in the source code", () => {
    const code = PATHS.filter((path) =>
      /^(src|apps|cli|bench\/harness|packages)\/.*(?<!\.test)\.ts$/.test(path)
    )
      .map((path) => readSource(path).text)
      .join("\n")
    const page = readSource("docs/operations/troubleshooting.md").text
    // A message is in the first column, and an ellipsis stands for a variable part.
    const phrases = Array.from(page.matchAll(/^\| `(.+?)` \|/gm))
      .flatMap(([, message]) => message!.split("…"))
      .map((phrase) => phrase.trim())
    expect(phrases).not.toEqual([])
    expect(phrases.filter((phrase) => !code.includes(phrase))).toEqual([])
  })
})

describe("the default state size limit", () => {
  const limit = `${LIMITS.stateBytesMax / 2 ** 20} MiB`

  it("is the size that the limits page states", () => {
    expect(readSource("docs/reference/limits.md").text).toContain(`default is ${limit}`)
  })

  it("is the only memory size that the README and the service tutorial state", () => {
    const sizes = ["README.md", "docs/tutorials/replicated-service.md"]
      .flatMap((path) => readSource(path).text.split("\n"))
      .flatMap((line) => (/memory/i.test(line) && line.match(/\d+ MiB/g)) || [])
    expect(new Set(sizes)).toEqual(new Set([limit]))
  })
})

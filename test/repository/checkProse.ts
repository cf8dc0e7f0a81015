/**
 * The prose linter. It reports phrases that have a standard technical equivalent, as listed in
 * proseTerms.tsv. A match marks a paragraph that needs rewriting; a clean result does not show
 * that a page is well written.
 */
import { readSource, type Source, type Violation } from "./sources.ts"

const RULES = readSource("test/repository/proseTerms.tsv")
  .text.split("\n")
  .filter((row) => row !== "" && !row.startsWith("#"))
  .map((row) => {
    const [pattern, replacement] = row.split("\t") as [string, string]
    return { pattern: new RegExp(pattern, "gi"), replacement }
  })

const CODE_AND_LINK_TARGETS = /`[^`\n]*`|\]\([^)\n]*\)/g

/** Returns the nonstandard phrases of a Markdown page, including those in its code blocks. */
export const checkProse = ({ path, text }: Source): ReadonlyArray<Violation> => {
  // Both replacements preserve offsets. Joining the lines finds phrases that span a line break.
  const prose = text
    .replace(CODE_AND_LINK_TARGETS, (code) => "_".repeat(code.length))
    .replace(/(?<!\n)\n(?!\n)/g, " ")
  return RULES.flatMap(({ pattern, replacement }) =>
    Array.from(prose.matchAll(pattern), ({ 0: phrase, index }) => ({
      path,
      line: text.slice(0, index).split("\n").length,
      message: `nonstandard phrase "${phrase}"; write: ${replacement}`
    }))
  )
}

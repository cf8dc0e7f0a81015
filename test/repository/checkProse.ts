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

/**
 * The tokens of TypeScript, JavaScript and Protobuf that can contain prose. Scanning for them is
 * much faster than parsing. Regular expressions are matched only to skip the quotes inside them.
 */
const TOKENS = new RegExp(
  [
    /(?<comment>\/\/.*|\/\*[\s\S]*?\*\/)/,
    /(?<string>"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|`(?:[^`\\]|\\[\s\S])*`)/,
    /\/(?<=[(,=:[!&|?>]\s*\/)(?:[^/[\\\n]|\\.|\[(?:[^\]\\\n]|\\.)*\])+\//
  ]
    .map(({ source }) => source)
    .join("|"),
  "g"
)
const COMMENT_MARKERS = /^[ \t]*(?:\/\/+|\/?\*+\/?)[ \t]*/gm
const INTERPOLATIONS = /\$\{[^}]*\}?/g

/** Replaces text with a separator that no phrase can span, and keeps its line breaks. */
const mask = (text: string): string => text.replace(/[^\n]+/g, "|")

/** Returns the comments and strings of a source file, each on its original line. */
const extractProse = (code: string): string => {
  let prose = ""
  let end = 0
  for (const { 0: token, index, groups } of code.matchAll(TOKENS)) {
    const { comment, string } = groups!
    // A string without a space is a key or a path.
    if (comment === undefined && !string?.includes(" ")) continue
    prose += mask(code.slice(end, index).replace(/[ \t]+$/, ""))
    prose +=
      comment?.replace(COMMENT_MARKERS, "") ??
      `|${token.slice(1, -1).replace(INTERPOLATIONS, mask)}|`
    end = index + token.length
  }
  return prose
}

/**
 * Returns the nonstandard phrases of a Markdown page, including those in its code blocks, or of the
 * comments and strings of a source file.
 */
export const checkProse = ({ path, text }: Source): ReadonlyArray<Violation> => {
  const lines = path.endsWith(".md") ? text : extractProse(text)
  // Both replacements preserve offsets. Joining the lines finds phrases that span a line break.
  const prose = lines
    .replace(CODE_AND_LINK_TARGETS, (code) => "_".repeat(code.length))
    .replace(/(?<!\n)\n(?!\n)/g, " ")
  return RULES.flatMap(({ pattern, replacement }) =>
    Array.from(prose.matchAll(pattern), ({ 0: phrase, index }) => ({
      path,
      line: lines.slice(0, index).split("\n").length,
      message: `nonstandard phrase "${phrase}"; write: ${replacement}`
    }))
  )
}

/** Checks that the code, commands and limits in a Markdown page match the repository. */
import type { Source, Violation } from "../repository/sources.ts"

export interface Block {
  readonly language: string
  readonly code: string
  readonly line: number
  /** The path in the `<!-- file: PATH -->` or `<!-- part of: PATH -->` marker above the block. */
  readonly file: string | undefined
  readonly whole: boolean
}

const FENCE = /^```(\w*)$/
const MARKER = /^<!-- (file|part of): (\S+) -->$/

/** Returns the fenced code blocks of a Markdown file. */
export const parseCodeBlocks = (text: string): ReadonlyArray<Block> => {
  const lines = text.split("\n")
  const blocks: Array<Block> = []
  for (let at = 0; at < lines.length; at++) {
    const fence = FENCE.exec(lines[at]!)
    if (fence === null) continue
    const end = lines.indexOf("```", at + 1)
    const marker = MARKER.exec(lines[at - 1] ?? "")
    blocks.push({
      language: fence[1]!,
      code: lines.slice(at + 1, end).join("\n"),
      line: at + 1,
      file: marker?.[2],
      whole: marker?.[1] === "file"
    })
    at = end < 0 ? lines.length : end
  }
  return blocks
}

const PROGRAM = /^(ts|proto|json|go|nginx)$/

/** Reports source code blocks that do not match their file, or a contiguous range of its lines. */
export const checkCodeBlocks = (
  { path, text }: Source,
  read: (path: string) => string | undefined
): ReadonlyArray<Violation> =>
  parseCodeBlocks(text).flatMap(({ language, code, line, file, whole }) => {
    const broken = (message: string) => [{ path, line, message }]
    if (file === undefined && !PROGRAM.test(language)) return []
    if (file === undefined) return broken("a program without `<!-- file: PATH -->` above it")
    const contents = read(file)?.trimEnd()
    if (contents === undefined) return broken(`${file} does not exist`)
    if (whole ? contents === code : `\n${contents}\n`.includes(`\n${code}\n`)) return []
    return broken(`differs from ${file}`)
  })

/** Reports `npm` commands that refer to an unknown script or tool. */
export const checkCommands = (
  { path, text }: Source,
  commands: ReadonlySet<string>
): ReadonlyArray<Violation> =>
  text.split("\n").flatMap((content, at) =>
    [...content.matchAll(/\bnpm (?:run (?:--?\S+ )*(tool -- [a-z][\w-]*|[\w:]+)|(test|start)\b)/g)]
      .map(([, run, short]) => run ?? short!)
      .filter((command) => !commands.has(command))
      .map((command) => ({ path, line: at + 1, message: `unknown command: ${command}` }))
  )

/** Reports table rows that start with a limit's name and give the wrong value. */
export const checkDocumentedLimits = (
  { path, text }: Source,
  limits: { readonly [name: string]: number }
): ReadonlyArray<Violation> =>
  text.split("\n").flatMap((content, at) => {
    const row = /^\| `(\w+)` \| ([\d,]+) \|/.exec(content)
    if (row === null) return []
    const [, name, shown] = row
    if (limits[name!] === Number(shown!.replaceAll(",", ""))) return []
    return [{ path, line: at + 1, message: `${name} is ${limits[name!] ?? "not a limit"}` }]
  })

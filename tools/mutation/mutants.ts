/** Lists mutants with StrykerJS's instrumenter, and draws a sample that is stable under edits. */
import { hash } from "node:crypto"
import { readFileSync } from "node:fs"
import { createRequire } from "node:module"
import { AREAS, findSources } from "./scope.ts"

// The type checker runs without this directory's packages, so it must not resolve the import.
const { Instrumenter } = createRequire(import.meta.url)("@stryker-mutator/instrumenter")

/** A range of offsets in a source file. */
export interface Span {
  readonly start: number
  readonly end: number
}

export interface Mutant extends Span {
  /** A hash of the function, mutator and source text, which is independent of file and line. */
  readonly id: string
  readonly area: string
  readonly file: string
  readonly line: number
  /** The innermost named function, or an empty string at the top level of the module. */
  readonly functionName: string
  readonly functionStart: number
  readonly mutator: string
  readonly original: string
  readonly replacement: string
}

/** Calls that have no effect in correct code, so that no test can detect their removal. */
const IGNORED_CALLS = new Set(["assert", "mark"])
const SILENT_LOGGER = { debug() {}, info() {}, isDebugEnabled: () => false }

/** Returns a function that converts a zero-based line and column to an offset. */
export const makeOffsetOf = (source: string): ((line: number, column: number) => number) => {
  const lineStarts = [0, ...[...source.matchAll(/\n/g)].map(({ index }) => index + 1)]
  return (line, column) => lineStarts[line]! + column
}

const normalize = (code: string): string =>
  code
    .replace(/\/\*.*?\*\/|(?<=\s)\/\/[^\n]*/gs, "")
    .replace(/\s+/g, " ")
    .trim()

const listFileMutants = async (file: string): Promise<Array<Omit<Mutant, "id" | "area">>> => {
  const content = readFileSync(file, "utf8")
  const functions: Array<Span & { readonly name: string }> = []
  // The instrumenter passes every Babel node to this hook, outer nodes first.
  const shouldIgnore = (path: any): string | undefined => {
    const { node, parent } = path
    const name = path.isFunction() && (node.id ?? node.key ?? parent.id)?.name
    if (name) functions.push({ name, start: node.start, end: node.end })
    return IGNORED_CALLS.has((node.expression ?? node).callee?.name) ? "no effect" : undefined
  }
  const { mutants } = await new Instrumenter(SILENT_LOGGER).instrument(
    [{ name: file, content, mutate: true }],
    // Nearly all string literals are either messages or tags that the type checker verifies.
    { plugins: null, excludedMutations: ["StringLiteral"], ignorers: [{ shouldIgnore }] }
  )
  const offsetOf = makeOffsetOf(content)
  return mutants
    .filter(({ status }: any) => status !== "Ignored")
    .map(({ location, mutatorName, replacement }: any) => {
      const start = offsetOf(location.start.line, location.start.column)
      const end = offsetOf(location.end.line, location.end.column)
      const enclosing = functions.findLast((it) => it.start < start && end <= it.end)
      return {
        file,
        line: location.start.line + 1,
        start,
        end,
        functionName: enclosing?.name ?? "",
        functionStart: enclosing?.start ?? 0,
        mutator: mutatorName,
        original: normalize(content.slice(start, end)),
        replacement
      }
    })
}

export const listMutants = async (): Promise<Array<Mutant>> => {
  const mutants: Array<Mutant> = []
  const occurrences = new Map<string, number>()
  for (const [area, targets] of Object.entries(AREAS))
    for (const [pattern, functions] of targets) {
      const found = (await Promise.all(findSources(pattern).map(listFileMutants)))
        .flat()
        .filter(({ functionName }) => functions?.test(functionName) ?? true)
      if (found.length === 0) throw new Error(`no mutants in ${pattern}: update AREAS in scope.ts`)
      for (const mutant of found) {
        const { functionName, mutator, original, replacement } = mutant
        const key = [area, functionName, mutator, original, normalize(replacement)].join("\n")
        const occurrence = occurrences.get(key) ?? 0
        occurrences.set(key, occurrence + 1)
        mutants.push({ ...mutant, area, id: hash("sha256", `${key}\n${occurrence}`).slice(0, 8) })
      }
    }
  return mutants
}

/** Draws a uniform sample. Adding or removing a mutant does not change the rank of any other. */
export const drawSample = (all: ReadonlyArray<Mutant>, seed: number, size: number): Array<Mutant> =>
  all
    .map((mutant) => ({ mutant, rank: hash("sha256", `${seed} ${mutant.id}`) }))
    .sort((a, b) => (a.rank < b.rank ? -1 : 1))
    .slice(0, size)
    .map(({ mutant }) => mutant)

/** Returns the text of the mutant's file with the mutation applied. */
export const applyMutant = ({ file, start, end, mutator, replacement }: Mutant): string => {
  const source = readFileSync(file, "utf8")
  // Swapping && and || changes precedence.
  const code = mutator === "LogicalOperator" ? `(${replacement})` : replacement
  return source.slice(0, start) + code + source.slice(end)
}

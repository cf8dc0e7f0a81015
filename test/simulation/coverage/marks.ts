import { globSync, readFileSync } from "node:fs"
import { ROOT } from "../../repository/sources.ts"

const MARK_CALL = /\bmark\(([^()]*(?:\([^()]*\)[^()]*)*)\)/g

const MARKS = globSync("{apps,cli,src}/**/*.ts", { cwd: ROOT })
  .filter((file) => !file.endsWith(".test.ts"))
  .flatMap((file) => [...readFileSync(`${ROOT}${file}`, "utf8").matchAll(MARK_CALL)])
  .flatMap(([, argument]) => Array.from(argument!.matchAll(/"(.+?)"/g), ([, name]) => name!))

/** Returns the matching coverage marks that occur in the sources, in alphabetical order. */
export const listMarks = (pattern: RegExp): ReadonlyArray<string> =>
  [...new Set(MARKS)].filter((name) => pattern.test(name)).sort()

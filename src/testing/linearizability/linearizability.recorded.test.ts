/**
 * Runs the checker on histories that were recorded from other systems and have known verdicts. See
 * src/testing/linearizability/testdata/README.md.
 */
import { readFileSync } from "node:fs"
import { describe, expect, it } from "vitest"
import { FORMATS, readHistory } from "../../../test/linearizability/recordedHistories.ts"
import { checkLinearizability } from "./linearizability.ts"

const FOLDER = new URL("./testdata/", import.meta.url)
const read = (path: string): string => readFileSync(new URL(path, FOLDER), "utf8")
const known = read("verdicts.tsv")
  .trimEnd()
  .split("\n")
  .map((line) => line.split("\t") as [string, string])

describe("checkLinearizability on recorded histories", () => {
  it("loads all 56 verdicts", () => {
    expect(known.length).toBe(56)
  })

  it.each(known)("matches the verdict for %s (linearizable: %s)", (path, linearizable) => {
    const format = FORMATS[path.split("/")[0]!]!
    const { kind } = checkLinearizability(readHistory(read(path), format), format.model)
    expect(kind).toBe(linearizable === "true" ? "linearizable" : "not-linearizable")
  })
})

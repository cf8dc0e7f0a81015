import { readSource } from "../repository/sources.ts"

/** Returns the cells of one column of the access table in SECURITY.md, keyed by caller. */
export const readColumn = (column: string): Readonly<Record<string, string>> => {
  const [table] = readSource("SECURITY.md").text.match(/^\| Caller .*(\n\|.*)+/m)!
  const [heading, _, ...rows] = table
    .split("\n")
    .map((line) => line.split("|").map((cell) => cell.trim()))
  const at = heading!.indexOf(column)
  return Object.fromEntries(rows.map((cells) => [cells[1], cells[at]!]))
}

/**
 * Part of `npm run check`: regenerates the code and fails if the checked-in files differ.
 * The regenerated files are left in place, ready to be reviewed and committed.
 */
import { spawnSync } from "node:child_process"
import { globSync, readFileSync } from "node:fs"

const FILES = [
  "{gen,src/telemetry/gen,{examples,apps}/*/gen,bench/gen,test/**/gen}/**/*.ts",
  "gen/group.schema.json"
]

const readGenerated = (): ReadonlyMap<string, string> =>
  new Map(globSync(FILES).map((path) => [path, readFileSync(path, "utf8")]))

const before = readGenerated()
const { status } = spawnSync("npm", ["run", "--silent", "generate"], { stdio: "inherit" })
if (status !== 0) process.exit(status ?? 1)
const after = readGenerated()

const changed = [...new Set([...before.keys(), ...after.keys()])]
  .filter((path) => before.get(path) !== after.get(path))
  .toSorted()
if (after.size === 0) {
  process.stderr.write("no generated files found after `npm run generate`: check buf.gen.yaml\n")
  process.exit(1)
}
if (changed.length > 0) {
  const list = changed.map((path) => `  ${path}\n`).join("")
  process.stderr.write(
    `generated files were out of date and have been regenerated; commit the changes:\n${list}`
  )
  process.exit(1)
}
process.stdout.write(`${after.size} generated files are up to date\n`)

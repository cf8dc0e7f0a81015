/** Runs the commands of an example's README as a reader would. */
import { mkdirSync, symlinkSync } from "node:fs"
import { join } from "node:path"
import { parseCodeBlocks } from "../../docs/pages.ts"
import { ROOT, readSource } from "../../repository/sources.ts"
import { ProcessGroup } from "./processGroup.ts"
import { Program } from "./program.ts"

/** Returns the shell scripts in the README of a directory such as "examples/avid". */
export const readScripts = (example: string): ReadonlyArray<string> =>
  parseCodeBlocks(readSource(`${example}/README.md`).text)
    .filter(({ language }) => language === "sh")
    .map(({ code }) => code)

/** Returns a function that runs a script in a copy of the repository whose ports are free. */
export const makeTerminal = async (example: string) => {
  const { nodes, ...settings } = JSON.parse(readSource(`${example}/group.json`).text)
  const { folder } = await ProcessGroup.make({ ...settings, size: nodes.length })
  mkdirSync(join(folder, example), { recursive: true })
  symlinkSync(join(folder, "group.json"), join(folder, example, "group.json"))
  const programs = [`${example}/server.ts`, `${example}/client.ts`]
  for (const path of ["package.json", "node_modules", "apps", ...programs])
    symlinkSync(join(ROOT, path), join(folder, path))
  return (script: string) =>
    new Program("sh", ["-c", script.replace(/^node /m, "exec node ")], { cwd: folder })
}

/** Runs the commands of an example's README as a reader would. */
import { globSync, mkdirSync, symlinkSync } from "node:fs"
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

/**
 * Returns a function that runs a script in a copy of the repository whose ports are free.
 * @param size the number of nodes, if the example has no group file. `keygen` then receives free
 * addresses, because its default ports may be in use.
 */
export const makeTerminal = async (example: string, size?: number) => {
  const { nodes, ...settings } = size ? {} : JSON.parse(readSource(`${example}/group.json`).text)
  // `durable: true` would create the keys, but the example's own `keygen` command must do that.
  const group = await ProcessGroup.make({ ...settings, durable: false, size: size ?? nodes.length })
  group.update(settings)
  const { folder, addresses } = group
  mkdirSync(join(folder, example), { recursive: true })
  symlinkSync(join(folder, "group.json"), join(folder, example, "group.json"))
  const programs = globSync(`${example}/*.ts`, { cwd: ROOT })
  for (const path of ["package.json", "node_modules", "apps", "cli", ...programs])
    symlinkSync(join(ROOT, path), join(folder, path))
  const flags = size ? addresses.map((address) => ` --address ${address}`).join("") : ""
  return (script: string) => {
    const command = script.replace(/^node /m, "exec node ").replace(" keygen", `$&${flags}`)
    return new Program("sh", ["-c", command], { cwd: folder })
  }
}

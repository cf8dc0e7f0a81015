import { readdirSync, statSync } from "node:fs"
import { join } from "node:path"

/** Lists the paths in a directory tree that grant group or world access, with their modes. */
export const findExposedPaths = (folder: string): ReadonlyArray<string> => {
  const names = readdirSync(folder, { recursive: true, encoding: "utf8" })
  return ["", ...names].flatMap((name) => {
    const mode = statSync(join(folder, name)).mode & 0o777
    return (mode & 0o077) === 0 ? [] : [`${name} ${mode.toString(8)}`]
  })
}

import { readFileSync } from "node:fs"
import { join } from "node:path"

export const ROOT = join(import.meta.dirname, "../..")
/** The package as its users' editors see it: package.json, and the declarations in `dist`. */
export const PACKAGE = join(ROOT, "docs/site/tmp/package")
/** VitePress reads these pages. */
export const PAGES = join(ROOT, "docs/site/tmp/pages")

/** Returns the text of a file of the repository. */
export const readRepoFile = (path: string): string => readFileSync(join(ROOT, path), "utf8")

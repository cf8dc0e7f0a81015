/** Collects the license notices of the third-party code in a bundle. */
import { existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import type { Plugin } from "rolldown"

const read = (...path: ReadonlyArray<string>): string => readFileSync(join(...path), "utf8")

const PACKAGE_ROOT = /^.*node_modules[\\/](@[^\\/]+[\\/])?[^\\/]+/
const COPYRIGHT_HEADER = /^\/\/ Copyright.*\n(\/\/.*\n)*/m

/** Buf's packages have no license file, and state their licenses at the top of each module. */
const readNotice = (root: string, modules: ReadonlyArray<string>): string => {
  if (existsSync(join(root, "LICENSE"))) return read(root, "LICENSE")
  const headers = new Set(modules.flatMap((id) => COPYRIGHT_HEADER.exec(read(id))?.[0] ?? []))
  if (headers.size === 0) throw new Error(`${root} has no LICENSE file and no copyright header`)
  return [...headers].join("\n").replace(/^\/\/ ?/gm, "")
}

/** Writes THIRD_PARTY_LICENSES.txt next to the bundle, for every package that the bundle uses. */
export const emitLicenses = (): Plugin => ({
  name: "licenses",
  generateBundle(_, bundle) {
    const modules = Object.values(bundle)
      .flatMap((file) => (file.type === "chunk" ? file.moduleIds : []))
      .filter((id) => PACKAGE_ROOT.test(id))
    const packages = Map.groupBy(modules.toSorted(), (id) => PACKAGE_ROOT.exec(id)![0])
    const notices = Array.from(packages, ([root, ids]) => {
      const { name, version, license } = JSON.parse(read(root, "package.json"))
      return `${name} ${version}, license: ${license}\n\n${readNotice(root, ids)}`
    })
    const source = [
      "The bundles in this directory contain code from the following packages.\n",
      ...notices,
      read(import.meta.dirname, "Apache-2.0.txt")
    ].join(`\n${"-".repeat(80)}\n`)
    this.emitFile({ type: "asset", fileName: "THIRD_PARTY_LICENSES.txt", source })
  }
})

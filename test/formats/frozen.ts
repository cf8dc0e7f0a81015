/**
 * Samples of the released formats. Each sample's name contains the version of its format, and no
 * test ever replaces a sample, so a change to a format fails until its version changes too.
 *
 * `ACCEPT=1 npx vitest run test/formats` writes the samples of a new version.
 */
import { existsSync, readFileSync, writeFileSync } from "node:fs"
import { ROOT } from "../repository/sources.ts"

/** Returns the path of a sample. */
export const findSample = async (
  name: string,
  create: (path: string) => unknown
): Promise<string> => {
  const path = `${ROOT}test/formats/testdata/${name}`
  if (existsSync(path)) return path
  if (process.env["ACCEPT"] !== "1") throw new Error(`missing sample ${name}; rerun with ACCEPT=1`)
  await create(path)
  return path
}

/** Returns the lines of a sample that is a text file. */
export const readSampleLines = async (
  name: string,
  create: () => ReadonlyArray<string> | Promise<ReadonlyArray<string>>
): Promise<ReadonlyArray<string>> => {
  const path = await findSample(name, async (to) =>
    writeFileSync(to, `${(await create()).join("\n")}\n`)
  )
  return readFileSync(path, "utf8").trimEnd().split("\n")
}

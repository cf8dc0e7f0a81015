// biome-ignore-all lint/style/noRestrictedImports: the playground replaces this module
/** The files that `Simulation.check` reads and writes. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"

const toSeedFileName = (protocol: string, seed: number): string => `${protocol}-${seed}.txt`

export const readText = (path: string): string => readFileSync(path, "utf8")

/** Returns the seeds that {@link saveSeed} has put into `folder`; none if it does not exist. */
export const loadSeeds = (folder: string, protocol: string): ReadonlyArray<number> => {
  mkdirSync(folder, { recursive: true })
  return readdirSync(folder).flatMap((name) => {
    const seed = Number(name.slice(protocol.length + 1, -".txt".length))
    return Number.isSafeInteger(seed) && name === toSeedFileName(protocol, seed) ? [seed] : []
  })
}

/** @param why is for people who find the file */
export const saveSeed = (folder: string, protocol: string, seed: number, why: string): void =>
  writeFileSync(join(folder, toSeedFileName(protocol, seed)), `${why}\n`)

/** Returns the path of the page. */
export const writePage = (
  folder = join(tmpdir(), "quorate"),
  name: string,
  page: string
): string => {
  mkdirSync(folder, { recursive: true })
  const path = join(folder, `${name}.html`)
  writeFileSync(path, page)
  return path
}

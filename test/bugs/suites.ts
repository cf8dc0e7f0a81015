import { readdirSync } from "node:fs"
import type { Bug, Edits, Suite } from "./bug.ts"
import { importWithEdits } from "./inject.ts"

const DIRECTORY = new URL("protocols/", import.meta.url)

/** Loads `protocols/NAME.ts`. With `edits`, the suite runs on an edited copy of the sources. */
export const loadSuite = async (name: string, edits?: Edits): Promise<Suite> => {
  const module = new URL(`${name}.ts`, DIRECTORY)
  return (await (edits ? importWithEdits(module, edits) : import(module.href))).suite
}

export interface ListedBug extends Bug {
  readonly name: string
  /** The name of the bug's file in `protocols`. */
  readonly suite: string
}

export const listBugs = async (): Promise<ReadonlyArray<ListedBug>> => {
  const listed: Array<ListedBug> = []
  for (const file of readdirSync(DIRECTORY).sort()) {
    const suite = file.replace(/\.ts$/, "")
    const { bugs } = await loadSuite(suite)
    for (const [name, bug] of Object.entries(bugs)) listed.push({ ...bug, name, suite })
  }
  return listed
}

import { readSource } from "../../repository/sources.ts"

/** Reads the rows `| Name | Value |` of one section of docs/reference/wire-protocol.md. */
export const readTestVectors = (section: string): Readonly<Record<string, string>> => {
  const { text } = readSource("docs/reference/wire-protocol.md")
  const found = text.split(/^## /m).find((one) => one.startsWith(section))!
  return Object.fromEntries(
    [...found.matchAll(/^\| ([a-z0-9 ,']+) \| `([0-9a-f ]+)` \|$/gm)].map(([, name, value]) => [
      name!,
      value!.replaceAll(" ", "")
    ])
  )
}

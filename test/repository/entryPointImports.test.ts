import { posix, resolve } from "node:path"
import { build } from "rolldown"
import { expect, it } from "vitest"
import { ENTRY_POINTS } from "./sources.ts"

it("each entry point is named after the folder that implements it", () => {
  for (const [name, path] of ENTRY_POINTS) {
    const expected = name.startsWith("quorate/gen/")
      ? [name.replace(/^quorate\/(.*)js$/, "$1ts")]
      : ["src", "apps", "."].map((root) => posix.join(name.replace("quorate", root), "index.ts"))
    expect(expected, name).toContain(path)
  }
})

it("optional peer dependencies and Node.js modules load only where they are needed", async () => {
  const input = Object.fromEntries(ENTRY_POINTS)
  const imports = new Map<string, ReadonlyArray<string>>()
  const entries = new Map<string, string>()
  await build({
    input,
    write: false,
    logLevel: "silent",
    external: /^(node:|@|effect|mcl-wasm|multicast-dns)/,
    resolve: { conditionNames: ["quorate-source"] },
    plugins: [
      {
        name: "imports",
        moduleParsed: ({ id, importedIds, dynamicallyImportedIds }) => {
          imports.set(id, [...importedIds, ...dynamicallyImportedIds])
          for (const [name, path] of Object.entries(input))
            if (id === resolve(path)) entries.set(name, id)
        }
      }
    ]
  })
  const listImporters = (pattern: RegExp): ReadonlyArray<string> =>
    Object.keys(input).filter((name) => {
      const reached = new Set([entries.get(name)!])
      for (const id of reached) for (const next of imports.get(id) ?? []) reached.add(next)
      return [...reached].some((id) => pattern.test(id))
    })
  // @noble/curves is only a development dependency.
  expect(listImporters(/^@noble\/curves/)).toEqual([])
  expect(listImporters(/^mcl-wasm$/)).toEqual(["quorate/bls"])
  const needNode = listImporters(/^node:/)
  expect(needNode).toContain("quorate/platform-node")
  for (const name of [
    "quorate",
    "quorate/consensus",
    "quorate/paxos",
    "quorate/pbft",
    "quorate/hetpaxos",
    "quorate/blocks"
  ])
    expect(needNode).not.toContain(name)
})

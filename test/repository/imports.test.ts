/** Who may import whom: test/repository/importTable.ts, checked on every import, also of types. */
import { posix } from "node:path"
import { describe, expect, it } from "vitest"
import { checkImports, findCycles, findFolderCycles, makeTree } from "./checkImports.ts"
import {
  ENTRY_POINTS,
  formatViolations,
  listCodePaths,
  listGeneratedPaths,
  readSource
} from "./sources.ts"
import { PURE } from "./tidyRules.ts"

const repository = makeTree(
  [...listCodePaths(), ...listGeneratedPaths()].map(readSource),
  ENTRY_POINTS
)

describe("imports", () => {
  it("keep to the table", () => {
    expect(formatViolations(checkImports(repository))).toEqual([])
  })

  it("of values never lead back to where they started", () => {
    expect(findCycles(repository).map((cycle) => cycle.join(" -> "))).toEqual([])
  })

  it("never lead from a folder of src back to it, not even for a type", () => {
    const src = makeTree(
      listCodePaths()
        .filter((path) => path.startsWith("src/") && !path.endsWith(".test.ts"))
        .map(readSource)
    )
    expect(findFolderCycles(src).map((cycle) => cycle.join(" -> "))).toEqual([])
  })
})

/** One planted import: what stands in `from`, and the files that exist beside it. */
const refused = (
  from: string,
  text: string,
  others: ReadonlyArray<string> = []
): ReadonlyArray<string> =>
  checkImports(
    makeTree([{ path: from, text }, ...others.map((path) => ({ path, text: "export {}" }))])
  ).map(({ what }) => what)

describe("the folder table of the architecture page", () => {
  const rows = readSource("docs/ARCHITECTURE.md").text.matchAll(
    /^\| (src\/\S+) \|.*\| (yes )?\|$/gm
  )
  const folders = [...rows].map(([, folder, pure]) => ({ path: `${folder}/x.ts`, pure: !!pure }))

  it("holds every folder, and says which are pure", () => {
    const held = new Set(listCodePaths().map((path) => /^src\/[\w-]+(?=\/)/.exec(path)?.[0]))
    held.delete(undefined)
    expect(new Set(folders.map(({ path }) => /^src\/[\w-]+/.exec(path)![0]))).toEqual(held)
    for (const { path, pure } of folders) expect(PURE.test(path), path).toBe(pure)
  })

  it("lists each folder below those it may import", () => {
    for (const [at, { path }] of folders.entries()) {
      for (const above of folders.slice(0, at)) {
        const text = `import "${posix.relative(posix.dirname(above.path), path)}"`
        expect(refused(above.path, text, [path]).join(), above.path).toMatch(/may not import/)
      }
    }
  })
})

describe("the check of imports", () => {
  it.each([
    ["src/base/prng.ts", 'import { x } from "../quorum/tally.ts"', ["src/quorum/tally.ts"]],
    ["src/quorum/tally.ts", 'import { Effect } from "effect"', []],
    [
      "src/quorum/tally.ts",
      'export { x } from "../client/effect/quorumCall.ts"',
      ["src/client/effect/quorumCall.ts"]
    ],
    ["src/client/effect/quorumCall.ts", 'import "../../link/link.ts"', ["src/link/link.ts"]],
    [
      "src/server/engine.ts",
      'import type { Wal } from "../replica/wal/wal.ts"',
      ["src/replica/wal/wal.ts"]
    ],
    ["src/server/engine.ts", 'import { create } from "@bufbuild/protobuf"', []],
    ["src/link/link.ts", 'import { create } from "@bufbuild/protobuf"', []],
    ["src/link/link.ts", 'const { x } = await import("node:fs")', []],
    [
      "src/link/link.ts",
      'type X = import("../../gen/quorate/v1/link_pb.ts").X',
      ["gen/quorate/v1/link_pb.ts"]
    ],
    ["src/runtime/server/hostBinding.ts", 'import { createServer } from "node:http2"', []],
    [
      "src/runtime/server/hostBinding.ts",
      'export * from "../../platform-node/x.ts"',
      ["src/platform-node/x.ts"]
    ],
    ["src/runtime/server/hostBinding.ts", 'import { x } from "quorate"', []],
    [
      "src/runtime/server/hostBinding.ts",
      'import { x } from "../../testing/index.ts"',
      ["src/testing/index.ts"]
    ],
    ["src/testing/Simulation.ts", 'import { it } from "vitest"', []],
    [
      "src/testing/Simulation.ts",
      'import "../runtime/server/hostBinding.ts"',
      ["src/runtime/server/hostBinding.ts"]
    ],
    ["src/index.ts", 'export { Effect } from "effect"', []],
    [
      "packages/protoc-gen-quorate/src/plugin.ts",
      'import "../../../src/index.ts"',
      ["src/index.ts"]
    ],
    ["apps/paxos/protocol.ts", 'import "../../src/index.ts"', ["src/index.ts"]],
    ["apps/paxos/protocol.ts", 'import "../pbft/protocol.ts"', ["apps/pbft/protocol.ts"]],
    ["apps/paxos/protocol.ts", 'import { Simulation } from "quorate/testing"', []],
    ["apps/paxos/protocol.ts", 'import "../../gen/pbft/v1/x_pb.ts"', ["gen/pbft/v1/x_pb.ts"]],
    ["gen/quorate/v1/link_pb.ts", 'import "quorate"', []],
    ["gen/paxos/v1/x_quorate.ts", 'import "../../pbft/x_pb.ts"', ["gen/pbft/x_pb.ts"]],
    ["bench/load.ts", 'import "../../src/server/engine.ts"', ["src/server/engine.ts"]],
    ["src/testing/index.ts", 'import "../../apps/index.ts"', ["apps/index.ts"]],
    ["tools/lib/options.ts", 'import "../../bench/main.ts"', ["bench/main.ts"]],
    ["tools/sim/main.ts", 'import "../../test/support/seeds.ts"', ["test/support/seeds.ts"]],
    ["lib/new.ts", "export {}", []],
    ["src/base/prng.ts", 'import { x } from "./gone.ts"', []]
  ])("refuses, in %s, %s", (from, text, others) => {
    expect(refused(from, text, others)).toHaveLength(1)
  })

  it("lets an app import the entry points, its own files and its own generated code", () => {
    const text = `
      import { Quorum } from "quorate"
      import { Replica } from "quorate/server"
      import { CallIdSchema } from "quorate/gen/quorate/v1/call_pb.js"
      import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
    `
    expect(refused("apps/paxos/protocol.ts", text, ["gen/paxos/v1/paxos_quorate.ts"])).toEqual([])
  })

  it("finds a cycle of folders, also of types alone", () => {
    const tree = (text: string) =>
      makeTree([
        { path: "src/base/a.ts", text },
        { path: "src/wire/b.ts", text: 'import type { a } from "../base/a.ts"' }
      ])
    expect(findFolderCycles(tree(""))).toEqual([])
    expect(findFolderCycles(tree('import type { b } from "../wire/b.ts"'))).toEqual([
      ["base", "wire", "base"]
    ])
  })

  it("finds a cycle, also through an entry point, and leaves types out of it", () => {
    const files = (last: string) => [
      { path: "src/a.ts", text: 'import { b } from "./b.ts"' },
      { path: "src/b.ts", text: 'export * from "quorate"' },
      { path: "src/index.ts", text: last }
    ]
    const entryPoints = new Map([["quorate", "src/index.ts"]])
    const found = (last: string) => findCycles(makeTree(files(last), entryPoints))
    expect(found('import { a } from "./a.ts"')).toEqual([
      ["src/a.ts", "src/b.ts", "src/index.ts", "src/a.ts"]
    ])
    expect(found('import type { a } from "./a.ts"')).toEqual([])
    expect(found('import { type a } from "./a.ts"')).toHaveLength(1)
  })
})

/**
 * Checks the doc comments of the public API.
 *
 * An `@example` is a fenced `ts` block that compiles as a module of its own. It imports what it
 * uses and may `declare` the rest. It may import the generated code of any project in `examples`
 * as that project would, for example from "./gen/rb/v1/broadcast_quorate.ts".
 */
import { describe, expect, it } from "vitest"
import { listPublicExports } from "../repository/apiReport.ts"
import { compileFiles } from "../repository/compile.ts"
import {
  ENTRY_POINTS,
  listCodePaths,
  PATHS,
  ROOT,
  readSource,
  type Source
} from "../repository/sources.ts"

/** The most used exports of each entry point. Each of them must have an example. */
const MOST_USED: { readonly [entry: string]: ReadonlyArray<string> } = {
  quorate: [
    "Ballot.getLeader",
    "Ballot.next",
    "CallError",
    "Group",
    "GroupConfig",
    "HandlerError",
    "Interceptor.layer",
    "NodeId",
    "Proof.Certificate",
    "Proof.agreed",
    "Protocol",
    "Quorum.all",
    "Quorum.collect",
    "Quorum.matching",
    "Quorum.race",
    "QuorumRule",
    "QuorumSystem",
    "ReadOnly",
    "Service.Class",
    "Service.Forward",
    "Service.Stateful",
    "StateMachine.client",
    "StateMachine.encodeCall",
    "StateMachine.make",
    "Step",
    "Table",
    "Transport",
    "Vote"
  ],
  "quorate/runtime": ["Member", "Reconfigurator", "Replica.layer"],
  "quorate/platform-node": [
    "Metrics.layerPrometheus",
    "NodeGroup.layer",
    "NodeGroup.layerFile",
    "NodeGroup.layerHost",
    "NodeGroup.layerMember",
    "runMain"
  ],
  "quorate/bls": ["Bls.layer"],
  "quorate/paxos": ["paxos"],
  "quorate/pbft": ["pbft"],
  "quorate/hetpaxos": ["hetpaxos"],
  "quorate/bench": ["defineExperiment", "defineSystem"],
  "quorate/blocks": ["Bracha"],
  "quorate/paxos/kv": ["layer"],
  "quorate/testing": [
    "Attack.equivocate",
    "History",
    "Model",
    "ModelChecker.check",
    "ModelChecker.explore",
    "Simulation.check",
    "Simulation.measure",
    "checkLinearizability",
    "linearizable",
    "operation"
  ]
}

const EXPORTS = listPublicExports(ENTRY_POINTS, readSource)

interface Example {
  /** A file name that identifies the comment in compiler errors. */
  readonly name: string
  /** `undefined` if the tag is not followed by a fenced `ts` block. */
  readonly code: string | undefined
}

const listExamples = ({ path, text }: Source): ReadonlyArray<Example> =>
  Array.from(text.matchAll(/\* @example\b[\s\S]*?(?=\* @example\b|\*\/)/g), (tag) => {
    const line = text.slice(0, tag.index).split("\n").length
    const code = /^```ts\n([\s\S]*?)^```$/m.exec(tag[0].replace(/^ *\* ?/gm, ""))?.[1]
    return { name: `${path.replaceAll("/", "-")}-${line}.ts`, code }
  })

/** Returns one line per error. */
const checkExamples = async (examples: ReadonlyArray<Example>): Promise<ReadonlyArray<string>> => {
  const projects = PATHS.flatMap(
    (path) => /^((?:apps|examples)\/[^/]+)\/proto\//.exec(path)?.[1] ?? []
  )
  const files = new Map(examples.map(({ name, code = "" }) => [name, code]))
  const errors = await compileFiles("tsconfig.json", files, {
    rootDirs: [".", ...new Set(projects.map((path) => ROOT + path))],
    moduleDetection: "force",
    noUnusedLocals: false
  })
  const unfenced = examples.filter(({ code }) => code === undefined)
  return [...unfenced.map(({ name }) => `${name}: missing a fenced ts block`), ...errors]
}

describe("the public API", () => {
  it("has a doc comment on every export", () => {
    const undocumented = [...EXPORTS].flatMap(([entry, exports]) =>
      [...Map.groupBy(exports, ({ name, kind }) => `${entry} ${name} ${kind}`)]
        .filter(([, overloads]) => overloads.every(({ doc }) => doc === undefined))
        .map(([line]) => line)
    )
    expect(undocumented).toEqual([])
  })

  it("has an introduction at the top of every hand-written entry point", () => {
    const missing = [...ENTRY_POINTS.values()]
      .filter((path) => !path.startsWith("gen/"))
      .filter((path) => !readSource(path).text.split("*/")[0]!.includes("@packageDocumentation"))
    expect(missing).toEqual([])
  })

  it("has an example for each of the most used exports", () => {
    const missing = Object.entries(MOST_USED).flatMap(([entry, names]) => {
      const withExample = EXPORTS.get(entry)!.filter(({ doc }) => doc?.includes("@example"))
      return names.filter((name) => !withExample.some((it) => it.name === name))
    })
    expect(missing).toEqual([])
  })

  it("has only examples that compile", async () => {
    const paths = listCodePaths().filter((path) => /^(src|apps|cli|bench\/harness)\//.test(path))
    expect(await checkExamples(paths.map(readSource).flatMap(listExamples))).toEqual([])
  })
})

describe("the doc comment checks", () => {
  it("do not attribute a comment to a later export", () => {
    const text = "/** One. */\nexport const one = 1\nexport const two = 2"
    const exports = listPublicExports(new Map([["lib", "index.ts"]]), (path) => ({ path, text }))
    expect(exports.get("lib")!.map(({ doc }) => doc)).toEqual(["* One. ", undefined])
  })

  it("report an example without a fence and an example with a type error", async () => {
    const text = [
      "/**",
      " * @example",
      " * unfenced()",
      " * @example",
      " * ```ts",
      ' * export const count: number = "one"',
      " * ```",
      " */"
    ].join("\n")
    expect(await checkExamples(listExamples({ path: "src/a.ts", text }))).toEqual([
      "src-a.ts-2.ts: missing a fenced ts block",
      expect.stringMatching(/src-a\.ts-4\.ts\(1,14\): error TS2322/)
    ])
  })
})

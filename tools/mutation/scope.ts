/** The code that the mutation tool measures, and the tests that it runs. */
import { globSync, readFileSync } from "node:fs"

/** A glob, optionally followed by a pattern that selects some of the functions in its files. */
export type Target = readonly [files: string, functions?: RegExp]

export const AREAS: { readonly [area: string]: ReadonlyArray<Target> } = {
  durability: [
    ["src/server/wal/*.ts"],
    ["src/server/startupBarrier.ts"],
    [
      "src/server/replicaCore.ts",
      /^(boot|isBarrierDue|passBarriers|step|hold|getRequiredRecord|persist|checkpoint|release)$/
    ],
    ["src/server/**/{restart,peerProgress}.ts"]
  ],
  authorization: [
    ["src/group/linkPolicy.ts"],
    ["src/link/{checkHello,handshake}.ts"],
    ["apps/paxos/kv/roles.ts"],
    ["src/platform-node/http2/tls.ts", /^isPathAllowed$/]
  ],
  membership: [
    ["src/server/membership/{membership,ballot,oldEpoch}.ts"],
    ["src/server/**/stopSign.ts"]
  ],
  "wake-ups": [["src/server/**/waits.ts"]],
  restore: [["src/server/membership/recovery.ts"], ["src/platform-node/Backup.ts"]],
  table: [["src/state/Table.ts"]]
}

/**
 * The test files to run. A mutant exists only in the test's own process, so tests that start other
 * processes are omitted, and so are long simulations and tests that wait for real timeouts.
 */
const TESTS = [
  "src/**/*.test.ts",
  "apps/{paxos,paxos/kv,pbft}/*.test.ts",
  "test/smoke/*.test.ts",
  "test/simulation/{guarantees,scenarios}/*.test.ts",
  "test/simulation/recovery.test.ts",
  "test/integration/{groupKeys,laterEpochs,recover,replica,startupBarrier}.test.ts",
  "test/simulation/cluster/{bootstrap,durability,membership}.test.ts"
]

/** @throws if the pattern or one of its `{a,b}` alternatives matches nothing, as after a move */
const findFiles = (pattern: string, exclude: Array<string>): Array<string> => {
  const [braces, alternatives] = /\{(.*?)\}/.exec(pattern) ?? []
  if (braces !== undefined) {
    const patterns = alternatives!.split(",").map((it) => pattern.replace(braces, it))
    return patterns.flatMap((it) => findFiles(it, exclude)).sort()
  }
  const files = globSync(pattern, { exclude })
  if (files.length === 0) throw new Error(`no file matches ${pattern}`)
  return files.sort()
}

export const findSources = (pattern: string): Array<string> =>
  findFiles(pattern, ["**/*.test.ts", "**/gen/**"])

export const findTests = (): Array<string> => TESTS.flatMap((pattern) => findFiles(pattern, []))

export const findPureCore = (): Array<string> => {
  const { include } = JSON.parse(readFileSync("tsconfig.pure.json", "utf8"))
  return include.flatMap((path: string) =>
    findSources(path.endsWith(".ts") ? path : `${path}/**/*.ts`)
  )
}

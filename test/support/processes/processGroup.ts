/** Runs the reliable broadcast example and the key-value store as processes on free ports. */
import { writeFileSync } from "node:fs"
import { join, relative } from "node:path"
import { fileURLToPath } from "node:url"
import type { GroupConfig } from "../../../src/runtime/group/Group.ts"
import { ROOT } from "../../repository/sources.ts"
import { findFreePorts, makeTempDir, type Program, runSource } from "./program.ts"

export const SERVER = "examples/reliable-broadcast/server.ts"
export const CLIENT = "examples/reliable-broadcast/client.ts"
/** The entry point of `quorate-kv`. */
export const KV = "apps/paxos/kv/cli/main.ts"
export const COMES_AND_GOES = relative(
  ROOT,
  fileURLToPath(new URL("../programs/startAndStop.ts", import.meta.url))
)

/** Creates a temporary directory with a `group.json` whose nodes use free ports. */
export const makeGroupDir = async (change: Partial<GroupConfig> & { size?: number } = {}) => {
  const { size = 4, ...rest } = change
  const folder = makeTempDir()
  const ports = await findFreePorts(size)
  const config: GroupConfig = {
    group: "demo",
    faults: "byzantine",
    durable: false,
    nodes: ports.map((port, i) => ({ id: i + 1, address: `127.0.0.1:${port}` })),
    ...rest
  }
  writeFileSync(join(folder, "group.json"), JSON.stringify(config))
  return { folder, config, ports }
}

/** Starts a program that is killed when the test finishes. */
export const startProgram = (program: string, args: ReadonlyArray<string>, cwd: string): Program =>
  runSource(program, args, { cwd })

/** Waits until all servers are listening, so that a slow start cannot make a call time out. */
export const waitUntilListening = (servers: ReadonlyArray<Program>): Promise<unknown> =>
  Promise.all(servers.map((server) => server.prints(/node \d+: group /m)))

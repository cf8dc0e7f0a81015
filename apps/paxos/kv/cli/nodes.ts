/** Starts the nodes of the demo as processes, on free loopback ports. */

import type { ChildProcess } from "node:child_process"
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import { NodeGroup } from "quorate/platform-node"
import { findFreePorts, NodeProcess } from "../../../../cli/shared/nodeProcess.ts"
import { makeLocalGroup } from "./localGroup.ts"

export interface LocalCluster {
  readonly groupFile: string
  /** The processes in order of node ID, starting at 1. */
  readonly processes: ReadonlyArray<ChildProcess>
}

/** Startup is retried because another process may take a free port before a node binds it. */
const ATTEMPTS_MAX = 5
const IN_USE = /address already in use/

/**
 * Starts `count` nodes with their data under `folder`, and stops them when the scope closes. If a
 * node exits before then, `onExit` receives a one-line summary.
 */
export const startNodes = Effect.fnUntraced(function* (
  folder: string,
  count: number,
  onExit: (reason: string) => void
) {
  const running = yield* Effect.acquireRelease(
    Effect.sync(() => new Set<NodeProcess>()),
    (nodes) => Effect.promise(() => stopAll(nodes))
  )
  for (let attempt = 1; ; attempt++) {
    const dir = join(folder, `try-${attempt}`)
    const groupFile = yield* Effect.promise(() => writeGroup(dir, count))
    const nodes = Array.from({ length: count }, (_, i) => spawnNode(groupFile, dir, i + 1))
    for (const node of nodes) running.add(node)
    const startError = yield* Effect.all(
      nodes.map((node) => node.started),
      { concurrency: "unbounded" }
    ).pipe(
      Effect.as(undefined),
      Effect.catchTag("ClusterStartError", (failed) => Effect.succeed(failed))
    )
    if (startError === undefined) {
      for (const node of nodes) {
        node.exited.then(() => {
          if (running.has(node)) onExit(node.exitSummary)
        })
      }
      return { groupFile, processes: nodes.map(({ child }) => child) } satisfies LocalCluster
    }
    yield* Effect.promise(() => stopAll(running))
    if (attempt === ATTEMPTS_MAX || !IN_USE.test(startError.reason)) return yield* startError
  }
})

const writeGroup = async (folder: string, count: number): Promise<string> => {
  mkdirSync(folder, { recursive: true })
  const local = makeLocalGroup(await findFreePorts(count))
  const makeKey = (id: number) => NodeGroup.createDataDir(join(folder, `node-${id}`))
  const nodes = local.nodes.map((node) => ({ ...node, key: makeKey(node.id) }))
  const group = { ...local, security: "plaintext", nodes }
  const groupFile = join(folder, "group.json")
  writeFileSync(groupFile, `${JSON.stringify(group, undefined, 2)}\n`)
  return groupFile
}

const spawnNode = (groupFile: string, folder: string, id: number): NodeProcess => {
  const dataDir = join(folder, `node-${id}`)
  const flags = ["--group", groupFile, "--data-dir", dataDir]
  return new NodeProcess(id, [process.argv[1]!, "serve", ...flags, "--trace-to-parent"])
}

/**
 * Stops the nodes. It clears `running` first, because a node that exits while it is in that set is
 * reported as having failed.
 */
const stopAll = async (running: Set<NodeProcess>): Promise<void> => {
  const nodes = [...running]
  running.clear()
  await Promise.all(nodes.map((node) => node.stop()))
}

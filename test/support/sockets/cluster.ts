/** Runs the nodes, the clients and the commands of a cluster in the test's own process. */
import { join } from "node:path"
import { ConfigProvider, Layer, Logger, ManagedRuntime } from "effect"
import type { Group, Protocol, Transport } from "quorate"
import { Cluster } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { expect, onTestFinished, vi } from "vitest"
import { runQuorate } from "../cli.ts"
import { eventually } from "../eventually.ts"
import { findFreePorts, makeTempDir } from "../processes/program.ts"

export const SECRET = "a long and unguessable secret"

type Definition = Parameters<typeof Cluster.layer>[1]
type Variables = Readonly<Record<string, string | undefined>>

/** Builds a layer with these environment variables, and releases it when the test finishes. */
const makeRuntime = <A, E>(layer: Layer.Layer<A, E>, variables: Variables) => {
  const config = ConfigProvider.layer(ConfigProvider.fromUnknown(variables))
  const runtime = ManagedRuntime.make(Layer.provide(layer, config))
  onTestFinished(() => runtime.dispose())
  return runtime
}

/**
 * Reserves an address for each machine. In the functions of the result:
 * - `size` is the number of addresses in `QUORATE_NODES`. A negative size selects the last ones.
 * - `disk` names a set of volumes. Node 2 keeps disk `a` in the directory `a-2` of `root`.
 *
 * @param machines the number of machines, or their addresses
 * @param secret the shared secret, or an empty string for plaintext connections
 */
export const setUpCluster = async (
  protocol: Protocol<any, any>,
  definition: Definition,
  machines: number | Array<string>,
  secret = SECRET
) => {
  const addresses = Array.isArray(machines)
    ? machines
    : (await findFreePorts(machines)).map((port) => `127.0.0.1:${port}`)
  const root = makeTempDir()
  /** What the nodes have logged. */
  const lines: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => lines.push(String(message)))])
  vi.stubEnv("QUORATE_SECRET", secret)
  onTestFinished(() => void vi.unstubAllEnvs())

  const path = (...names: Array<string>) => join(root, ...names)
  const list = (size: number) =>
    (size < 0 ? addresses.slice(size) : addresses.slice(0, size)).join()
  const getVariables = (id: number, size: number, disk = "a") => ({
    QUORATE_NODES: list(size),
    QUORATE_ID: `${id}`,
    QUORATE_SECRET: secret,
    QUORATE_DATA_DIR: path(`${disk}-${id}`)
  })
  const start = (id: number, size: number, disk = "a", more: Variables = {}, own = definition) => {
    const layer = Layer.provide(Cluster.layer(Replica.layer(protocol), own), logger)
    const runtime = makeRuntime(layer, { ...getVariables(id, size, disk), ...more })
    const started = runtime.context()
    started.catch((error) => console.log(`node ${id} failed to start:`, error))
    return { started, stop: () => runtime.dispose() }
  }
  const startAll = (size: number, disk = "a") =>
    Array.from({ length: Math.abs(size) }, (_, i) => start(i + 1, size, disk))
  const quorate = (size: number, ...args: Array<string>) =>
    runQuorate([...args, "--nodes", list(size)])
  /** Starts a new cluster, and waits until all of its nodes have started. */
  const bootstrap = async (size: number, disk = "a") => {
    const nodes = startAll(size, disk)
    expect(await quorate(size, "bootstrap")).toMatchObject({ code: 0 })
    await waitForAll(nodes)
    return nodes
  }
  /** Returns a client that holds the client key of the current `QUORATE_SECRET`. */
  const connect = async <A, E>(client: Layer.Layer<A, E, Group | Transport>, size: number) => {
    const key = (await runQuorate(["client-key"])).stdout.trim()
    const layer = Layer.provide(client, Cluster.layerClient(definition))
    return makeRuntime(layer, { QUORATE_NODES: list(size), QUORATE_CLIENT_KEY: key })
  }
  const logs = (pattern: RegExp | string, count = 1) =>
    eventually(() => {
      const matching = lines.filter((line) => line.match(pattern))
      expect(matching.length, `${pattern} in:\n${lines.join("\n")}`).toBeGreaterThanOrEqual(count)
    })
  return {
    root,
    addresses,
    lines,
    path,
    getVariables,
    start,
    startAll,
    bootstrap,
    quorate,
    connect,
    logs
  }
}

interface RunningNode {
  readonly started: Promise<unknown>
  readonly stop: () => Promise<void>
}

export const waitForAll = (nodes: ReadonlyArray<RunningNode>) =>
  Promise.all(nodes.map(({ started }) => started))

export const stopAll = (nodes: ReadonlyArray<RunningNode>) =>
  Promise.all(nodes.map(({ stop }) => stop()))

/** A durable group on real sockets and disks, whose members a test changes. */
import { Effect, Fiber, Layer, Logger } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { Member, type Reconfigurator, Replica } from "quorate/runtime"
import { expect, onTestFinished } from "vitest"
import type { Limits } from "../../../src/base/limits.ts"
import type { GroupConfig } from "../../../src/group/Group.ts"
import type { Protocol } from "../../../src/protocol/protocol.ts"
import { CurrentMetrics } from "../../../src/runtime/telemetry/metricsRegistry.ts"
import { formatPrometheus } from "../../../src/telemetry/prometheusText.ts"
import { Metrics } from "../../../src/telemetry/registry.ts"
import { runQuorate } from "../cli.ts"
import { eventually } from "../eventually.ts"
import type { GroupOptions } from "../groupFiles.ts"
import { SocketGroup } from "./socketGroup.ts"

/** Old epochs are disconnected after about a second. */
const SHORT_LINGER = { epochLingerMs: 600, retryMsMax: 500 }

export const makeChangingGroup = async (options: GroupOptions, limits?: Partial<Limits>) => {
  const group = await SocketGroup.make({ durable: true, keys: true, clients: "any", ...options })
  const { config } = group
  const lines: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => void lines.push(`${message}`))])
  const metrics = new Metrics()
  const makeFile = (epoch: number, ids: ReadonlyArray<number>, fields?: Partial<GroupConfig>) => {
    const nodes = ids.map((id) => config.nodes[id - 1]!)
    return { ...config, epoch, nodes, ...(ids.length < 3 && { f: 0 }), ...fields }
  }
  /** Starts or restarts a node. */
  const start = async (id: number, file: GroupConfig, ...protocols: Array<Protocol<any, any>>) => {
    const { promise, resolve: onStart } = Promise.withResolvers<Reconfigurator>()
    const member = Effect.map(Member, (it) => ({ ...it, limits: { ...SHORT_LINGER, ...limits } }))
    const node = Replica.layer(...(protocols as Array<Protocol<any, never>>)).pipe(
      Layer.provide(Layer.effect(Member, member)),
      Layer.provide(NodeGroup.layerMember(file, id, { dataDir: group.dataDir(id), onStart })),
      Layer.provide([logger, Layer.succeed(CurrentMetrics, metrics)])
    )
    await group.run(id, node)
    return promise
  }
  const connect = <A, R>(client: Layer.Layer<A, never, R>, file: GroupConfig, key?: string) =>
    group.makeRuntime(Layer.provide(client, NodeGroup.layer(file, { key })) as Layer.Layer<A>)
  const getStatus = async (file: GroupConfig, ...flags: Array<string>) =>
    (await runQuorate(["status", "--group", group.copyGroupFile(file), ...flags])).stdout
  const logs = (pattern: RegExp) => eventually(() => expect(lines.join("\n")).toMatch(pattern))
  const readMetrics = () => formatPrometheus(metrics.read())
  return { group, lines, makeFile, start, connect, getStatus, logs, readMetrics }
}

export const change = (nodes: ReadonlyArray<Reconfigurator>, file: GroupConfig) =>
  Promise.all(nodes.map((node) => Effect.runPromise(node.change(file))))

/** Asks for a change until the returned function is called. */
export const ask = (node: Reconfigurator, file: GroupConfig) => {
  const fiber = Effect.runFork(Effect.ignore(node.change(file)))
  const withdraw = () => Effect.runPromise(Fiber.interrupt(fiber))
  onTestFinished(withdraw)
  return withdraw
}

export const explains = (node: Reconfigurator, file: GroupConfig, reason: RegExp) =>
  eventually(() => expect(node.explain(file)).toMatch(reason))

export const waitForOldEpochs = (node: Reconfigurator, expected: ReadonlyArray<object>) =>
  eventually(() => expect(node.epoch()!.oldEpochs).toMatchObject(expected))

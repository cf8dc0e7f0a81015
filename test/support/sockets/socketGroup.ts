/**
 * The second of three ways to start a test group: nodes and clients in the test's own process,
 * connected by loopback sockets.
 *
 * Use it to test the runtime, links, transports or the public API with real time and real I/O.
 * Every node runs through `Replica.layer`, and the method that starts it determines its ports:
 *
 * - `node` and `member` return layers on the group's test network, for tests written in Effect.
 * - `start` adds an in-memory disk and exposes the node's internals, for fault injection.
 * - `deploy` uses `NodeGroup.layerMember` with the group's files, as an application does.
 *
 * See "Start a group in a test" in docs/project/testing.md.
 *
 * @example
 * const { node, client, ids } = yield* SocketGroup.effect({ network: "tcp", ...BYZANTINE })
 * for (const id of ids) yield* Layer.build(node(id, Bracha))
 * yield* broadcast.pipe(Effect.provide(Layer.provide(ReliableBroadcast.layer, client)))
 */

import { readFileSync } from "node:fs"
import { Effect, Exit, Layer, Scope } from "effect"
import type { ReplicaError } from "quorate/runtime"
import type { NodeId } from "../../../src/base/NodeId.ts"
import { Group, type GroupConfig, parseGroup } from "../../../src/group/Group.ts"
import { nodeVerifier, parseSigner } from "../../../src/platform-node/keys/nodeKeys.ts"
import * as NodeGroup from "../../../src/platform-node/NodeGroup.ts"
import type { Protocol } from "../../../src/protocol/protocol.ts"
import { GroupClient } from "../../../src/runtime/client/groupClient.ts"
import type { EpochRuntime } from "../../../src/runtime/host/epochRuntime.ts"
import type { Gateway } from "../../../src/runtime/host/gateway.ts"
import type { GroupNode } from "../../../src/runtime/host/groupNode.ts"
import { Member } from "../../../src/runtime/host/Member.ts"
import type { Reconfigurator } from "../../../src/runtime/host/Reconfigurator.ts"
import * as Replica from "../../../src/runtime/host/Replica.ts"
import { makeSharedHost, SharedHost } from "../../../src/runtime/host/SharedHost.ts"
import { Transport } from "../../../src/runtime/transport/Transport.ts"
import { STOPPING } from "../../../src/server/endpoint.ts"
import { GroupFiles, type GroupOptions } from "../groupFiles.ts"
import { type MemoryDisk, makeMemberDisk } from "../storage/memoryDisk.ts"
import { type NetworkOptions, TestNetwork } from "./testNetwork.ts"

export type { NetworkKind } from "./testNetwork.ts"

export interface SocketGroupOptions extends GroupOptions, NetworkOptions {}

export interface MemberOverrides extends Partial<Member["Service"]> {
  /** Wraps the node's transport, for example to make the node Byzantine. */
  readonly wrapTransport?: (transport: Transport["Service"]) => Transport["Service"]
}

export interface StartOptions extends MemberOverrides {
  /** Schedules the completion of a disk write. Defaults to `setImmediate`. */
  readonly syncDisk?: (done: () => void) => void
}

export interface DeployOptions extends NodeGroup.MemberOptions {
  /** The path or contents of this node's group file. Defaults to the group's file. */
  readonly groupFile?: string | GroupConfig
}

/** The internals of a node that `start` started. */
export interface RunningNode {
  readonly runtime: EpochRuntime
  readonly gateway: Gateway
  /** The lines that the node's host has logged. */
  readonly printed: ReadonlyArray<string>
  /** Stops the node without a graceful shutdown, and waits for its pending disk writes. */
  readonly crash: () => Promise<void>
}

type AnyProtocol = Protocol<any, any>
const replicaLayer = (protocols: AnyProtocol | ReadonlyArray<AnyProtocol>) =>
  Replica.layer(
    ...([protocols].flat() as ReadonlyArray<AnyProtocol> as ReadonlyArray<Protocol<any, never>>)
  )

export class SocketGroup extends GroupFiles {
  readonly network: TestNetwork
  /** The nodes that `start` started and that have not stopped. */
  readonly running = new Map<NodeId, RunningNode>()
  /** The in-memory disks of the nodes that `start` started. */
  private readonly disks = new Map<NodeId, MemoryDisk>()
  /** The layer for clients on the test network. */
  readonly client: Layer.Layer<Group | Transport> = Layer.unwrap(
    Effect.sync(() => this.layerWith(this.network.makeTransport("client")))
  )
  private readonly scopes = new Map<NodeId, Scope.Closeable>()
  private readonly clients: Array<GroupClient> = []

  private constructor(network: TestNetwork) {
    super()
    this.network = network
  }

  /** Creates a group without starting any node. */
  static async make(options: SocketGroupOptions = {}): Promise<SocketGroup> {
    const { network, memory, proxySeed, limits, ...rest } = options
    const group = await new SocketGroup(new TestNetwork(options)).create({
      ...(network === "unary" && { transport: "unary" }),
      ...(network === "tcp" && { transport: "tcp" }),
      ...rest
    })
    await group.network.open(group.addresses)
    return group
  }

  /** `make` as an Effect. */
  static effect(options?: SocketGroupOptions): Effect.Effect<SocketGroup> {
    return Effect.promise(() => SocketGroup.make(options))
  }

  /** The parsed group file. */
  get parsed(): Group["Service"] {
    const group = parseGroup(this.config, "test")
    if (!("system" in group)) throw group
    return group
  }

  /** Returns the services that `Replica.layer` needs. By default, the node has no disk. */
  readonly member = (
    id: NodeId,
    { wrapTransport = (transport) => transport, ...overrides }: MemberOverrides = {}
  ): Layer.Layer<Group | Transport | Member> => {
    const signer = this.readSigner(id)
    const keys = signer && { signer, verifier: nodeVerifier }
    const { limits } = this.network
    return Layer.merge(
      this.layerWith(wrapTransport(this.network.makeTransport(id))),
      Layer.succeed(Member, { id, disk: undefined, limits, ...keys, ...overrides })
    )
  }

  /** Runs a node until the layer's scope closes. The protocols must not need external services. */
  readonly node = (
    id: NodeId,
    ...protocols: ReadonlyArray<AnyProtocol>
  ): Layer.Layer<never, ReplicaError> =>
    Layer.fresh(Layer.provide(replicaLayer(protocols), this.member(id)))

  /**
   * Starts a node on the test network. In a durable group, the node keeps its in-memory disk across
   * restarts. A node that halts throws an uncaught error, unless `onHalt` is set.
   */
  async start(
    id: NodeId,
    protocol: AnyProtocol,
    { syncDisk = setImmediate, ...overrides }: StartOptions = {}
  ): Promise<RunningNode> {
    if (!this.disks.has(id)) this.disks.set(id, makeMemberDisk(syncDisk))
    const { promise, resolve: onStart } = Promise.withResolvers<Reconfigurator>()
    const onHalt = (failure: Error): never => {
      throw failure
    }
    const defaults = { disk: this.disks.get(id), onStart, onHalt }
    const printed: Array<string> = []
    // The node gets its own host, because only a host that is created here can have other limits.
    const host = Layer.effect(
      SharedHost,
      Effect.flatMap(Transport, (transport) =>
        makeSharedHost({
          transport,
          limits: this.network.limits,
          signer: this.readSigner(id),
          address: this.address(id),
          name: `node ${id}`,
          print: (_, line) => void printed.push(line)
        })
      )
    )
    const ports = Layer.provideMerge(host, this.member(id, { ...defaults, ...overrides }))
    await this.run(id, Layer.provide(replicaLayer(protocol), ports))
    const epochs = (await promise) as GroupNode
    const runtime = epochs.runtimes.get(1)!
    const crash = async (): Promise<void> => {
      for (const proxy of this.network.around(id, true)) proxy.cut()
      epochs.stop(STOPPING)
      while (runtime.hasPendingWrites) {
        runtime.log!.flush()
        await new Promise(setImmediate)
      }
    }
    const node = { runtime, gateway: runtime.gateway, printed, crash }
    this.running.set(id, node)
    return node
  }

  /** Starts a node from the group's files, on the production transport. */
  async deploy(
    id: NodeId,
    protocols: AnyProtocol | ReadonlyArray<AnyProtocol>,
    { groupFile = this.groupFile, ...options }: DeployOptions = {}
  ): Promise<Reconfigurator> {
    const { promise, resolve } = Promise.withResolvers<Reconfigurator>()
    const member = NodeGroup.layerMember(groupFile, id, {
      dataDir: this.dataDir(id),
      key: this.config.durable ? undefined : this.findKeyFile(id),
      ...options,
      onStart: (reconfigurator) => {
        options.onStart?.(reconfigurator)
        resolve(reconfigurator)
      }
    })
    await this.run(id, Layer.provide(replicaLayer(protocols), member))
    return await promise
  }

  /** Builds a node's layer, which lasts until `stop` or until the group closes. */
  async run(id: NodeId, layer: Layer.Layer<never, unknown>): Promise<void> {
    await this.stop(id)
    const scope = Scope.makeUnsafe()
    this.scopes.set(id, scope)
    await Effect.runPromise(Layer.buildWithScope(layer, scope))
  }

  /** Shuts a node down gracefully. */
  async stop(id: NodeId): Promise<void> {
    const scope = this.scopes.get(id)
    this.scopes.delete(id)
    this.running.delete(id)
    if (scope !== undefined) await Effect.runPromise(Scope.close(scope, Exit.void))
  }

  /** Stops a node that `start` started as if its process had been killed. */
  async kill(id: NodeId): Promise<void> {
    const node = this.running.get(id)
    this.running.delete(id)
    await node?.crash()
    await this.stop(id)
  }

  /** Creates a low-level client on the test network, with overrides for its transport or group. */
  makeGroupClient(
    change: { transport?: Partial<Transport["Service"]>; group?: object } = {}
  ): GroupClient {
    const group = { ...this.parsed, ...change.group }
    const transport = { ...this.network.makeTransport("client"), ...change.transport }
    const client = new GroupClient({ group, transport, limits: this.network.limits })
    this.clients.push(client)
    return client
  }

  protected override async stopNodes(): Promise<void> {
    for (const client of this.clients) client.close()
    await Promise.all([...this.scopes.keys()].map((id) => this.kill(id)))
    await this.network.close()
  }

  private layerWith(transport: Transport["Service"]): Layer.Layer<Group | Transport> {
    return Layer.merge(Layer.orDie(Group.layer(this.config)), Layer.succeed(Transport, transport))
  }

  private readSigner(id: NodeId) {
    const file = this.findKeyFile(id)
    return file === undefined ? undefined : parseSigner(readFileSync(file, "utf8"))
  }
}

/** Runs the README's reliable broadcast on real sockets, with nodes and clients in this process. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { Effect, Exit, Layer, ManagedRuntime, Scope } from "effect"
import { onTestFinished } from "vitest"
import { Bracha } from "../../../examples/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../../examples/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Quorum } from "../../../src/index.ts"
import { NodeGroup } from "../../../src/platform-node/index.ts"
import * as Replica from "../../../src/runtime/server/Replica.ts"
import { findFreePorts, makeTempDir } from "../processes/program.ts"

export const NODES = [1, 2, 3, 4] as const

export interface ClusterOptions {
  /** The addresses at which nodes dial their peers. Defaults to `listen`. */
  readonly between?: ReadonlyArray<string>
  /** The addresses at which clients dial the nodes. Defaults to `between`. */
  readonly before?: ReadonlyArray<string>
  /** Whether each address list sets `"tls": true`. */
  readonly tls?: { readonly between?: boolean; readonly before?: boolean }
  /** The addresses on which the nodes listen. Defaults to free loopback ports. */
  readonly listen?: ReadonlyArray<string>
  readonly member?: NodeGroup.MemberOptions
  /** The security level of links. Defaults to plaintext. */
  readonly security?: "encrypted"
  /** The transport between members. Defaults to links. */
  readonly transport?: "unary"
}

interface FileParts {
  readonly addresses: ReadonlyArray<string>
  readonly tls: boolean | undefined
  readonly security: string | undefined
  readonly transport: string | undefined
  readonly keys: ReadonlyArray<NodeGroup.GeneratedKey>
}

const groupFile = ({ addresses, tls, security, transport, keys }: FileParts): string => {
  const file = join(makeTempDir(), "group.json")
  const nodes = addresses.map((address, i) => ({
    id: i + 1,
    address,
    ...(tls && { tls }),
    ...(security && { key: keys[i]!.publicKey })
  }))
  const group = { group: "proxied", faults: "byzantine", durable: false, nodes }
  writeFileSync(file, JSON.stringify({ ...group, security, clients: "any", transport }))
  return file
}

export const findLoopbackAddresses = async (): Promise<ReadonlyArray<string>> =>
  (await findFreePorts(NODES.length)).map((port) => `127.0.0.1:${port}`)

/** A cluster of four nodes that stop when the test finishes. */
export class BroadcastCluster {
  readonly listen: ReadonlyArray<string>
  private readonly file: string
  private readonly members: string
  private readonly scopes = new Map<number, Scope.Closeable>()
  private readonly shape: ClusterOptions
  private readonly keys = NODES.map(() => NodeGroup.generateKey())

  private constructor(shape: ClusterOptions, listen: ReadonlyArray<string>) {
    this.shape = shape
    this.listen = listen
    const { between = listen, before = between, tls, security, transport } = shape
    const same = { security, transport, keys: this.keys }
    this.members = groupFile({ addresses: between, tls: tls?.between, ...same })
    this.file = groupFile({ addresses: before, tls: tls?.before, ...same })
  }

  static async start(shape: ClusterOptions = {}): Promise<BroadcastCluster> {
    const cluster = new BroadcastCluster(shape, shape.listen ?? (await findLoopbackAddresses()))
    onTestFinished(async () => {
      for (const scope of cluster.scopes.values()) {
        await Effect.runPromise(Scope.close(scope, Exit.void))
      }
    })
    for (const id of NODES) await cluster.node(id)
    return cluster
  }

  async node(id: number): Promise<void> {
    const { security, member } = this.shape
    const key = join(makeTempDir(), "key.pem")
    writeFileSync(key, this.keys[id - 1]!.privateKey, { mode: 0o600 })
    const options = { listen: this.listen[id - 1]!, ...member, ...(security && { key }) }
    const layer = Replica.layer(Bracha).pipe(
      Layer.provide(NodeGroup.layerMember(this.members, id, options))
    )
    const scope = Scope.makeUnsafe()
    this.scopes.set(id, scope)
    await Effect.runPromise(Layer.buildWithScope(layer, scope))
  }

  client(options?: NodeGroup.FileOptions): BroadcastClient {
    return new BroadcastClient(this.file, options)
  }
}

/** A client that is closed when the test finishes. */
export class BroadcastClient {
  private readonly runtime: ManagedRuntime.ManagedRuntime<ReliableBroadcast, unknown>
  private calls = 0

  constructor(file: string, options?: NodeGroup.FileOptions) {
    this.runtime = ManagedRuntime.make(
      ReliableBroadcast.layer.pipe(Layer.provide(NodeGroup.layerFile(file, options)))
    )
    onTestFinished(() => this.runtime.dispose())
  }

  /** Broadcasts a string, and returns the string that a quorum delivered. */
  async call(text: string, timeoutMs = 300_000): Promise<string> {
    const call = ReliableBroadcast.use((rb) =>
      rb.broadcast(
        { text },
        Quorum.matching((delivery) => delivery.text),
        { timeoutMs }
      )
    )
    return (await this.runtime.runPromise(call)).text
  }

  /** Makes `count` calls with `atOnce` in flight. Fails if any call receives the wrong response. */
  async load(count: number, { atOnce = 16, bytes = 16 } = {}): Promise<void> {
    const callOnce = async (): Promise<void> => {
      const text = `${++this.calls}`.padEnd(bytes, ".")
      const answer = await this.call(text)
      if (answer !== text) throw new Error(`"${text.slice(0, 40)}" got "${answer.slice(0, 40)}"`)
    }
    let begun = 0
    const lane = async (): Promise<void> => {
      while (begun++ < count) await callOnce()
    }
    await Promise.all(Array.from({ length: atOnce }, lane))
  }

  /** Makes calls until `enough` returns true, and returns the number of calls. */
  async loadUntil(enough: () => boolean, atOnce = 8): Promise<number> {
    let calls = 0
    const lane = async (): Promise<void> => {
      while (!enough()) {
        await this.load(1, { atOnce: 1 })
        calls++
      }
    }
    await Promise.all(Array.from({ length: atOnce }, lane))
    return calls
  }
}

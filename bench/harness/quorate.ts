/** Starts the Quorate nodes and clients of a benchmark. */
import { existsSync, readFileSync, writeFileSync } from "node:fs"
import { writeFile } from "node:fs/promises"
import { join } from "node:path"
import { type Context, Effect, Exit, Layer, Scope } from "effect"
import type { FaultModel, Protocol } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { Attack } from "quorate/testing"
import { writeDataDir } from "#internal/platform-node"
import type { Client, ClusterSettings } from "./types.ts"

const getKeyPath = ({ directory }: ClusterSettings, id: number): string =>
  join(directory, `node-${id}.pem`)
const GROUP_FILE = "group.json"

/**
 * Writes the group file of one process. Each process needs its own file, because in an emulated WAN
 * it reaches the nodes through its own set of delay proxies.
 */
const writeGroupFile = ({ directory, addresses }: ClusterSettings, id: number): string => {
  const group = JSON.parse(readFileSync(join(directory, GROUP_FILE), "utf8"))
  for (const [i, address] of addresses.entries()) group.nodes[i].address = address
  const file = join(directory, `group-${id}.json`)
  writeFileSync(file, JSON.stringify(group))
  return file
}

export const writeGroup = async (
  settings: ClusterSettings,
  { faults, durable, f }: { faults: FaultModel; durable: boolean; f?: number | undefined }
): Promise<void> => {
  const { security } = settings
  const hasKeys = security !== "plaintext"
  const keys = settings.addresses.map((_, i) => {
    const { privateKey, publicKey } = NodeGroup.generateKey()
    writeFileSync(getKeyPath(settings, i + 1), privateKey, { mode: 0o600 })
    return hasKeys ? { key: publicKey } : {}
  })
  // A group that is too small to tolerate a fault is valid only with an explicit `f: 0`.
  const isTooSmall = keys.length < (faults === "crash" ? 3 : 4)
  const { transport } = settings
  const config = { group: "bench", faults, durable, security, clients: "any", transport }
  const shape = { ...config, f: isTooSmall ? 0 : f }
  const nodes = keys.map((key, i) => ({ id: i + 1, ...key }))
  await writeFile(join(settings.directory, GROUP_FILE), JSON.stringify({ ...shape, nodes }))
}

interface ServeOptions {
  /** Makes the node Byzantine by altering its outgoing messages. */
  readonly attack?: Attack.Attack | undefined
}

/** Starts a node, which runs until the process exits. */
export const serve = async <Self>(
  settings: ClusterSettings,
  id: number,
  protocol: Protocol<Self, never>,
  { attack }: ServeOptions = {}
): Promise<void> => {
  const dataDir = join(settings.directory, `node-${id}`)
  const [file, key] = [writeGroupFile(settings, id), getKeyPath(settings, id)]
  const { durable } = JSON.parse(readFileSync(file, "utf8"))
  // A remote host has received only the files, so it creates its own data directory.
  if (durable && !existsSync(dataDir)) writeDataDir(dataDir, readFileSync(key, "utf8"))
  const options = durable ? { dataDir } : settings.security === "plaintext" ? {} : { key }
  const member = NodeGroup.layerMember(file, id, options)
  const node = attack === undefined ? member : Layer.provideMerge(Attack.layer(attack), member)
  const replica = Replica.layer(protocol).pipe(Layer.provide(node))
  await Effect.runPromise(Layer.buildWithScope(replica, Scope.makeUnsafe()))
}

/** A generated service class. */
export interface ServiceKey<Self, C> extends Context.Service<Self, C> {
  readonly layer: Layer.Layer<Self, never, Provided>
}
type Provided = Layer.Success<ReturnType<typeof NodeGroup.layerFile>>

interface ConnectOptions<Self> {
  /** Setup that each client runs before its first call. */
  readonly first?: Effect.Effect<unknown, unknown, Self>
  /** Looks up the ID of the current leader. */
  readonly leader?: Effect.Effect<number, unknown, Self> | undefined
}

/** Connects `settings.clients` clients. Operations run `call` on them in round-robin order. */
export const connect = async <Self, C>(
  settings: ClusterSettings,
  service: ServiceKey<Self, C>,
  call: (client: C) => Effect.Effect<unknown, unknown, Self>,
  { first = Effect.void, leader }: ConnectOptions<Self> = {}
): Promise<Client> => {
  const scope = Scope.makeUnsafe()
  const group = NodeGroup.layerFile(writeGroupFile(settings, 0))
  const layer = service.layer.pipe(Layer.provide(group))
  const make = async () => {
    const context = await Effect.runPromise(Layer.buildWithScope(Layer.fresh(layer), scope))
    const client = await Effect.runPromise(Effect.provideContext(service, context))
    await Effect.runPromise(Effect.provideContext(first, context))
    await Effect.runPromiseWith(context)(call(client))
    const run = Effect.runForkWith(context)
    return () => run(call(client))
  }
  const clients = [await make()]
  while (clients.length < settings.clients) clients.push(await make())
  let operationCount = 0
  return {
    operation: (done) => {
      const run = clients[++operationCount % clients.length]!
      run().addObserver((exit) => done(Exit.isFailure(exit)))
    },
    ...(leader && { findLeader: () => Effect.runPromise(Effect.provide(leader, layer)) }),
    close: () => Effect.runPromise(Scope.close(scope, Exit.void))
  }
}

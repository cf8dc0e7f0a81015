/** A `SocketGroup` for attacks in which the attacker may run modified client code. */

import { copyFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { DescService } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Layer, ManagedRuntime } from "effect"
import { type GroupConfig, type Protocol, Transport } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { SocketGroup } from "../../support/sockets/socketGroup.ts"

/** The attack's working directory, and additional fields for its group file. */
const [folder = "", more = "{}"] = process.argv.slice(2)

/** Long enough for the slowest machine. Connect clients read `timeoutMs`. */
export const LONG_TIMEOUT = { timeout: 300_000, timeoutMs: 300_000 }

export interface Key {
  readonly publicKey: string
  readonly file: string
}
export const makeKey = (name: string): Key => {
  const { privateKey, publicKey } = NodeGroup.generateKey()
  const file = join(folder, `${name}.pem`)
  writeFileSync(file, privateKey, { mode: 0o600 })
  return { publicKey, file }
}

/** Prints the attack's report as JSON and exits. */
export const printAndExit = (shown: object): never => {
  console.log(JSON.stringify(shown))
  process.exit()
}

/** Runs calls and returns their result or their error message. */
export type Run<S> = <A>(calls: Effect.Effect<A, Error, S>) => Promise<A | string>
type TransportWrapper = (transport: Transport["Service"]) => Transport["Service"]

export class AttackedGroup {
  readonly config: GroupConfig
  private readonly group: SocketGroup
  private readonly protocol: Protocol<any, any>

  private constructor(group: SocketGroup, protocol: Protocol<any, any>) {
    this.group = group
    this.protocol = protocol
    this.config = group.config
  }

  /** @param first The key of node 1. Defaults to a new key. */
  static async make(
    protocol: Protocol<any, any>,
    faults: GroupConfig["faults"],
    first?: Key
  ): Promise<AttackedGroup> {
    const size = faults === "crash" ? 3 : 4
    const options = { size, faults, durable: true, keys: true, clients: "any", autoClose: false }
    const group = await SocketGroup.make({ ...options, ...JSON.parse(more) })
    // An attack ends by exiting, without closing the group.
    process.once("exit", () => rmSync(group.folder, { recursive: true, force: true }))
    if (first !== undefined) {
      copyFileSync(first.file, group.keyFile(1))
      const [one, ...others] = group.config.nodes
      group.update({ nodes: [{ ...one!, key: first.publicKey }, ...others] })
    }
    return new AttackedGroup(group, protocol)
  }

  /** @param change Overrides for this node's group file. */
  async start(id: number, change: Partial<GroupConfig> = {}): Promise<void> {
    await this.group.deploy(id, this.protocol, { groupFile: { ...this.config, ...change } })
  }
  async startAll(): Promise<void> {
    await Promise.all(this.group.ids.map((id) => this.start(id)))
  }
  async restart(id: number): Promise<void> {
    await this.group.stop(id)
    await this.start(id)
  }

  /** Creates a Quorate client. */
  client<S>(
    service: Layer.Layer<S, never, any>,
    key?: Key,
    carrying: TransportWrapper = (transport) => transport
  ): Run<S> {
    const group = NodeGroup.layer(this.config, { key: key?.file })
    const carried = Layer.effect(Transport, Effect.map(Transport, carrying))
    const links = carried.pipe(Layer.provideMerge(group))
    const runtime = ManagedRuntime.make(service.pipe(Layer.provide(links)) as Layer.Layer<S>)
    return (calls) =>
      runtime.runPromise(Effect.catch(calls, ({ message }) => Effect.succeed(message)))
  }

  /** Creates a standard client that has no key, like curl. */
  stranger<S extends DescService>(service: S, id: number) {
    const baseUrl = `http://${this.config.nodes[id - 1]!.address}`
    return createClient(service, createConnectTransport({ baseUrl, httpVersion: "2" }))
  }
}

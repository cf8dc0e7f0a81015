/**
 * The files of a test group: a temporary directory with a group file, keys and data directories.
 * `SocketGroup` and `ProcessGroup` extend this class, and therefore share its options.
 */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type Layer, ManagedRuntime } from "effect"
import { findFreeAddresses } from "../../bench/harness/host/freePorts.ts"
import type { NodeId } from "../../src/base/NodeId.ts"
import type { GroupConfig } from "../../src/group/Group.ts"
import {
  createDataDir,
  findMemberKey,
  writeDataDir
} from "../../src/platform-node/dataDirectory.ts"
import { generateKey } from "../../src/platform-node/keys/nodeKeys.ts"

/** Writes `group.json` and a key or data directory for each address to `folder`. */
export type KeyGenerator = (folder: string, addresses: ReadonlyArray<string>) => unknown

/** Every field of the group file is an option too. The default is a non-durable crash group. */
export interface GroupOptions extends Partial<GroupConfig> {
  /** The number of nodes, whose IDs start at 1. Defaults to 3. */
  readonly size?: number
  /** The nodes' addresses. Defaults to `size` free loopback ports. */
  readonly addresses?: ReadonlyArray<string> | undefined
  /** Gives each node a key. Pass a generator to use the output of a `keygen` command. */
  readonly keys?: boolean | KeyGenerator
  /** Whether the group closes when the test finishes. Defaults to true. */
  readonly autoClose?: boolean
}

/** The smallest group that tolerates a Byzantine node. */
export const BYZANTINE = { size: 4, faults: "byzantine" } as const

export class GroupFiles {
  readonly folder = mkdtempSync(join(tmpdir(), "quorate-group-"))
  readonly groupFile = join(this.folder, "group.json")
  ids: ReadonlyArray<NodeId> = []
  /** The address of each node as `host:port`, in the order of `ids`. */
  addresses: ReadonlyArray<string> = []
  /** The group's configuration. A running node may rewrite the file, but not this field. */
  config!: GroupConfig
  private readonly runtimes: Array<{ readonly dispose: () => Promise<void> }> = []
  private copies = 0

  /** Chooses the addresses and writes the files. */
  protected async create(options: GroupOptions): Promise<this> {
    const { size = 3, addresses, keys = false, autoClose = true, ...fields } = options
    // The import is dynamic because the programs in test/system/attacks run without Vitest.
    if (autoClose) (await import("vitest")).onTestFinished(() => this.close())
    this.addresses = addresses ?? (await findFreeAddresses(size))
    this.ids = this.addresses.map((_, i) => i + 1)
    if (typeof keys === "function") {
      keys(this.folder, this.addresses)
      this.config = JSON.parse(readFileSync(this.groupFile, "utf8"))
    } else {
      // The node with the lower key dials. Sorted keys make that the node with the lower ID.
      const pairs = this.ids.map(generateKey).sort((a, b) => (a.publicKey < b.publicKey ? -1 : 1))
      const nodes = this.ids.map((id) => {
        const { privateKey, publicKey } = pairs[id - 1]!
        if (fields.durable) writeDataDir(this.dataDir(id), privateKey)
        const key = fields.durable ? publicKey : keys && this.makeKey(id)
        return { id, address: this.address(id), ...(key && { key }) }
      })
      const security = fields.durable && !keys && ({ security: "plaintext" } as const)
      this.config = { group: "demo", faults: "crash", durable: false, nodes, ...security }
    }
    this.update(fields)
    return this
  }

  address(id: NodeId): string {
    return this.addresses[id - 1]!
  }

  port(id: NodeId): number {
    return Number(this.address(id).split(":").at(-1))
  }

  dataDir(id: NodeId): string {
    return join(this.folder, `data-${id}`)
  }

  /** Returns the path of the private key of a node, or of a client with the given name. */
  keyFile(owner: NodeId | string): string {
    if (typeof owner === "string") return join(this.folder, `${owner}.pem`)
    return findMemberKey(this.dataDir(owner)) ?? join(this.folder, `node-${owner}.pem`)
  }

  /** Returns the path of a node's private key, or `undefined` if the group lists no keys. */
  protected findKeyFile(id: NodeId): string | undefined {
    const hasKey = this.config.nodes[0]!.key !== undefined && existsSync(this.keyFile(id))
    return hasKey ? this.keyFile(id) : undefined
  }

  /** Creates the data directory of a new member, and returns its public key. */
  createDataDir(id: NodeId): string {
    return createDataDir(this.dataDir(id))
  }

  /** Generates a key pair, writes the private key to `keyFile`, and returns the public key. */
  makeKey(owner: NodeId | string): string {
    const { privateKey, publicKey } = generateKey()
    writeFileSync(this.keyFile(owner), privateKey, { mode: 0o600 })
    return publicKey
  }

  /** Changes fields of the group file. Running nodes keep their configuration. */
  update(change: Partial<GroupConfig>): void {
    this.config = { ...this.config, ...change }
    writeFileSync(this.groupFile, JSON.stringify(this.config))
  }

  /** Writes a modified copy of the group file next to it, and returns the copy's path. */
  copyGroupFile(change: Partial<GroupConfig>): string {
    const file = join(this.folder, `copy-${++this.copies}.json`)
    writeFileSync(file, JSON.stringify({ ...this.config, ...change }))
    return file
  }

  /** Creates a runtime for a client's layer, which lasts until the group closes. */
  makeRuntime<R, E>(layer: Layer.Layer<R, E>): ManagedRuntime.ManagedRuntime<R, E> {
    const runtime = ManagedRuntime.make(layer)
    this.runtimes.push(runtime)
    return runtime
  }

  /** Closes the clients, stops the nodes and deletes the files. */
  async close(): Promise<void> {
    await Promise.all(this.runtimes.map((runtime) => runtime.dispose()))
    await this.stopNodes()
    rmSync(this.folder, { recursive: true, force: true })
  }

  protected async stopNodes(): Promise<void> {}
}

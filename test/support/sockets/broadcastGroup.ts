/** A `SocketGroup` that runs the README's reliable broadcast, optionally behind proxies. */

import { Layer, ManagedRuntime } from "effect"
import { onTestFinished } from "vitest"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Quorum } from "../../../src/index.ts"
import { NodeGroup } from "../../../src/platform-node/index.ts"
import type { SecurityLevel } from "../../../src/wire/linkHello.ts"
import { BYZANTINE } from "../groupFiles.ts"
import { SocketGroup } from "./socketGroup.ts"

export interface BroadcastGroupOptions {
  /** The addresses on which the nodes listen. Defaults to free loopback ports. */
  readonly addresses?: ReadonlyArray<string>
  /** The addresses at which nodes dial their peers. Defaults to `addresses`. */
  readonly peerAddresses?: ReadonlyArray<string>
  /** The addresses at which clients dial the nodes. Defaults to `peerAddresses`. */
  readonly clientAddresses?: ReadonlyArray<string>
  /** Whether the group files of the peers and of the clients set `"tls": true`. */
  readonly tls?: { readonly peers?: boolean; readonly clients?: boolean }
  readonly member?: NodeGroup.MemberOptions
  /** The security level of links. Defaults to plaintext. */
  readonly security?: SecurityLevel
  /** The transport between members. Defaults to links. */
  readonly transport?: "unary"
}

/** Starts four nodes, and returns their addresses and a function that creates a client. */
export const startBroadcastGroup = async (options: BroadcastGroupOptions = {}) => {
  const { peerAddresses, clientAddresses = peerAddresses, tls, member, ...rest } = options
  const keys = rest.security === "encrypted"
  const group = await SocketGroup.make({ ...BYZANTINE, clients: "any", keys, ...rest })
  const writeGroupFile = (addresses = group.addresses, usesTls = false): string =>
    group.copyGroupFile({
      nodes: group.config.nodes.map((node, i) => ({
        ...node,
        address: addresses[i]!,
        ...(usesTls && { tls: true })
      }))
    })
  const groupFile = writeGroupFile(peerAddresses, tls?.peers)
  for (const id of group.ids)
    await group.deploy(id, Bracha, { groupFile, listen: group.address(id), ...member })
  const clientFile = writeGroupFile(clientAddresses, tls?.clients)
  return {
    addresses: group.addresses,
    client: (client?: NodeGroup.FileOptions) => new BroadcastClient(clientFile, client)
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
        { policy: Quorum.matching((delivery) => delivery.text), timeout: timeoutMs }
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

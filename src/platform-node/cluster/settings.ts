/** What a cluster's node is configured with, and the ports through which it performs I/O. */
import * as Context from "effect/Context"
import { fromHex } from "../../base/bytes.ts"
import type { Disk, Signer } from "../../base/ports.ts"
import { isRemoval } from "../../group/errors.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { type FaultModel, getFaultsMax } from "../../quorum/FaultModel.ts"
import { exitOnHalt } from "../exitOnHalt.ts"
import { lockDirectory } from "../files/directoryLock.ts"
import { openDirectory } from "../files/fileDisk.ts"
import type { LiveTls } from "../files/watchTls.ts"
import { type HostPorts, nodeHostPorts } from "../hostPorts.ts"
import type { DialTls } from "../http2/tls.ts"
import { deriveSigner } from "../keys/nodeKeys.ts"
import type { ReplicaLimits } from "../replicaLimits.ts"
import { stopMain } from "../runMain.ts"
import { type CallNode, makeHttpCaller } from "./service.ts"

export interface ClusterSettings {
  /** The group with which a new cluster starts, without keys. See {@link makeTemplate}. */
  readonly template: GroupConfig
  /** This node's address in the template. */
  readonly address: string
  /** The address to listen on, if it differs. */
  readonly listen: string | undefined
  readonly dataDir: string
  readonly limits: ReplicaLimits
  /** Admits peers and operators. It is absent only on loopback addresses. */
  readonly tls: Required<LiveTls> | undefined
  /** The public keys of the clients whose calls have `isOperator` set. */
  readonly operators: ReadonlySet<string>
  readonly ports: ClusterPorts
  /** Receives warnings. */
  readonly report: (line: string) => void
  /** Cancels the start. */
  readonly signal: AbortSignal
}

/** The simulator replaces these ports. It intercepts timers, clocks and randomness as globals. */
export interface ClusterPorts extends HostPorts {
  /** Opens a data directory without locking it, and creates the directory if it is missing. */
  readonly openDirectory: (path: string) => Disk
  /** Returns the function that unlocks the directory, or the reason why it cannot be locked. */
  readonly lockDirectory: typeof lockDirectory
  readonly makeCaller: (tls: DialTls | undefined) => CallNode
  /** Returns the key pair of a seed in hexadecimal. */
  readonly makeSigner: (seed: string) => Signer
  /** Shuts the process down, because its node has halted or has left the cluster. */
  readonly exit: (reason: Error) => void
}

export const nodeClusterPorts: ClusterPorts = {
  ...nodeHostPorts,
  openDirectory,
  lockDirectory,
  makeCaller: makeHttpCaller,
  makeSigner: (seed) => deriveSigner(fromHex(seed)!),
  // After a restart, a halted node rejoins, or else waits and reports why it must not.
  exit: (reason) => (isRemoval(reason) ? stopMain() : exitOnHalt())
}

export const ClusterPorts = Context.Reference<ClusterPorts>("quorate/ClusterPorts", {
  defaultValue: () => nodeClusterPorts
})

/** Returns a group that admits every caller, because TLS has already decided who can connect. */
export const makeTemplate = (
  definition: {
    readonly name: string
    readonly faults: FaultModel
    readonly durable: boolean
    readonly stateBytesMax?: number | undefined
  },
  addresses: ReadonlyArray<string>
): GroupConfig => {
  const { name, faults, durable, stateBytesMax } = definition
  return {
    group: name,
    faults,
    f: getFaultsMax(faults, addresses.length),
    durable,
    ...(stateBytesMax !== undefined && { stateBytesMax }),
    clients: "any",
    allowAnonymous: true,
    nodes: addresses.map((address, i) => ({ id: i + 1, address }))
  }
}

/**
 * Parses addresses that are separated by commas.
 * @param source the name of the option or variable, for the error
 * @throws TypeError if an address is invalid
 */
export const parseNodes = (nodes: string, source: string): ReadonlyArray<string> => {
  const addresses = nodes.split(",").map((it) => it.trim())
  const invalid = addresses.find((it) => !/^[^\s/]+:\d+$/.test(it) || !URL.canParse(`http://${it}`))
  if (invalid !== undefined)
    throw new TypeError(`invalid address "${invalid}" in ${source}: expected host:port`)
  const duplicate = addresses.find((address, i) => addresses.indexOf(address) < i)
  if (duplicate !== undefined) throw new TypeError(`duplicate address "${duplicate}" in ${source}`)
  return addresses
}

/**
 * The sockets, disks and signals that the `NodeGroup` layers use.
 *
 * The simulator of `quorate-replicated` replaces these ports, so that it runs the same layers as a
 * real process. Any I/O that those layers perform for a replica must therefore go through a port.
 */
import * as Context from "effect/Context"
import type { Disk } from "../base/ports.ts"
import type { Member } from "../runtime/host/Member.ts"
import type { Transport } from "../runtime/transport/Transport.ts"
import type { StorageProblem } from "../server/wal/wal.ts"
import { type FileDiskOptions, openFileDisk } from "./files/fileDisk.ts"
import { makeConnectTransport } from "./http2/connectTransport.ts"
import { listenForSighup } from "./sighup.ts"

/** A directory that this process has locked. */
export interface LockedDisk extends Disk {
  /** Releases the lock once the write in flight has completed, and then calls `released`. */
  readonly close: (released?: () => void) => void
}

export interface HostPorts {
  readonly makeTransport: (
    options: Parameters<typeof makeConnectTransport>[1]
  ) => Transport["Service"]
  /** Opens and locks the directory of a write-ahead log. */
  readonly openDisk: (options: FileDiskOptions) => LockedDisk | StorageProblem
  readonly listenForSighup: typeof listenForSighup
  /** Adjusts every node, so that a short simulation reaches states that take days in production. */
  readonly member?: Pick<Member["Service"], "limits" | "decorateCore">
}

export const nodeHostPorts: HostPorts = {
  makeTransport: (options) => makeConnectTransport(undefined, options),
  openDisk: openFileDisk,
  listenForSighup
}

export const HostPorts = Context.Reference<HostPorts>("quorate/HostPorts", {
  defaultValue: () => nodeHostPorts
})

/**
 * The sockets, disks and signals that the `NodeGroup` layers use.
 *
 * The cluster simulator replaces these ports, so that it runs the same layers as a real process.
 * Any I/O that those layers perform for a replica must therefore go through a port.
 */
import { isatty } from "node:tty"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Disk } from "../base/ports.ts"
import type { Member } from "../runtime/host/Member.ts"
import type { Transport } from "../runtime/transport/Transport.ts"
import type { StorageProblem } from "../server/wal/wal.ts"
import { type FileDiskOptions, openFileDisk } from "./files/fileDisk.ts"
import { makeConnectTransport } from "./http2/connectTransport.ts"
import { serveOperator } from "./operatorServer.ts"

/** All nodes share one SIGHUP listener, because Node.js warns about more than ten listeners. */
const reloadCallbacks = new Set<() => void>()
let hadTerminal = false
const handleSighup = (): void => {
  if (hadTerminal && !isatty(0)) process.kill(process.pid, "SIGTERM")
  else for (const reload of reloadCallbacks) reload()
}

/**
 * Calls `reload` on each SIGHUP instead of exiting. The process still terminates if the signal was
 * caused by its terminal closing.
 */
const listenForSighup = (reload: () => void) =>
  Effect.acquireRelease(
    Effect.sync(() => {
      if (reloadCallbacks.size === 0) {
        hadTerminal = isatty(0)
        process.on("SIGHUP", handleSighup)
      }
      reloadCallbacks.add(reload)
    }),
    () =>
      Effect.sync(() => {
        reloadCallbacks.delete(reload)
        if (reloadCallbacks.size === 0) process.off("SIGHUP", handleSighup)
      })
  )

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
  /** Absent if the nodes have no operator. */
  readonly serveOperator?: typeof serveOperator
  /** Adjusts every node, so that a short simulation reaches states that take days in production. */
  readonly member?: Pick<Member["Service"], "limits" | "decorateCore">
}

export const nodeHostPorts: HostPorts = {
  makeTransport: (options) => makeConnectTransport(undefined, options),
  openDisk: openFileDisk,
  listenForSighup,
  serveOperator
}

export const HostPorts = Context.Reference<HostPorts>("quorate/HostPorts", {
  defaultValue: () => nodeHostPorts
})

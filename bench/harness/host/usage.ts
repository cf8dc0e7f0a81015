/** Samples the resources that a worker, or the program that it has started, has used. */
import { subscribe } from "node:diagnostics_channel"
import { readFileSync } from "node:fs"
import type { Socket } from "node:net"

/** Totals since the start of a process. `null` means that the system does not report a value. */
export interface Usage {
  readonly atMs: number
  readonly userUs: number | null
  readonly systemUs: number | null
  readonly rssBytes: number | null
  /** The bytes written to sockets, including framing and encryption. */
  readonly sentBytes: number | null
  /** The phase messages and replies of a Quorate node. */
  readonly sentMessages?: number
}

/** Returns a sampler for this process. It adds no work to the path of a message. */
export const watchOwnUsage = (): (() => Usage) => {
  const sockets = new Set<Socket>()
  let closedBytes = 0
  for (const channel of ["net.client.socket", "net.server.socket"])
    subscribe(channel, (message) => {
      const { socket } = message as { readonly socket: Socket }
      sockets.add(socket)
      socket.once("close", () => sockets.delete(socket) && (closedBytes += socket.bytesWritten))
    })
  return () => {
    const { user: userUs, system: systemUs } = process.cpuUsage()
    const sentBytes = [...sockets].reduce((sum, it) => sum + it.bytesWritten, closedBytes)
    const rssBytes = process.memoryUsage.rss()
    return { atMs: performance.now(), userUs, systemUs, rssBytes, sentBytes }
  }
}

const TICK_US = 10_000

export const readProcessUsage = (pid: number): Usage => {
  const unknown = { userUs: null, systemUs: null, rssBytes: null, sentBytes: null }
  const atMs = performance.now()
  if (process.platform !== "linux") return { ...unknown, atMs }
  const read = (file: string) => readFileSync(`/proc/${pid}/${file}`, "utf8")
  // Skip the parenthesized program name, which may contain spaces.
  const fields = read("stat").split(") ").at(-1)!.split(" ").map(Number)
  const rssBytes = 1024 * Number(/VmRSS:\s*(\d+)/.exec(read("status"))?.[1])
  const [userUs, systemUs] = [fields[11]! * TICK_US, fields[12]! * TICK_US]
  return { ...unknown, atMs, userUs, systemUs, rssBytes }
}

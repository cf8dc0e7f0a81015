/** What a process can tell about its nodes, for a report of a bug. */
import { isIP } from "node:net"
import { cpus, release, totalmem, type } from "node:os"
import { VERSION } from "../base/version.ts"
import { recentLines } from "../runtime/telemetry/operatorLog.ts"
import type { Metrics } from "../telemetry/metrics.ts"
import { formatPrometheus } from "../telemetry/prometheusText.ts"

/** Versions, the groups of the nodes, the last lines of the log, and the metrics, as text. */
export const formatDebugReport = (metrics: Metrics): string => {
  const system = `${type()} ${release()}, ${process.arch}`
  const parts: { readonly [title: string]: ReadonlyArray<string> } = {
    versions: [`quorate ${VERSION}`, `Node.js ${process.version}`, system],
    machine: [`${cpus().length} CPUs, ${totalmem()} bytes`],
    time: [`${new Date().toISOString()}, up for ${Math.round(process.uptime())} s`],
    groups: Array.from(metrics.nodes, ({ name, config }) => `${name}: ${JSON.stringify(config)}`),
    log: recentLines,
    metrics: [formatPrometheus(metrics.read())]
  }
  return Object.entries(parts)
    .map(([title, lines]) => `## ${title}\n${lines.join("\n")}\n`)
    .join("\n")
}

/**
 * True if the header `Host` has an IP address or one of `names`. A web page can let a name of its
 * own lead to any address, and could then read what answers there (DNS rebinding).
 * @param header absent: no browser has sent the request
 */
export const isAllowedHostHeader = (
  header: string | undefined,
  names: Iterable<string>
): boolean => {
  if (header === undefined) return true
  const host = header.toLowerCase().replace(/\.?(:\d*)?$/, "")
  const own = new Set(["localhost", ...names].map((name) => name.toLowerCase()))
  return isIP(host.replace(/^\[(.*)\]$/, "$1")) !== 0 || own.has(host)
}

/** True for the address of a program on this machine. */
export const isLoopback = (remote = ""): boolean => /^(127\.|::1$|::ffff:127\.)/.test(remote)

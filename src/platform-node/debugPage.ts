/** The `/debug` report that accompanies a bug report, and the access checks of its server. */
import { isIP } from "node:net"
import { cpus, release, totalmem, type } from "node:os"
import { VERSION } from "../base/version.ts"
import { recentLines } from "../runtime/telemetry/operatorLog.ts"
import { formatPrometheus } from "../telemetry/prometheusText.ts"
import type { Metrics } from "../telemetry/registry.ts"

/** Formats the versions, machine details, group configurations, recent log lines and metrics. */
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
 * Returns true if the `Host` header is an IP address, `localhost` or one of `names`. This check
 * prevents DNS rebinding, in which a web page points its own domain at this server to read from it.
 * @param header the header's value. A request without one is allowed, because browsers always send
 * the header.
 */
export const isAllowedHostHeader = (
  header: string | undefined,
  names: Iterable<string>
): boolean => {
  if (header === undefined) return true
  const host = header.toLowerCase().replace(/\.?(:\d*)?$/, "")
  const allowed = new Set(["localhost", ...names].map((name) => name.toLowerCase()))
  return isIP(host.replace(/^\[(.*)\]$/, "$1")) !== 0 || allowed.has(host)
}

export const isLoopback = (remote = ""): boolean => /^(127\.|::1$|::ffff:127\.)/.test(remote)

/** Tests the files in examples/monitoring against a real Prometheus. */
import { copyFileSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { ROOT } from "../repository/sources.ts"
import { eventually } from "../support/eventually.ts"
import { enableTls, makeAuthority } from "../support/network/certificates.ts"
import { PaxosCluster } from "../support/processes/paxosCluster.ts"
import { execute, findFreePorts, Program } from "../support/processes/program.ts"

const authority = makeAuthority()
const FOLDER = join(ROOT, "examples/monitoring")

/** Starts Prometheus with the example's configuration. Returns a function that queries its API. */
const startPrometheus = async (folder: string, targets: ReadonlyArray<string>) => {
  const config = readFileSync(join(FOLDER, "prometheus.yaml"), "utf8")
    .replace(/targets: .*/, `targets: ${JSON.stringify(targets)}`)
    .replaceAll("15s", "1s")
  const file = join(folder, "prometheus.yaml")
  writeFileSync(file, config)
  copyFileSync(join(FOLDER, "alerts.yaml"), join(folder, "alerts.yaml"))
  const [port] = await findFreePorts(1)
  const data = `--storage.tsdb.path=${join(folder, "prometheus")}`
  const listen = `--web.listen-address=127.0.0.1:${port}`
  const prometheus = new Program("prometheus", [`--config.file=${file}`, data, listen])
  await prometheus.prints(/Server is ready/)
  return async (path: string): Promise<any> => {
    const response = await fetch(`http://127.0.0.1:${port}/api/v1/${path}`)
    const { data, error } = (await response.json()) as { data: unknown; error?: string }
    assert.isUndefined(error, path)
    return data
  }
}

it("the Prometheus configuration is valid, and the alert rules pass their tests", async () => {
  assert.match(
    await execute("promtool", ["check", "config", join(FOLDER, "prometheus.yaml")]),
    /OK|SUCCESS/
  )
  await execute("promtool", ["test", "rules", join(FOLDER, "alerts.test.yaml")])
})

it("Prometheus has data for every alert and panel, and alerts on quorum loss", async () => {
  const cluster = await PaxosCluster.make()
  enableTls(cluster.groupFile)
  const { cert, key } = authority.issue()
  const flags = ["--ca", authority.file, "--cert", cert, "--cert-key", key]
  const ports = await findFreePorts(3)
  await Promise.all(
    cluster.ids.map((id) => cluster.start(id, ...flags, "--metrics", `127.0.0.1:${ports[id - 1]}`))
  )
  const ask = await startPrometheus(
    cluster.folder,
    ports.map((port) => `127.0.0.1:${port}`)
  )
  const client = cluster.client({ tls: { ca: authority.file } })
  const hasData = async (expression: string): Promise<void> => {
    await client.execute("put a 1")
    const { result } = await ask(`query?query=${encodeURIComponent(expression)}`)
    assert.isNotEmpty(result, expression)
  }

  const { groups } = await ask("rules")
  const rules: ReadonlyArray<{ name: string; query: string }> = groups[0].rules
  const named = rules.flatMap(({ query }) => query.match(/\bup\b|\bquorate_\w+/g) ?? [])
  assert.isAtLeast(new Set(named).size, rules.length)
  const dashboard = JSON.parse(readFileSync(join(FOLDER, "dashboard.json"), "utf8"))
  const shown: ReadonlyArray<string> = dashboard.panels.flatMap((panel: any) =>
    panel.targets.map((target: any) => target.expr)
  )
  for (const expression of [...new Set(named), ...shown]) {
    const asked = expression.replaceAll("$group", ".*").replaceAll("$__rate_interval", "10s")
    await eventually(() => hasData(asked), 200)
  }

  /** Lists the alerts in `states`. An alert is pending until its condition has held long enough. */
  const alerts = async (...states: ReadonlyArray<string>): Promise<ReadonlyArray<string>> => {
    const all: ReadonlyArray<any> = (await ask("alerts")).alerts
    const found = all.filter(({ state }) => states.includes(state))
    return [...new Set<string>(found.map(({ labels }) => labels.alertname))]
  }
  // Test certificates expire in two days. Retry, because a busy machine may briefly lack a leader.
  await eventually(async () => {
    assert.deepEqual(await alerts("firing"), ["QuorateCertificateExpires"])
  }, 200)
  await Promise.all([cluster.kill(2), cluster.kill(3)])
  await eventually(async () => {
    const now = await alerts("pending", "firing")
    assert.includeMembers([...now], ["QuorateGroupStopped", "QuorateNodeDown"])
  }, 200)
})

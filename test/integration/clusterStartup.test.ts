/** How a cluster's node starts, and what it reports while it cannot. */
import { describe, expect, it, vi } from "vitest"
import { ClusterMember } from "../../src/platform-node/cluster/ClusterMember.ts"
import { runQuorate } from "../support/cli.ts"
import { eventually } from "../support/eventually.ts"
import { SECRET, stopAll, waitForAll } from "../support/sockets/cluster.ts"
import { KV_CLUSTER, setUpStore } from "../support/sockets/storeCluster.ts"
import { findExposedPaths } from "../support/storage/filePermissions.ts"

const USERS = { ...KV_CLUSTER, name: "users" }
/** This host is reserved for documentation, so no machine has it. */
const REMOTE = "192.0.2.200:7100"

describe("a waiting node", () => {
  it("prints the bootstrap command, which fails until every node has started", async () => {
    const { addresses, start, quorate, logs } = await setUpStore(2, SECRET)
    const first = start(1, 2)
    await logs(`set QUORATE_SECRET and run: npx quorate bootstrap --nodes ${addresses[0]}`)
    await eventually(async () => {
      const { stderr } = await quorate(1, "bootstrap", "--timeout", "1s")
      expect(stderr).toMatch(/is not waiting to be bootstrapped .*: start every node/)
    })
    const second = start(2, 2)
    expect((await quorate(1, "bootstrap")).code).toBe(0)
    await waitForAll([first, second])
  })

  it("reports a missing quorum after a restart, and releases its data when stopped", async () => {
    const { addresses, bootstrap, start, startAll, logs } = await setUpStore(3)
    await stopAll(await bootstrap(3))
    const alone = start(1, 3)
    await logs(`startup is waiting for a quorum: .* at ${addresses[1]}, ${addresses[2]}`)
    await alone.stop()
    await waitForAll(startAll(3))
  })

  it("reports a peer that is waiting to bootstrap a different group", async () => {
    const { start, logs } = await setUpStore(2)
    start(1, 2)
    start(2, 2, "a", {}, USERS)
    await logs(/configuration mismatch: \S+ runs "users", not "kv"/)
  })

  it("reports a peer that is waiting for other nodes", async () => {
    const { start, logs } = await setUpStore(3)
    start(1, 2)
    start(2, 3)
    await logs(/configuration mismatch: \S+ is waiting for .*; give every node the same list/)
  })

  it("reports a running member of a different group instead of joining it", async () => {
    const { bootstrap, start, quorate, logs } = await setUpStore(2)
    await bootstrap(1)
    start(2, 2, "a", {}, USERS)
    await logs(/configuration mismatch: \S+ runs "kv", not "users"/)
    const { stdout } = await quorate(1, "status", "--json")
    expect(JSON.parse(stdout)).toMatchObject({ epoch: 1, isHealthy: true })
  })
})

describe("a node", () => {
  it("makes its data directory inaccessible to other users", async () => {
    const { bootstrap, connect, path } = await setUpStore(1)
    await bootstrap(1)
    await (await connect(1)).put("a")
    expect(findExposedPaths(path("a-1"))).toEqual([])
  })

  it("can listen on another address than its listed one", async () => {
    const { addresses, start, quorate } = await setUpStore(1, SECRET)
    const node = start(1, 1, "a", { QUORATE_NODES: REMOTE, QUORATE_LISTEN: addresses[0] })
    const { stdout } = await quorate(1, "bootstrap", "--json")
    expect(JSON.parse(stdout).members).toEqual([REMOTE])
    await node.started
  })

  it("fails to start if its address is in use", async () => {
    const { bootstrap, start } = await setUpStore(1)
    await bootstrap(1)
    await expect(start(1, 1, "b").started).rejects.toThrow(/stop the process .* QUORATE_LISTEN/)
  })

  it("fails to start from the data directory of another group or node", async () => {
    const { addresses, bootstrap, start, path } = await setUpStore(2)
    await stopAll(await bootstrap(1))
    await expect(start(1, 1, "a", {}, USERS).started).rejects.toThrow(/belongs to \w+ "kv"/)
    const second = start(2, 2, "a", { QUORATE_DATA_DIR: path("a-1") })
    await expect(second.started).rejects.toThrow(`belongs to the node at ${addresses[0]}`)
  })

  it.each([
    [{ QUORATE_NODES: "http://127.0.0.1:7100" }, /invalid address "http:.*" in QUORATE_NODES/],
    [{ QUORATE_DATA_DIR: "" }, /missing QUORATE_DATA_DIR/],
    [{ QUORATE_NODES: REMOTE }, /missing QUORATE_SECRET: .* openssl rand -hex 32/],
    [{ QUORATE_LISTEN: "0.0.0.0:7100" }, /missing QUORATE_SECRET/],
    [{ QUORATE_SECRET: "0123456789abcde" }, /at least 16 characters; .* openssl rand -hex 32/],
    [{ QUORATE_SECRET: `${SECRET},` }, /at least 16 characters/],
    [{ QUORATE_SECRET: `client-${"0".repeat(64)}` }, /shared secret, but got a client key/]
  ])("rejects the variables %j", async (variables, message) => {
    const { start } = await setUpStore(1)
    await expect(start(1, 1, "a", variables).started).rejects.toThrow(message)
  })
})

describe("a node's metrics server", () => {
  const fetchStatus = async (address: string, path: string) =>
    (await fetch(`http://${address}${path}`)).status

  it("serves probes while the node waits, and metrics until the node stops", async () => {
    const { addresses, start, quorate } = await setUpStore(2)
    const metrics = addresses[1]!
    const node = start(1, 1, "a", { QUORATE_METRICS: metrics })
    await eventually(async () => (await fetchStatus(metrics, "/healthz")) === 200)
    expect(await fetchStatus(metrics, "/readyz")).toBe(503)
    await Promise.all([node.started, quorate(1, "bootstrap")])
    expect(await fetchStatus(metrics, "/readyz")).toBe(200)
    const text = await (await fetch(`http://${metrics}/metrics`)).text()
    expect(text).toContain('quorate_node_leader_id{group="kv",node="1"}')
    await node.stop()
    await expect(fetchStatus(metrics, "/healthz")).rejects.toThrow("fetch failed")
  })

  it("reports a node that has a quorum as not ready until it has ruled out rivals", async () => {
    const { addresses, start, quorate } = await setUpStore(2)
    const metrics = addresses[1]!
    const confirmed = Promise.withResolvers<void>()
    using confirm = vi.spyOn(ClusterMember.prototype, "confirm").mockReturnValue(confirmed.promise)
    const node = start(1, 1, "a", { QUORATE_METRICS: metrics })
    const bootstrapped = quorate(1, "bootstrap")
    await eventually(() => expect(confirm).toHaveBeenCalled())
    const early = await fetchStatus(metrics, "/readyz")
    confirmed.resolve()
    await Promise.all([node.started, bootstrapped])
    expect([early, await fetchStatus(metrics, "/readyz")]).toEqual([503, 200])
  })
})

it.each(["localhost", "127.0.0.1:99999", "[::1:7100", "http://127.0.0.1:7100"])(
  "quorate bootstrap rejects the invalid address %s with a usage error",
  async (address) => {
    const { code, stderr } = await runQuorate(["bootstrap", "--nodes", address])
    expect([code, stderr]).toEqual([2, expect.stringContaining(`invalid address "${address}"`)])
  }
)

/** Tests the recipes that docs/services/limits-and-scale.md shows. */
import { DatabaseSync } from "node:sqlite"
import { crc32 } from "node:zlib"
import { type ConnectOptions, replicated, Table } from "quorate-replicated"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const orders = replicated({
  name: "orders",
  state: () => ({ totals: new Table<number>() }),
  commands: {
    // Each command returns the row that it wrote, because the feed carries results.
    add: ({ totals }, { id, cents }: { id: string; cents: number }) => {
      const total = (totals.get(id) ?? 0) + cents
      totals.set(id, total)
      return { id, total }
    },
    cancel: ({ totals }, { id }: { id: string }) => {
      totals.delete(id)
      return { id }
    }
  }
})
type Client = ReturnType<typeof orders.connect>

const connectTenants = (groups: ReadonlyArray<ConnectOptions>) => {
  const clients = groups.map((group) => orders.connect(group))
  return {
    of: (tenant: string) => clients[crc32(tenant) % clients.length]!,
    close: () => Promise.all(clients.map((client) => client.close()))
  }
}

const mirror = async (client: Client, db: DatabaseSync, signal: AbortSignal) => {
  db.exec(`CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, total INTEGER);
    CREATE TABLE IF NOT EXISTS feed AS SELECT '' AS position`)
  const upsert = db.prepare("INSERT OR REPLACE INTO orders VALUES (?, ?)")
  const remove = db.prepare("DELETE FROM orders WHERE id = ?")
  const advance = db.prepare("UPDATE feed SET position = ?")
  // The empty position makes a new mirror start with a reset.
  const after = db.prepare("SELECT position FROM feed").get()!["position"] as string

  for await (const event of client.changes({ after, signal })) {
    db.exec("BEGIN")
    try {
      if (event.reset !== undefined) {
        db.exec("DELETE FROM orders")
        for (const [id, total] of event.reset.totals.entries()) upsert.run(id, total)
      } else if (event.command === "add") upsert.run(event.result.id, event.result.total)
      else remove.run(event.result.id)
      advance.run(event.position)
      db.exec("COMMIT")
    } catch (error) {
      db.exec("ROLLBACK")
      throw error
    }
  }
}

// Each address belongs to a separate group with one replica.
let hosts: SocketGroup
let nodes: ReadonlyArray<Awaited<ReturnType<typeof orders.start>>>
let tenants: ReturnType<typeof connectTenants>
beforeAll(async () => {
  hosts = await SocketGroup.make({ size: 2, autoClose: false })
  nodes = await Promise.all(
    hosts.ids.map((id) => orders.start({ nodes: hosts.address(id), dataDir: hosts.dataDir(id) }))
  )
  tenants = connectTenants(hosts.addresses.map((nodes) => ({ nodes })))
  for (const tenant of ["acme", "wayne", "acme"])
    await tenants.of(tenant).commands.add({ id: `${tenant}/7`, cents: 250 }, LONG_TIMEOUT)
})
afterAll(async () => {
  await tenants.close()
  await Promise.all(nodes.map((node) => node.stop()))
  await hosts.close()
})

it("each tenant's commands reach one group, and different tenants use both groups", () => {
  const contents = nodes.map(({ state }) => Object.fromEntries(state.totals.entries()))
  expect(new Set(contents)).toEqual(new Set([{ "acme/7": 500 }, { "wayne/7": 250 }]))
})

it("the mirror resumes after a failed write, and resets for another group's history", async () => {
  const db = new DatabaseSync(":memory:")
  onTestFinished(() => db.close())
  const getRows = () => db.prepare("SELECT * FROM orders ORDER BY id").all().map(Object.values)
  const mirrorUntil = async (client: Client, rows: ReadonlyArray<unknown>): Promise<void> => {
    const stop = new AbortController()
    const running = mirror(client, db, stop.signal)
    await Promise.race([running, eventually(() => expect(getRows()).toEqual(rows))])
    stop.abort()
    await running
  }
  const acme = tenants.of("acme")
  await mirrorUntil(acme, [["acme/7", 500]])

  await acme.commands.add({ id: "acme/8", cents: 1 }, LONG_TIMEOUT)
  await acme.commands.cancel({ id: "acme/7" }, LONG_TIMEOUT)
  db.exec("CREATE TRIGGER fail BEFORE UPDATE ON feed BEGIN SELECT RAISE(ABORT, 'disk full'); END")
  await expect(mirror(acme, db, new AbortController().signal)).rejects.toThrow("disk full")
  expect(getRows()).toEqual([["acme/7", 500]])

  // Only a reset would delete this row.
  db.exec("DROP TRIGGER fail; INSERT INTO orders VALUES ('marker', 0)")
  await mirrorUntil(acme, [
    ["acme/8", 1],
    ["marker", 0]
  ])
  await mirrorUntil(tenants.of("wayne"), [["wayne/7", 250]])
})

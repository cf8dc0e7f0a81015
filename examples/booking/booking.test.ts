import { mkdtempSync, rmSync } from "node:fs"
import { createServer } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { RejectedError } from "quorate-replicated"
import { checkReplicated } from "quorate-replicated/testing"
import { assert, it, onTestFinished } from "vitest"
import { seats } from "./seats.ts"

const freePort = (): Promise<number> =>
  new Promise((resolve) => {
    const server = createServer().listen(0, "127.0.0.1", () => {
      const { port } = server.address() as { readonly port: number }
      server.close(() => resolve(port))
    })
  })

it("records one owner per booking under injected faults", { timeout: 600_000 }, () =>
  checkReplicated(
    seats,
    { book: (draw) => ({ seat: draw("A1", "A2", "A3"), user: draw("ann", "bob") }) },
    { invariant: ({ owners, bookings }) => Object.keys(owners).length === bookings }
  )
)

it("rejects a double booking and keeps all bookings when a replica stops", async () => {
  const folder = mkdtempSync(join(tmpdir(), "booking-"))
  const ports = [await freePort(), await freePort(), await freePort()]
  const nodes = ports.map((port) => `127.0.0.1:${port}`).join(",")
  const start = (id: number) => seats.start({ nodes, id, dataDir: join(folder, `${id}`) })
  const [ann, bob, eve] = await Promise.all([start(1), start(2), start(3)])
  onTestFinished(async () => {
    await Promise.all([ann, bob, eve].map((node) => node.stop()))
    rmSync(folder, { recursive: true })
  })

  assert.deepEqual(await ann.commands.book({ seat: "A1", user: "ann" }), { seat: "A1", number: 1 })
  const rejection = await bob.commands
    .book({ seat: "A1", user: "bob" })
    .then(String, (error) => error)
  assert.instanceOf(rejection, RejectedError)
  await ann.stop()
  await bob.commands.book({ seat: "A2", user: "bob" })
  assert.deepEqual({ ...(await eve.read(({ owners }) => owners)) }, { A1: "ann", A2: "bob" })
})

/**
 * One instance: PORT=8001 ID=1 NODES=127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103. On several
 * machines all of them need the same QUORATE_SECRET.
 */
import { readFileSync } from "node:fs"
import { createServer, type ServerResponse } from "node:http"
import { seats } from "./seats.ts"

const { PORT = "8001", ID = "1", NODES, DATA_DIR = `data-${ID}` } = process.env
const node = await seats.start({ nodes: NODES, id: ID, dataDir: DATA_DIR })
// An instance cannot go on if its disk is full, for example. Something must start it again.
node.stopped.catch(({ message }) => {
  console.error(message)
  process.exit(1)
})
const page = readFileSync(new URL("page.html", import.meta.url))
const streams = new Set<ServerResponse>()

const server = createServer(async ({ method, url = "/" }, response) => {
  const { pathname, searchParams } = new URL(url, "http://localhost")
  // Once the server ends, the next request of this browser goes to another one.
  if (!server.listening) response.setHeader("connection", "close")
  if (method === "POST" && pathname === "/book") {
    const order = { seat: searchParams.get("seat") ?? "", user: searchParams.get("user") ?? "" }
    const [status, answer] = await node.book(order).then(
      (booking) => [200, booking],
      (error) => [error.statusCode ?? 500, { error: error.message }]
    )
    response.writeHead(status, { "content-type": "application/json" })
    response.end(JSON.stringify(answer))
  } else if (pathname === "/seats") {
    // The browser gets all seats now, and after each booking at any instance.
    response.writeHead(200, { "content-type": "text/event-stream" })
    streams.add(response.once("close", () => streams.delete(response)))
    for await (const { owners } of node.states()) {
      if (response.destroyed) break
      response.write(`data: ${JSON.stringify(owners)}\n\n`)
    }
  } else response.writeHead(200, { "content-type": "text/html" }).end(page)
}).listen(Number(PORT), "127.0.0.1", () => console.log(`http://127.0.0.1:${PORT}`))

process.once("SIGTERM", () => {
  // The server answers all requests that it has taken. Then another instance takes over.
  server.close(() => node.stop().finally(() => process.exit()))
  for (const stream of streams) stream.end()
})

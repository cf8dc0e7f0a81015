/**
 * Runs one replica, configured as in PORT=8001 QUORATE_ID=1 QUORATE_NODES=127.0.0.1:7101,...
 * Replicas on different machines must share the same QUORATE_SECRET.
 */
import { readFileSync } from "node:fs"
import { createServer } from "node:http"
import { seats } from "./seats.ts"

const { HOST = "127.0.0.1", PORT = "8001", QUORATE_ID = "1", QUORATE_DATA_DIR } = process.env
const node = await seats.start({ dataDir: QUORATE_DATA_DIR ?? `data-${QUORATE_ID}` })
// A replica halts on a fatal error, such as a full disk. Exit so that a supervisor restarts it.
node.stopped.catch(({ message }) => {
  console.error(message)
  process.exit(1)
})
const page = readFileSync(new URL("page.html", import.meta.url))
const stopping = new AbortController()

const server = createServer(async ({ method, url = "/" }, response) => {
  const { pathname, searchParams } = new URL(url, "http://localhost")
  // During shutdown, close the connection so that the browser's next request goes elsewhere.
  if (!server.listening) response.setHeader("connection", "close")
  if (method === "POST" && pathname === "/book") {
    const order = { seat: searchParams.get("seat") ?? "", user: searchParams.get("user") ?? "" }
    const [status, answer] = await node.commands.book(order).then(
      (booking) => [200, booking],
      (error) => [error.statusCode ?? 500, { error: error.message }]
    )
    response.writeHead(status, { "content-type": "application/json" })
    response.end(JSON.stringify(answer))
  } else if (pathname === "/seats") {
    // Stream the seat map: once immediately, and again after a booking on any replica.
    response.writeHead(200, { "content-type": "text/event-stream" })
    const closed = new AbortController()
    response.once("close", () => closed.abort())
    const signal = AbortSignal.any([closed.signal, stopping.signal])
    for await (const { owners } of node.states({ signal }))
      response.write(`data: ${JSON.stringify(owners)}\n\n`)
    response.end()
  } else response.writeHead(200, { "content-type": "text/html" }).end(page)
}).listen(Number(PORT), HOST, () => console.log(`http://${HOST}:${PORT}`))

process.once("SIGTERM", () => {
  // Drain the requests in flight before stopping the replica, which transfers leadership.
  server.close(() => node.stop().finally(() => process.exit()))
  stopping.abort()
})

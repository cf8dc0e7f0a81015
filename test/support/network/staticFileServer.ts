import { once } from "node:events"
import { readFile } from "node:fs/promises"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { extname, join } from "node:path"

const TYPES: { readonly [extension: string]: string } = {
  ".html": "text/html; charset=utf-8",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml"
}

/** Serves a directory under the path `base`. Like a basic static host, it has no URL rewriting. */
export const serveStatic = async (folder: string, base: string) => {
  const server = createServer(({ url }, response) => {
    const path = decodeURI(new URL(url!, "http://host").pathname).replace(/\/$/, "/index.html")
    if (!path.startsWith(base)) {
      response.writeHead(404).end()
      return
    }
    readFile(join(folder, path.slice(base.length))).then(
      (file) => response.writeHead(200, { "content-type": TYPES[extname(path)] ?? "" }).end(file),
      () => response.writeHead(404).end()
    )
  }).listen(0, "127.0.0.1")
  await once(server, "listening")
  const { port } = server.address() as AddressInfo
  return { url: `http://127.0.0.1:${port}${base}`, close: () => void server.close() }
}

/** Serves the page's static files, as any web server or CDN could. */
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { createServer } from "node:http"
import { join } from "node:path"
import { Effect } from "effect"
import { build } from "rolldown"

const bundlePage = async (): Promise<string> => {
  const { output } = await build({
    input: join(import.meta.dirname, "page.ts"),
    platform: "browser",
    // This condition selects Quorate's sources. Omit it if you install the package.
    resolve: { conditionNames: ["quorate-source", "browser", "import"] },
    write: false
  })
  return output[0].code
}

/** Serves a page that calls the given nodes, until the scope closes. Returns the page's origin. */
export const serveSite = Effect.fnUntraced(function* (port: number, nodes: ReadonlyArray<string>) {
  const html = readFileSync(join(import.meta.dirname, "index.html"), "utf8")
  const files = new Map([
    ["/", { type: "text/html", body: html }],
    ["/page.js", { type: "text/javascript", body: yield* Effect.promise(bundlePage) }],
    ["/nodes.json", { type: "application/json", body: JSON.stringify(nodes) }]
  ])
  const server = createServer(({ url = "" }, response) => {
    const file = files.get(url)
    if (file === undefined) response.writeHead(404).end()
    else response.writeHead(200, { "content-type": `${file.type}; charset=utf-8` }).end(file.body)
  })
  yield* Effect.acquireRelease(
    Effect.promise(() => once(server.listen(port, "127.0.0.1"), "listening")),
    () => Effect.sync(() => server.close().closeAllConnections())
  )
  return `http://127.0.0.1:${port}`
})

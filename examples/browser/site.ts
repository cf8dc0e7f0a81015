/** Serves the page, its script, the group file and the bridge from one HTTP server. */
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { join } from "node:path"
import { Effect, Layer } from "effect"
import type { GroupConfig } from "quorate"
import { WebBridge } from "quorate/platform-node/bridge"
import { build } from "rolldown"

const PAGE = join(import.meta.dirname, "page")

const bundlePage = async (): Promise<string> => {
  const { output } = await build({
    input: join(PAGE, "main.ts"),
    platform: "browser",
    // This condition selects Quorate's sources. Omit it if you install the package.
    resolve: { conditionNames: ["quorate-source", "browser"] },
    write: false,
    output: { minify: true, comments: { annotation: false }, codeSplitting: false }
  })
  return output[0].code
}

/** Serves the site on a loopback port until the scope closes, and returns its URL. */
export const serveSite = Effect.fnUntraced(function* (group: GroupConfig, port: number) {
  const files = new Map([
    ["/", { type: "text/html", body: readFileSync(join(PAGE, "index.html"), "utf8") }],
    ["/main.js", { type: "text/javascript", body: yield* Effect.promise(bundlePage) }],
    ["/group.json", { type: "application/json", body: JSON.stringify(group) }]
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
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  yield* Layer.build(WebBridge.layer(server, { origins: [origin] }))
  return origin
})

/** A minimal OpenTelemetry collector. */
import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { Effect } from "effect"

interface Exported {
  readonly name: string
  readonly traceId: string
  readonly service: string
}

/** Starts an HTTP server that records the spans of OTLP/JSON requests. */
export const otlpCollector = Effect.acquireRelease(
  Effect.promise(async () => {
    const spans: Array<Exported> = []
    const server = createServer(async (request, response) => {
      let text = ""
      for await (const chunk of request) text += chunk
      for (const { resource, scopeSpans } of JSON.parse(text).resourceSpans) {
        const named = resource.attributes.find((it: any) => it.key === "service.name")
        const service: string = named.value.stringValue
        for (const { name, traceId } of scopeSpans.flatMap((it: any) => it.spans)) {
          spans.push({ name, traceId, service })
        }
      }
      response.setHeader("content-type", "application/json").end("{}")
    })
    await once(server.listen(0, "127.0.0.1"), "listening")
    return { server, spans, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
  }),
  ({ server }) => Effect.promise(async () => void server.close())
)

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

/** Starts an HTTP server that records the spans and metric names of OTLP/JSON requests. */
export const otlpCollector = Effect.acquireRelease(
  Effect.promise(async () => {
    const spans: Array<Exported> = []
    const metrics = new Set<string>()
    const server = createServer(async (request, response) => {
      let text = ""
      for await (const chunk of request) text += chunk
      const { resourceSpans = [], resourceMetrics = [] } = JSON.parse(text)
      for (const { scopeMetrics } of resourceMetrics)
        for (const { name } of scopeMetrics.flatMap((it: any) => it.metrics)) metrics.add(name)
      for (const { resource, scopeSpans } of resourceSpans) {
        const named = resource.attributes.find((it: any) => it.key === "service.name")
        const service: string = named.value.stringValue
        for (const { name, traceId } of scopeSpans.flatMap((it: any) => it.spans)) {
          spans.push({ name, traceId, service })
        }
      }
      response.setHeader("content-type", "application/json").end("{}")
    })
    await once(server.listen(0, "127.0.0.1"), "listening")
    const { port } = server.address() as AddressInfo
    return { server, spans, metrics, url: `http://127.0.0.1:${port}` }
  }),
  ({ server }) => Effect.promise(async () => void server.close())
)

/** Node and client metrics, scraped over HTTP. */
import { once } from "node:events"
import { get } from "node:http"
import { connect } from "node:net"
import { hostname } from "node:os"
import { assert, describe, it } from "@effect/vitest"
import { Context, Deferred, Effect, Layer } from "effect"
import { MetricsError } from "../../src/group/errors.ts"
import * as Metrics from "../../src/platform-node/Metrics.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import { CurrentMetrics } from "../../src/runtime/telemetry/Telemetry.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Bracha, Kv, ReliableBroadcast } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { parseExposition } from "../support/telemetry/prometheusParser.ts"

const NODES = [1, 2, 3, 4]
const METHOD = "rb.v1.ReliableBroadcast/Broadcast"
const ECHO = "rb.v1.ReliableBroadcast/Echo"

const metricsOn = Effect.fnUntraced(function* (
  listen: number | string,
  options?: Pick<Parameters<typeof Metrics.layerPrometheus>[0], "ready">
) {
  const url = yield* Deferred.make<string>()
  const onListening = (it: string): void => void Deferred.doneUnsafe(url, Effect.succeed(it))
  const context = yield* Layer.build(Metrics.layerPrometheus({ listen, onListening, ...options }))
  return { context, url: yield* Deferred.await(url) }
})
const scrapeNow = async (url: string) => {
  const response = await fetch(url)
  assert.strictEqual(response.status, 200)
  assert.match(response.headers.get("content-type")!, /^text\/plain; version=0\.0\.4/)
  return parseExposition(await response.text())
}
const scrape = (url: string) => Effect.promise(() => scrapeNow(url))

describe("metrics over HTTP/2", () => {
  it.live("count every call, phase message and reply, by method, phase and code", () =>
    Effect.gen(function* () {
      const { node, client } = yield* SocketGroup.effect({
        size: 4,
        faults: "byzantine"
      })
      const { context, url } = yield* metricsOn(0)
      yield* Effect.gen(function* () {
        for (const id of NODES) yield* Layer.build(node(id, Bracha))
        yield* Effect.gen(function* () {
          // A node that starts late may reject the first session, but accepts the next.
          const all = (text: string) =>
            ReliableBroadcast.use((it) =>
              it.broadcast({ text }, { ...LONG_TIMEOUT, policy: Quorum.all() })
            )
          yield* Effect.retry(all("first"), { times: 20 })
          for (let i = 0; i < 20; i++) yield* all(`${i}`)
          check(yield* scrape(url))
        }).pipe(Effect.provide(Layer.provide(ReliableBroadcast.layer, client)))
      }).pipe(Effect.provideContext(context))
    }).pipe(Effect.scoped)
  )
})

const check = (families: ReturnType<typeof parseExposition>): void => {
  const of = (name: string, labels: string): number | undefined => {
    const family = name.replace(/_(bucket|sum|count)$/, "")
    const { series } = families.get(families.has(name) ? name : family)!
    return series.get(`${name}{${labels}}`)
  }
  const ok = of("quorate_client_calls_total", `group="demo",method="${METHOD}",code="ok"`)
  assert.strictEqual(ok, 21)
  const calls = `group="demo",method="${METHOD}"`
  assert.isAtLeast(of("quorate_client_call_duration_seconds_count", calls)!, 21)
  assert.isAbove(of("quorate_client_call_duration_seconds_sum", calls)!, 0)
  for (const id of NODES) {
    const here = `group="demo",node="${id}"`
    assert.isAtLeast(of("quorate_node_requests_total", `${here},method="${METHOD}"`)!, 21)
    assert.isAtLeast(of("quorate_node_replies_total", `${here},code="ok"`)!, 21)
    const timed = of("quorate_node_call_duration_seconds_count", `${here},method="${METHOD}"`)
    assert.isAtLeast(timed!, 21)
    // The other nodes may have decided the first call before this node started it.
    assert.isAtLeast(of("quorate_node_messages_created_total", `${here},phase="${ECHO}"`)!, 20)
    assert.isAtLeast(of("quorate_node_messages_sent_total", `${here},phase="${ECHO}"`)!, 40)
    assert.isAtLeast(of("quorate_node_messages_received_total", `${here},phase="${ECHO}"`)!, 40)
    assert.strictEqual(of("quorate_node_messages_created_total", `${here},phase="other"`), 0)
    assert.isDefined(of("quorate_node_table_entries", `${here},table="sessions"`))
    assert.isDefined(of("quorate_node_table_bytes", `${here},table="sentBytes"`))
    assert.isDefined(of("quorate_node_queue_entries", `${here},queue="inbox"`))
    const peer = `${here},peer="${id === 1 ? 2 : 1}"`
    assert.strictEqual(of("quorate_node_link_up", peer), 1)
    assert.isAbove(of("quorate_node_link_sent_bytes_total", peer)!, 1_000)
    assert.isAbove(of("quorate_node_link_received_bytes_total", peer)!, 1_000)
    assert.isDefined(of("quorate_node_link_queued_bytes", peer))
  }
  assert.isAbove(families.get("process_resident_memory_bytes")!.series.size, 0)
}

/** Sends a request with the given Host header, as a browser does in a DNS rebinding attack. */
const requestWithHost = (
  host: string,
  url: string
): Promise<readonly [number | undefined, string]> =>
  new Promise((resolve, reject) => {
    get(url, { headers: { host } }, async (response) => {
      const chunks = await response.toArray()
      resolve([response.statusCode, Buffer.concat(chunks).toString()])
    }).on("error", reject)
  })

describe("the Prometheus endpoint", () => {
  it.live("rejects unknown Host headers, but accepts IP addresses and the node's names", () =>
    Effect.gen(function* () {
      const { context, url } = yield* metricsOn(0)
      const nodes = { 1: "https://db1.example.org:7001", 2: "db2:7001" }
      const node = { name: "node 1", isReady: () => true, config: { nodes } }
      Context.get(context, CurrentMetrics)!.add(() => [], node)
      const ask = (host: string, path = "/metrics") =>
        Effect.promise(() => requestWithHost(host, new URL(path, url).href))
      for (const path of ["/metrics", "/debug", "/readyz", "/healthz"]) {
        const [status, text] = yield* ask("evil.example", path)
        assert.strictEqual(status, 421)
        assert.match(text, /^unknown host name: use the IP address or a host name from/)
      }
      // Prometheus, Kubernetes and Docker Compose send Host headers like these.
      const own = ["10.0.0.1:9464", "[::1]", "localhost:9464", "db1.example.org:9464", "db2:9464"]
      for (const host of [...own, hostname()]) assert.strictEqual((yield* ask(host))[0], 200, host)
    }).pipe(Effect.scoped)
  )

  it.live("responds to a probe while other connections are open and idle", () =>
    Effect.gen(function* () {
      const { url } = yield* metricsOn(0)
      const sockets = Array.from({ length: 16 }, () => connect(Number(new URL(url).port)))
      yield* Effect.addFinalizer(() => Effect.sync(() => sockets.forEach((it) => it.destroy())))
      yield* Effect.promise(() => Promise.all(sockets.map((it) => once(it, "connect"))))
      const answer = yield* Effect.promise(() => fetch(new URL("/healthz", url)))
      assert.strictEqual(answer.status, 200)
    }).pipe(Effect.scoped)
  )

  it.live("listens on loopback, serves GET and HEAD, and rejects other paths and methods", () =>
    Effect.gen(function* () {
      const { url } = yield* metricsOn(0)
      assert.match(url, /^http:\/\/127\.0\.0\.1:\d+\/metrics$/)
      const ask = (path: string, method: string) =>
        Effect.promise(() => fetch(new URL(path, url), { method }))
      assert.strictEqual((yield* ask("/", "GET")).status, 404)
      assert.strictEqual((yield* ask("/metrics", "POST")).status, 405)
      const head = yield* ask("/metrics?x=1", "HEAD")
      assert.strictEqual(head.status, 200)
      assert.strictEqual(yield* Effect.promise(() => head.text()), "")
    }).pipe(Effect.scoped)
  )

  it.live("listens on IPv4 and IPv6 addresses, and rejects an invalid address", () =>
    Effect.gen(function* () {
      const [all, loopback] = [yield* metricsOn("0.0.0.0:0"), yield* metricsOn("[::1]:0")]
      assert.match(all.url, /^http:\/\/0\.0\.0\.0:\d+\/metrics$/)
      assert.match(loopback.url, /^http:\/\/\[::1\]:\d+\/metrics$/)
      yield* scrape(loopback.url)
      for (const wrong of ["9100 ", "localhost", "localhost:70000", -1]) {
        const { message } = yield* Effect.flip(metricsOn(wrong))
        assert.match(message, /^metrics at .*: invalid address; expected a port or "host:port"/)
      }
    }).pipe(Effect.scoped)
  )

  it.live("reports liveness at /healthz, and quorum reachability at /readyz", () =>
    Effect.gen(function* () {
      const { node } = yield* SocketGroup.effect({ network: "http2", size: 3 })
      const { context, url } = yield* metricsOn(0)
      const ask = (path: string) =>
        Effect.promise(async () => {
          const response = await fetch(new URL(path, url))
          return [response.status, await response.text()] as const
        })
      assert.deepStrictEqual(yield* ask("/healthz"), [200, "ok\n"])
      assert.deepStrictEqual(yield* ask("/readyz"), [
        503,
        "not ready: no node is running in this process yet\n"
      ])
      yield* Effect.gen(function* () {
        yield* Layer.build(node(1, Bracha))
        const [status, why] = yield* ask("/readyz")
        assert.strictEqual(status, 503)
        assert.match(
          why,
          /^not ready: node 1 of group demo cannot reach a quorum or is catching up/
        )
        yield* Layer.build(node(2, Bracha)).pipe(
          Effect.andThen(
            Effect.promise(() =>
              eventually(async () => {
                const ready = (await scrapeNow(url)).get("quorate_node_ready")!.series
                assert.deepStrictEqual([...ready.values()], [1, 1])
              })
            )
          ),
          Effect.andThen(ask("/readyz")),
          Effect.map((answer) => assert.deepStrictEqual(answer, [200, "ready\n"])),
          Effect.scoped
        )
        yield* Effect.promise(() =>
          eventually(async () => (await fetch(new URL("/readyz", url))).status === 503)
        )
      }).pipe(Effect.provideContext(context))
    }).pipe(Effect.scoped)
  )

  it.live("runs one custom readiness check at a time, with a timeout", () =>
    Effect.gen(function* () {
      let asked = 0
      const answers = [Effect.void, Effect.fail(new Error("no database")), Effect.never]
      const ready = Effect.suspend((): Effect.Effect<void, Error> => answers[asked++]!)
      const { url } = yield* metricsOn(0, { ready })
      const ask = Effect.promise(() => fetch(new URL("/readyz", url)).then((it) => it.text()))
      assert.strictEqual(yield* ask, "ready\n")
      assert.strictEqual(yield* ask, "not ready: no database\n")
      const both = yield* Effect.all([ask, ask], { concurrency: 2 })
      assert.deepStrictEqual(
        [...new Set(both)],
        ["not ready: readiness check timed out after 1000 ms\n"]
      )
      assert.strictEqual(asked, 3)
    }).pipe(Effect.scoped)
  )

  it.live("reads the metrics once for requests that are pipelined in one packet", () =>
    Effect.gen(function* () {
      const { context, url } = yield* metricsOn(0)
      let reads = 0
      Context.get(context, CurrentMetrics)!.add(() => {
        reads++
        return []
      })
      const request = "GET /metrics HTTP/1.1\r\nhost: localhost\r\n"
      const socket = connect(Number(new URL(url).port), "127.0.0.1")
      socket.write(`${`${request}\r\n`.repeat(19)}${request}connection: close\r\n\r\n`)
      const responses = yield* Effect.promise(() => socket.setEncoding("utf8").toArray())
      assert.lengthOf(responses.join("").match(/200 OK/g)!, 20)
      assert.strictEqual(reads, 1)
    }).pipe(Effect.scoped)
  )

  it.live("returns 500 while a custom metric throws, and recovers afterward", () =>
    Effect.gen(function* () {
      const { context, url } = yield* metricsOn(0)
      const metrics = Context.get(context, CurrentMetrics)!
      const remove = metrics.add(() => {
        throw new Error("no such counter")
      })
      const failed = yield* Effect.promise(() => fetch(url))
      assert.strictEqual(failed.status, 500)
      const text = yield* Effect.promise(() => failed.text())
      assert.strictEqual(text, "failed to read metrics: no such counter\n")
      remove()
      yield* scrape(url)
    }).pipe(Effect.scoped)
  )

  it.live("fails with the address and a hint when the port is already in use", () =>
    Effect.gen(function* () {
      const { url } = yield* metricsOn(0)
      const failed = yield* Effect.flip(metricsOn(Number(new URL(url).port)))
      assert.instanceOf(failed, MetricsError)
      assert.match(
        failed.message,
        /^metrics at 127\.0\.0\.1:\d+: address already in use; .* use a different port/
      )
    }).pipe(Effect.scoped)
  )

  it.live("counts quorum calls that time out or are interrupted", () =>
    Effect.gen(function* () {
      const { client } = yield* SocketGroup.effect({ network: "memory", size: 3 })
      const { context, url } = yield* metricsOn(0)
      yield* Effect.gen(function* () {
        const read = Kv.use((it) => it.read({ key: "a" }, { timeout: 20 }))
        yield* Effect.flip(read)
        yield* Effect.timeoutOption(
          Kv.use((it) => it.read({ key: "a" })),
          10
        )
        const { series } = (yield* scrape(url)).get("quorate_client_calls_total")!
        const of = (code: string) =>
          series.get(
            `quorate_client_calls_total{group="demo",method="kv.v1.Kv/Read",code="${code}"}`
          )
        assert.strictEqual(of("deadline_exceeded"), 1, [...series.keys()].join())
        assert.strictEqual(of("interrupted"), 1)
      }).pipe(Effect.provide(Layer.provide(Kv.layer, client)), Effect.provideContext(context))
    }).pipe(Effect.scoped)
  )
})

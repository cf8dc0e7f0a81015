/** Tests TLS certificate reloading and expiry warnings. */
import { chmodSync, writeFileSync } from "node:fs"
import { assert, it } from "@effect/vitest"
import { Clock, Effect } from "effect"
import { TestClock } from "effect/testing"
import { openTls, TLS_RELOAD_MS } from "../../../src/platform-node/files/watchTls.ts"
import { CurrentMetrics } from "../../../src/runtime/telemetry/Telemetry.ts"
import { Metrics } from "../../../src/telemetry/registry.ts"
import { type Certificate, makeAuthority } from "../../../test/support/network/certificates.ts"

const authority = makeAuthority()
const DAY_MS = 86_400_000

/** Opens TLS for a node or a client, with a clock that advances one day per reload interval. */
const opened = Effect.fnUntraced(function* ({ cert, key }: Certificate, isNode: boolean) {
  const lines: Array<string> = []
  const print = (level: string, line: string): void => {
    lines.push(`${level}: ${line.replaceAll(authority.folder, "").replace(/ \(.* GMT\);/, ";")}`)
  }
  const clock = yield* Clock.Clock
  const startMs = Date.now()
  const days = {
    ...clock,
    currentTimeMillisUnsafe: () =>
      startMs + (clock.currentTimeMillisUnsafe() / TLS_RELOAD_MS) * DAY_MS
  }
  const metrics = new Metrics()
  const files = { dial: { cert, key }, listen: { cert, key } }
  const tls = yield* openTls(files, { name: "node 1", print, isNode }).pipe(
    Effect.provideService(Clock.Clock, days),
    Effect.provideService(CurrentMetrics, metrics)
  )
  return { tls, lines, metrics }
})
const advanceDays = (days: number) => TestClock.adjust(days * TLS_RELOAD_MS)

it.effect("openTls warns 30 and 7 days before a certificate expires, and again at expiry", () =>
  Effect.gen(function* () {
    const certificate = authority.issue(undefined, 40)
    const { lines, metrics } = yield* opened(certificate, true)
    const file = certificate.cert.replace(authority.folder, "")
    const expected: Array<string> = []
    for (const [days, line] of [
      [9, undefined],
      [2, `Warn: node 1: certificate expires soon: ${file}; renew it`],
      [21, undefined],
      [2, `Warn: node 1: certificate expires soon: ${file}; renew it`],
      [5, undefined],
      [2, `Warn: node 1: certificate expired: ${file}; renew it`],
      [9, undefined]
    ] as const) {
      yield* advanceDays(days)
      if (line !== undefined) expected.push(line)
      assert.deepEqual(lines, expected)
    }
    authority.renew(certificate, 100)
    yield* advanceDays(1)
    expected.push("Info: node 1: certificates reloaded: new connections use the updated files")
    assert.deepEqual(lines, expected)
    const [expiry] = metrics.read()
    assert.strictEqual(expiry!.name, "quorate_certificate_expiry_timestamp_seconds")
    const [{ labels, value }] = expiry!.samples as [{ labels: object; value: number }]
    assert.deepEqual(labels, { file: certificate.cert })
    assert.approximately(value, Date.now() / 1000 + 100 * 86_400, 60)
  })
)

it.effect("openTls ignores a half-renewed key pair and warns if the mismatch persists", () =>
  Effect.gen(function* () {
    const certificate = authority.issue(undefined, 60)
    const { tls, lines } = yield* opened(certificate, true)
    const next = authority.issue(undefined, 60).pem
    writeFileSync(certificate.cert, next.cert)
    yield* advanceDays(1)
    assert.deepEqual(lines, [])
    yield* advanceDays(10)
    assert.lengthOf(lines, 1)
    assert.match(
      lines[0]!,
      /^Warn: node 1: .*\.key: private key does not match the certificate in /
    )
    assert.deepInclude(tls.listen, certificate.pem)
    writeFileSync(certificate.key, next.key)
    yield* advanceDays(1)
    assert.deepInclude(tls.listen, next)
    assert.deepInclude(tls.dial, next)
  })
)

it.effect("openTls ignores a renewed key while other users can read it", () =>
  Effect.gen(function* () {
    const certificate = authority.issue(undefined, 60)
    const { tls, lines } = yield* opened(certificate, true)
    chmodSync(certificate.key, 0o644)
    const next = authority.renew(certificate, 60)
    yield* advanceDays(2)
    assert.lengthOf(lines, 1)
    assert.match(
      lines[0]!,
      /\.key: the private key is accessible to other users .*; run chmod 6[04]0/
    )
    assert.deepInclude(tls.listen, certificate.pem)
    chmodSync(certificate.key, 0o600)
    yield* advanceDays(1)
    assert.deepInclude(tls.listen, next)
  })
)

it.effect("openTls logs only warnings for a client, and none at startup", () =>
  Effect.gen(function* () {
    const certificate = authority.issue(undefined, 5)
    const { tls, lines } = yield* opened(certificate, false)
    const next = authority.renew(certificate, 6)
    assert.deepEqual(lines, [])
    yield* advanceDays(1)
    assert.deepInclude(tls.dial, next)
    assert.lengthOf(lines, 1)
    assert.match(lines[0]!, /^Warn: .* certificate expires soon: .*; renew it$/)
  })
)

it.effect("openTls reloads every node of a process on SIGHUP, with a single listener", () =>
  Effect.gen(function* () {
    const before = process.listenerCount("SIGHUP")
    const certificate = authority.issue(undefined, 60)
    yield* Effect.gen(function* () {
      const nodes = yield* Effect.all(Array.from({ length: 20 }, () => opened(certificate, true)))
      assert.isAtMost(process.listenerCount("SIGHUP"), before + 1)
      process.emit("SIGHUP")
      // This is far shorter than the polling interval, so only the signal can trigger a reload.
      yield* TestClock.adjust(1)
      for (const { lines } of nodes)
        assert.deepEqual(lines, ["Info: node 1: certificates unchanged: nothing to reload"])
    }).pipe(Effect.scoped)
    assert.strictEqual(process.listenerCount("SIGHUP"), before)
  })
)

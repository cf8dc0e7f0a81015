/**
 * Reloads TLS files when they change, and warns before a certificate expires. New connections use
 * the latest valid files, and open connections are unaffected.
 */
import { isDeepStrictEqual } from "node:util"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Queue from "effect/Queue"
import { GroupConfigError } from "../../group/errors.ts"
import type { LogPrinter } from "../../runtime/telemetry/operatorLog.ts"
import { RateLimitedLogger } from "../../runtime/telemetry/rateLimitedLog.ts"
import { CurrentMetrics } from "../../runtime/telemetry/Telemetry.ts"
import { type Metric, makeGauge } from "../../telemetry/metrics.ts"
import { HostPorts } from "../hostPorts.ts"
import type { DialTls, ListenTls } from "../http2/tls.ts"
import { tryConfig } from "./readText.ts"
import { formatDate, readPemFiles, readTls, type TlsConfig, type TlsFiles } from "./tlsFiles.ts"

/** The interval at which the files are reread. */
export const TLS_RELOAD_MS = 60_000
/** The numbers of days before a certificate expires at which a warning is logged, once each. */
const WARN_DAYS = [30, 7, 0]
const DAY_MS = 86_400_000

/** The node, host or client that uses the TLS files. */
export interface TlsOwner {
  /** The prefix of each log line. */
  readonly name: string
  readonly print: LogPrinter
  /**
   * True for a node, which is long-lived and reloads its files on SIGHUP. False for a client, which
   * should exit when its terminal closes, and whose output belongs to the application.
   */
  readonly isNode: boolean
}

/** A transport's TLS settings, which are updated in place when the files change. */
export interface LiveTls {
  readonly dial?: DialTls
  readonly listen?: ListenTls
}

/** Reads the TLS files, and keeps reloading them until the scope closes. */
export const openTls = Effect.fnUntraced(function* (files: TlsFiles, owner: TlsOwner) {
  const clock = yield* Clock.Clock
  const nowMs = (): number => clock.currentTimeMillisUnsafe()
  let texts: ReadonlyArray<string> | undefined
  let last: TlsConfig = { expiries: new Map() }
  /** Returns `last` if no file has changed, because validating a certificate takes milliseconds. */
  const read = tryConfig(() => {
    const found = readPemFiles(files)
    if (isDeepStrictEqual(found, texts)) return last
    const tls = readTls(files, nowMs())
    texts = found
    return tls
  })
  last = yield* read
  const { isNode, name } = owner
  const print = (level: "Info" | "Warn", text: string): void =>
    owner.print(level, `${name}: ${text}`, { reason: "certificate" })
  const live: LiveTls = {
    ...((last.dial || isNode) && { dial: { ...last.dial, ...(isNode && makeTlsReporter(owner)) } }),
    ...(last.listen && { listen: { ...last.listen } })
  }
  const reloadRequests = yield* Queue.sliding<void>(1)
  const { listenForSighup } = yield* HostPorts
  if (isNode) yield* listenForSighup(() => Queue.offerUnsafe(reloadRequests, undefined))
  if (last.expiries.size === 0) return live
  const metrics = yield* CurrentMetrics
  yield* Effect.acquireRelease(
    Effect.sync(() => metrics?.add(() => [makeExpiryGauge(last)])),
    (unregister) => Effect.sync(() => unregister?.())
  )

  const warned = new Map<string, number>()
  const warn = (): void => {
    for (const [file, endMs] of last.expiries) {
      const leftMs = endMs - nowMs()
      const due = WARN_DAYS.filter((days) => leftMs <= days * DAY_MS).length
      const expires = leftMs > 0 ? "expires soon" : "expired"
      if (due > (warned.get(file) ?? 0))
        print("Warn", `certificate ${expires}: ${file} (${formatDate(endMs)}); renew it`)
      warned.set(file, due)
    }
  }
  const follow = Effect.gen(function* () {
    let [problem, repeatCount] = ["", 0]
    for (;;) {
      const wasRequested = Option.isSome(
        yield* Effect.timeoutOption(Queue.take(reloadRequests), TLS_RELOAD_MS)
      )
      const next = yield* Effect.catch(read, Effect.succeed)
      const failure = next instanceof GroupConfigError ? next.message : ""
      repeatCount = failure === problem ? repeatCount + 1 : 1
      problem = failure
      if (next instanceof GroupConfigError) {
        // Wait for a second failure, because a renewal may have written only one file so far.
        if (wasRequested || repeatCount === 2) print("Warn", problem)
      } else if (next !== last) {
        last = next
        warned.clear()
        Object.assign(live.dial ?? {}, next.dial)
        Object.assign(live.listen ?? {}, next.listen)
        if (isNode) print("Info", "certificates reloaded: new connections use the updated files")
      } else if (wasRequested) print("Info", "certificates unchanged: nothing to reload")
      warn()
    }
  })
  if (isNode) warn()
  yield* Effect.forkScoped(follow)
  return live
})

/** Returns a rate-limited callback that logs a node's failed outgoing TLS handshakes. */
export const makeTlsReporter = ({
  name,
  print
}: Pick<TlsOwner, "name" | "print">): Pick<DialTls, "onError"> => {
  const reporter = new RateLimitedLogger(
    (line, about) => print("Warn", `${name}: ${line}`, about),
    () => performance.now()
  )
  return {
    onError: (address, reason) =>
      reporter.log(`TLS handshake failed: ${address}: ${reason}`, {
        reason: "certificate",
        remote: address
      })
  }
}

const makeExpiryGauge = ({ expiries }: TlsConfig): Metric =>
  makeGauge(
    "quorate_certificate_expiry_timestamp_seconds",
    "Expiry time of the certificate in each file, as Unix time in seconds.",
    [...expiries].map(([file, endMs]) => ({ labels: { file }, value: endMs / 1000 }))
  )

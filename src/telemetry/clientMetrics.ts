/** The metrics of a client: its calls by method and outcome, their duration, its call table. */

import type { CallTable } from "../client/callTable.ts"
import type { CallEnd, CallWatch } from "../client/callTypes.ts"
import type { MethodId } from "../wire/messages/message.ts"
import { counter, gauge, Histogram, type Labels, type Metric, samplesOf } from "./metrics.ts"

class Row {
  readonly name: string
  ok = 0
  /** Calls that failed or were interrupted, by code. */
  readonly codes = new Map<CallEnd, number>()
  readonly latencySec = new Histogram()

  constructor(name: string) {
    this.name = name
  }
}

export class ClientMetrics implements CallWatch {
  private readonly nowMs: () => number
  private readonly rows = new Map<MethodId, Row>()

  /** @param nowMs milliseconds, with fractions */
  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  started(): number {
    return this.nowMs()
  }

  ended(
    _id: number,
    { method, name = "other" }: { readonly method: MethodId; readonly name?: string },
    startedMs: number,
    code: CallEnd
  ): void {
    let row = this.rows.get(method)
    if (row === undefined) this.rows.set(method, (row = new Row(name)))
    if (code === "ok") row.ok++
    else row.codes.set(code, (row.codes.get(code) ?? 0) + 1)
    row.latencySec.add((this.nowMs() - startedMs) / 1000)
  }

  metrics(calls: CallTable, labels: Labels): ReadonlyArray<Metric> {
    const rows = [...this.rows.values()]
    return [
      counter(
        "quorate_client_calls_total",
        "Finished calls, by code: ok, an error code, or interrupted.",
        rows.flatMap(({ name: method, ok, codes }) =>
          samplesOf({ ok, ...Object.fromEntries(codes) }, "code", { ...labels, method })
        )
      ),
      {
        name: "quorate_client_call_duration_seconds",
        help: "Time from a call's start to its end, whatever its outcome.",
        type: "histogram",
        samples: rows.map((row) => row.latencySec.read({ ...labels, method: row.name }))
      },
      gauge(
        "quorate_client_table_entries",
        "Entries of each table of the clients; all but sessions are zero when idle.",
        samplesOf(calls.size(), "table", labels)
      ),
      counter(
        "quorate_client_dropped_total",
        "Replies and calls that were dropped or refused for now, by reason.",
        samplesOf(calls.counters, "reason", labels)
      )
    ]
  }
}

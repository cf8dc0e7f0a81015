/**
 * Measures and traces the commands of a service.
 *
 * A *call* lasts from the invocation of a command's method until its promise settles. It is counted
 * once, by the replica or client whose method was invoked. An *execution* is one run of the
 * command's function at the leader.
 */

import type { Telemetry } from "quorate"
import { OutcomeUnknownError, RejectedError } from "./errors.ts"
import { Histogram, makeCounter, toSamples } from "./internal/node.ts"
import type { CommandSpan, CommandTracer } from "./openTelemetry.ts"
import type { ExecutionObserver, Program } from "./versions.ts"

type Outcome = "ok" | "rejected" | "failed" | "unknown"

/** The counts and durations of one command's calls, or of its executions. */
class CommandStats {
  readonly durations = new Histogram()
  // Prometheus would miss the first increment of a series that did not start at 0.
  readonly counts: Record<Outcome, number> = { ok: 0, rejected: 0, failed: 0, unknown: 0 }

  /** Starts a measurement, and returns a function that records the outcome and ends the span. */
  start(span: CommandSpan | undefined): (outcome: Outcome, error?: unknown) => void {
    const startMs = performance.now()
    return (outcome, error) => {
      this.durations.add((performance.now() - startMs) / 1_000)
      this.counts[outcome]++
      if (span === undefined) return
      // As with HTTP, a rejection is an error only if the service, and not the caller, is at fault.
      const status = error instanceof RejectedError ? error.statusCode : undefined
      const isError = outcome !== "ok" && (status ?? 500) >= 500
      span.end({ "quorate.outcome": outcome, "quorate.status_code": status }, isError)
    }
  }
}

const getOutcome = (error: unknown): Outcome => {
  if (error instanceof RejectedError) return "rejected"
  return error instanceof OutcomeUnknownError ? "unknown" : "failed"
}

/** The label for commands that this process does not define, as a client can send any name. */
const OTHER = "_OTHER"
/** The maximum number of commands that get their own label in a client without a definition. */
const COMMANDS_MAX = 256

export class CommandTelemetry {
  private readonly service: string
  private readonly replica: number | undefined
  private readonly calls = new Map<string, CommandStats>()
  private readonly executions = new Map<string, CommandStats>()
  private tracer: CommandTracer | undefined
  /** Resolves once {@link tracer} is set, and is `undefined` afterward. */
  loading: Promise<void> | undefined

  /** @param source.replica the replica's ID. A client has none, and executes no commands. */
  constructor(
    source: { readonly service: string; readonly replica?: number },
    commands: ReadonlyArray<string>,
    tracer: Promise<CommandTracer | undefined> | undefined
  ) {
    this.service = source.service
    this.replica = source.replica
    for (const name of commands) {
      this.calls.set(name, new CommandStats())
      if (this.replica !== undefined) this.executions.set(name, new CommandStats())
    }
    this.loading = tracer?.then((loaded) => {
      this.tracer = loaded
      this.loading = undefined
    })
  }

  /**
   * Measures a call, and traces it under the caller's active span.
   *
   * @param signal the call's signal. The outcome of an aborted call is unknown.
   * @param run makes the call, and must send `traceparent` with the request
   */
  async call<A>(
    name: string,
    signal: AbortSignal | undefined,
    run: (traceparent: string) => Promise<A>
  ): Promise<A> {
    if (this.loading !== undefined) await this.loading
    const label = this.calls.has(name) || this.calls.size < COMMANDS_MAX ? name : OTHER
    const span = this.tracer?.startCall(`${this.service}/${label}`, this.getAttributes(label))
    const end = getStats(this.calls, label).start(span)
    try {
      const result = await run(span?.traceparent ?? "")
      end("ok")
      return result
    } catch (error) {
      end(signal?.aborted && error === signal.reason ? "unknown" : getOutcome(error), error)
      throw error
    }
  }

  /** Measures an execution, and runs it in the trace of its call, or else in no trace. */
  readonly observe: ExecutionObserver = ({ name, traceparent }, run) => {
    const label = this.executions.has(name) ? name : OTHER
    const title = `execute ${this.service}/${label}`
    const span = traceparent
      ? this.tracer?.startExecution(title, this.getAttributes(label), traceparent)
      : undefined
    const end = getStats(this.executions, label).start(span)
    try {
      const result = this.tracer === undefined ? run() : this.tracer.runIn(span, run)
      end("ok")
      return result
    } catch (error) {
      end(error instanceof RejectedError ? "rejected" : "failed", error)
      throw error
    }
  }

  readonly readMetrics = (): ReadonlyArray<Telemetry.Metric> => [
    ...this.toMetrics("call", this.calls, "Command calls that this process made"),
    ...this.toMetrics("execution", this.executions, "Commands that this replica executed")
  ]

  private toMetrics(
    kind: string,
    byCommand: ReadonlyMap<string, CommandStats>,
    what: string
  ): ReadonlyArray<Telemetry.Metric> {
    if (byCommand.size === 0) return []
    const all = [...byCommand].map(([command, stats]) => {
      return { ...stats, labels: { group: this.service, command } }
    })
    return [
      makeCounter(
        `quorate_command_${kind}s_total`,
        `${what}, by command and outcome.`,
        all.flatMap(({ counts, labels }) => toSamples(counts, "outcome", labels))
      ),
      {
        name: `quorate_command_${kind}_duration_seconds`,
        help: `${what}: duration in seconds, by command.`,
        type: "histogram",
        samples: all.map(({ durations, labels }) => durations.read(labels))
      }
    ]
  }

  private getAttributes(command: string) {
    const { service, replica } = this
    return { "quorate.service": service, "quorate.command": command, "quorate.replica": replica }
  }
}

const getStats = (byCommand: Map<string, CommandStats>, label: string): CommandStats => {
  if (!byCommand.has(label)) byCommand.set(label, new CommandStats())
  return byCommand.get(label)!
}

/** Returns the names of the commands and queries of a program and of its previous versions. */
export const listCommands = ({
  commands,
  queries,
  previous
}: Program<any>): ReadonlyArray<string> => [
  ...Object.keys({ ...commands, ...queries }),
  ...(previous === undefined ? [] : listCommands(previous))
]

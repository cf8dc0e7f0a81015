/** Lists, retries and discards a node's unfinished calls, in all of its epochs. */
import type { OpenCall } from "../../server/engine/calls/openCalls.ts"
import type { OperatorAction } from "../../server/engine/calls/operatorCommands.ts"
import { formatCall } from "../../server/engine/types/output.ts"
import type { ReplicaNode } from "../../server/node.ts"
import type { Wal } from "../../server/wal/wal.ts"
import { toBoundedJson } from "../../telemetry/json.ts"
import type { LogPrinter } from "../telemetry/operatorLog.ts"
import { toSingleLine } from "../telemetry/rateLimitedLog.ts"

/** The number of calls that a list describes. */
const LISTED_MAX = 1_000
const POLL_MS = 5

export interface CallList {
  /** The number of unfinished calls, of which `calls` has the oldest. */
  readonly total: number
  /** Each message is an excerpt of its JSON. */
  readonly calls: ReadonlyArray<OpenCall<string> & { readonly epoch: number }>
}

type Epoch = { readonly node: Pick<ReplicaNode, "core" | "engine">; readonly log: Wal | undefined }

export class CallOperator {
  private readonly epochs: ReadonlyMap<number, Epoch>
  private readonly print: LogPrinter

  constructor(epochs: ReadonlyMap<number, Epoch>, print: LogPrinter) {
    this.epochs = epochs
    this.print = print
  }

  list(): CallList {
    const open = this.listOpen()
    const calls = open.slice(0, LISTED_MAX).map(({ epoch, node, call }) => {
      const description = node.engine.status.describeCall(call)!
      const phases = description.phases.map((phase) => ({
        ...phase,
        values: phase.values.map(({ voters, message }) => ({ voters, message: toExcerpt(message) }))
      }))
      return { epoch, ...description, request: toExcerpt(description.request), phases }
    })
    return { total: open.length, calls }
  }

  /**
   * Applies the action to the calls, and resolves with their keys once it is durable.
   * @param keys the calls, or none to retry every pending Effect
   * @throws Error if the action does not apply to one of the calls, in which case it changes none
   */
  async operate(
    action: OperatorAction,
    keys: ReadonlyArray<string>
  ): Promise<ReadonlyArray<string>> {
    const selected = new Set(keys)
    const targets = this.listOpen().filter(
      ({ node, call, key }) =>
        (selected.has(key) || (action === "retry" && keys.length === 0)) &&
        node.engine.status.describeCall(call)!.actions.includes(action)
    )
    const found = new Set(targets.map(({ key }) => key))
    const missing = keys.find((key) => !found.has(key))
    if (missing !== undefined) {
      const expected = action === "retry" ? "a pending Effect" : "phases that it has yet to finish"
      throw new Error(`cannot ${action} ${missing}: the node has no such call with ${expected}`)
    }
    // These lines bypass the rate limit, so that every discard is on record.
    for (const { key } of action === "discard" ? targets : [])
      this.print("Warn", `call discarded: an operator ended ${key}`, {
        reason: "discarded",
        call: key
      })
    const writes = Array.from(
      Map.groupBy(targets, ({ node }) => node),
      ([{ core }, same]) => {
        core.operate(
          action,
          same.map(({ call }) => call)
        )
        return awaitDurable(same[0]!)
      }
    )
    await Promise.all(writes)
    return [...found]
  }

  private listOpen() {
    return [...this.epochs].flatMap(([epoch, { node, log }]) =>
      node.engine.status.listOpenCalls().map((call) => {
        return {
          epoch,
          node,
          log,
          call,
          key: formatCall({ lane: call.session, index: call.index })!
        }
      })
    )
  }
}

const toExcerpt = (message: object | undefined): string | undefined =>
  message && toSingleLine(JSON.stringify(toBoundedJson(message)))

const awaitDurable = async ({ node, log }: Epoch): Promise<void> => {
  const record = log?.appended ?? 0
  while ((log?.durable ?? 0) < record) {
    if (node.core.stopped) throw new Error("the node has stopped; list its calls after a restart")
    await new Promise((resolve) => setTimeout(resolve, POLL_MS))
  }
}

/** `quorate calls`, with which a node's operator finds and ends its unfinished calls. */
import { globSync, readFileSync } from "node:fs"
import { join } from "node:path"
import * as Config from "effect/Config"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Schema from "effect/Schema"
import { getErrorMessage } from "../src/base/errorMessage.ts"
import { formatCount } from "../src/base/formatCount.ts"
import { OPERATOR_FILE } from "../src/platform-node/files/directoryLock.ts"
import { OperatorFile, type OperatorRequest } from "../src/platform-node/operatorServer.ts"
import type { CallList } from "../src/runtime/host/callOperator.ts"
import { toSingleLine } from "../src/runtime/telemetry/rateLimitedLog.ts"
import type { OpenCall, OpenEffect, OpenPhase } from "../src/server/engine/calls/openCalls.ts"
import { toHandler } from "./shared/command.ts"
import { CommandError } from "./shared/errors.ts"
import { booleanFlag, stringArgument, stringFlag } from "./shared/flags.ts"
import { withHelp } from "./shared/help.ts"

const TIMEOUT_MS = 30_000

const dataDir = stringFlag(
  "data-dir",
  "DIR",
  "The running node's data directory (default: $QUORATE_DATA_DIR)"
).pipe(Flag.withFallbackConfig(Config.String("QUORATE_DATA_DIR")))

const ask = async <Result>(directory: string, request: typeof OperatorRequest.Type) => {
  // A member of a cluster keeps its node in a subdirectory that is named after its ID.
  const files = globSync([OPERATOR_FILE, `[0-9]*/${OPERATOR_FILE}`], { cwd: directory })
  const file = files.sort((a, b) => Number.parseInt(b, 10) - Number.parseInt(a, 10))[0]
  if (file === undefined) {
    const hint = 'start the node with this "dataDir", and run the command as its user'
    throw new CommandError(`no node is running in ${directory}; ${hint}`)
  }
  const [isOk, body] = await post(join(directory, file), request).catch((error) => {
    const hint = "check that it is running, and run the command on its machine as its user"
    throw new CommandError(
      `failed to reach the node of ${directory}: ${getErrorMessage(error)}; ${hint}`
    )
  })
  if (!isOk) throw new CommandError(toSingleLine(String(body)))
  return body as Result
}

const post = async (file: string, request: typeof OperatorRequest.Type) => {
  const { port, token } = Schema.decodeUnknownSync(OperatorFile)(
    JSON.parse(readFileSync(file, "utf8"))
  )
  const response = await fetch(`http://127.0.0.1:${port}`, {
    method: "POST",
    headers: { authorization: `Bearer ${token}` },
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(TIMEOUT_MS)
  })
  return [response.ok, await response.json()] as const
}

const formatSeconds = (ms: number): string => `${Math.round(ms / 1_000)} s`

const formatRequest = ({ request, abstention }: OpenCall<string>): string =>
  abstention === undefined
    ? `request: ${request ?? "it never arrived, or the node has restarted since"}`
    : `request: its handler failed on this node, which abstains: ${toSingleLine(abstention)}`

/** Shows the messages only if they differ, or if no request says what the call is about. */
const formatPhase = (
  { name, round, values, missing }: OpenPhase<string>,
  hasRequest: boolean
): ReadonlyArray<string> => {
  const voted = values.map(({ voters }) => voters.join(", ")).join(" versus ")
  const lacking = missing.length === 0 ? "none" : missing.join(", ")
  const shown = hasRequest && values.length === 1 ? [] : values
  return [
    `phase ${name}${round === 0 ? "" : `, round ${round}`}: voted ${voted}; missing ${lacking}`,
    ...shown.flatMap(({ voters, message }) => (message ? `  ${voters.join(", ")}: ${message}` : []))
  ]
}

const formatEffect = (effect: OpenEffect): ReadonlyArray<string> => {
  const { handler, state, runningMs, dueInMs, attempts, starts, lastError } = effect
  const parts = [
    state === "interrupted" ? "interrupted, because the client stopped waiting" : state,
    runningMs === undefined ? [] : `this attempt has taken ${formatSeconds(runningMs)}`,
    dueInMs === undefined ? [] : `next attempt in ${formatSeconds(dueInMs)}`,
    formatCount(attempts, "attempt"),
    state === "parked" || starts > 1 ? `started by ${starts} of the node's processes` : []
  ]
  const error = lastError === undefined ? [] : [`last error: ${toSingleLine(lastError)}`]
  return [`Effect of ${handler}: ${parts.flat().join("; ")}`, ...error]
}

const formatCall = (call: OpenCall<string>): string => {
  const { key, method = "(unknown method)", ageMs, request, phases, effect } = call
  return [
    `${key} ${method}, open for ${formatSeconds(ageMs)}`,
    formatRequest(call),
    ...phases.flatMap((phase) => formatPhase(phase, request !== undefined)),
    ...(effect === undefined ? [] : formatEffect(effect))
  ].join("\n  ")
}

const formatList = ({ total, calls }: CallList): string => {
  const note = total > calls.length ? `, of which the oldest ${calls.length} are listed` : ""
  return [...calls.map(formatCall), formatCount(total, "open call") + note].join("\n")
}

const LIST = Command.make(
  "list",
  { dataDir, json: booleanFlag("json", "Print the calls as JSON") },
  toHandler(async ({ dataDir, json }) => {
    const list = await ask<CallList>(dataDir, { action: "list", keys: [] })
    return { stdout: `${json ? JSON.stringify(list) : formatList(list)}\n` }
  })
).pipe(
  withHelp({
    summary: "List the node's unfinished calls, with their missing voters and their Effects.",
    examples: ["quorate calls list --data-dir data-1"]
  })
)

const key = stringArgument("key", "The key of a call, as the list shows it")

const RETRY = Command.make(
  "retry",
  { dataDir, keys: Argument.variadic(key) },
  toHandler(async ({ dataDir, keys }) => {
    const retried = await ask<ReadonlyArray<string>>(dataDir, { action: "retry", keys })
    return { stdout: `retrying ${formatCount(retried.length, "Effect")}\n` }
  })
).pipe(
  withHelp({
    summary: "Run the pending Effects of these calls again now, or those of all calls.",
    details: "A running attempt is interrupted. Parked Effects still start one at a time.",
    examples: ["quorate calls retry --data-dir data-1"]
  })
)

const DISCARD = Command.make(
  "discard",
  { dataDir, keys: Argument.variadic(key, { min: 1 }) },
  toHandler(async ({ dataDir, keys }) => {
    const discarded = await ask<ReadonlyArray<string>>(dataDir, { action: "discard", keys })
    return { stdout: `discarded ${formatCount(discarded.length, "call")}\n` }
  })
).pipe(
  withHelp({
    summary: "End these calls on the node, without their Effects.",
    details: "The other members may have carried out the calls, so each discard counts as a gap.",
    examples: ["quorate calls discard --data-dir data-1 KEY"]
  })
)

export const CALLS = Command.make("calls").pipe(
  withHelp({
    summary: "List, retry or discard a node's unfinished calls.",
    details: "Run this command on the node's machine, as a user who can read its data directory.",
    examples: ["quorate calls list --data-dir data-1"]
  }),
  Command.withSubcommands([LIST, RETRY, DISCARD])
)

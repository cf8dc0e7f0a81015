/** The commands that manage a cluster, whichever program its nodes run. */
import { existsSync } from "node:fs"
import { Code, ConnectError } from "@connectrpc/connect"
import * as Config from "effect/Config"
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import type { NodeStatus } from "../gen/quorate/v1/cluster_pb.ts"
import { getErrorMessage } from "../src/base/errorMessage.ts"
import { REPORT_AFTER_MS } from "../src/platform-node/cluster/admission.ts"
import {
  bootstrapCluster,
  type Discovery,
  discover,
  type Endpoints,
  listOthers,
  type Patience,
  readmitMembers,
  removeMembers
} from "../src/platform-node/cluster/operator.ts"
import {
  type ClusterView,
  decodeGroup,
  isStatusOf,
  listAddresses
} from "../src/platform-node/cluster/peers.ts"
import { type CallNode, makeHttpCaller } from "../src/platform-node/cluster/service.ts"
import { parseNodes } from "../src/platform-node/cluster/settings.ts"
import { formatClientKey, parseClientKey } from "../src/platform-node/cluster/sharedSecret.ts"
import { mayRequireTls } from "../src/platform-node/http2/controlTransport.ts"
import { SECRET_MISMATCH } from "../src/platform-node/http2/tls.ts"
import { getGroupStatus, STATUS_TIMEOUT_MS } from "./groupStatus.ts"
import { type Output, toHandler } from "./shared/command.ts"
import { ACCESS_FLAGS, GroupFile, GroupFlag } from "./shared/connect.ts"
import { CommandError, ReportedError, UsageError } from "./shared/errors.ts"
import { booleanFlag, optional, parseSeconds, stringArgument, stringFlag } from "./shared/flags.ts"
import { withHelp } from "./shared/help.ts"
import { formatValue } from "./shared/quoting.ts"

export const NODES_FLAG = stringFlag(
  "nodes",
  "HOST:PORT,...",
  "The addresses of one or more nodes (default: $QUORATE_NODES)"
).pipe(Flag.withFallbackConfig(Config.String("QUORATE_NODES")))
const FLAGS = { nodes: NODES_FLAG, json: booleanFlag("json", "Print the result as JSON") }
const TIMEOUT = stringFlag("timeout", "DURATION", "How long to wait").pipe(Flag.withDefault("1m"))

/** @throws UsageError */
export const parseAddresses = (addresses: string, source: string) => {
  try {
    return parseNodes(addresses, source)
  } catch (error) {
    throw new UsageError(getErrorMessage(error))
  }
}

const AUTHENTICATION_HELP = "If the nodes share a secret, set QUORATE_SECRET."

/** Returns `undefined` if the variable is unset or empty. @throws CommandError if it is invalid */
const useSecret = <A>(use: (secret: string) => A): A | undefined => {
  const secret = process.env["QUORATE_SECRET"]
  try {
    return secret ? use(secret) : undefined
  } catch (error) {
    throw new CommandError(`invalid QUORATE_SECRET: ${getErrorMessage(error)}`)
  }
}

const toEndpoints = (nodes: string, timeoutMs?: number): Endpoints => {
  const addresses = parseAddresses(nodes, "--nodes")
  const tls = useSecret((secret) => ({ shared: parseClientKey(secret) }))
  return { addresses, call: makeHttpCaller(tls, timeoutMs) }
}

/** Asks a cluster for its fault model. Without a response, it is the one that trusts no node. */
export const findFaultModel = (nodes: string) =>
  Effect.tryPromise({
    try: async () => {
      const { view } = await discover(toEndpoints(nodes, STATUS_TIMEOUT_MS))
      return view?.active?.group.faults ?? "byzantine"
    },
    catch: toCommandError
  })

const toCommandError = (error: unknown) =>
  error instanceof UsageError ? error : new CommandError(getErrorMessage(error))

const printClientKey = (): Output => {
  const key = useSecret(formatClientKey)
  if (key !== undefined) return { stdout: `${key}\n` }
  throw new CommandError("missing QUORATE_SECRET: set it to the nodes' shared secret")
}

type ChangeFlags = Command.Command.Config.Infer<typeof FLAGS> & { readonly timeout: string }

/** Returns what to do about a rejected credential, or `undefined` for any other error. */
const describeDenial = (error: unknown): string | undefined => {
  const { code, rawMessage } = ConnectError.from(error)
  if (code === Code.PermissionDenied)
    return "permission denied: a client key cannot change a cluster"
  if (rawMessage === SECRET_MISMATCH) return rawMessage
  const fix = "if it requires authentication, set QUORATE_SECRET"
  return mayRequireTls(error) ? `the node closed the connection; ${fix}` : undefined
}

/** Runs a change, and prints its progress and the resulting membership. */
const runChange = Effect.fnUntraced(function* (
  { timeout, json, nodes }: ChangeFlags,
  change: (endpoints: Endpoints, patience: Patience) => Promise<ClusterView>
) {
  const timeoutMs = 1_000 * (yield* parseSeconds(timeout))
  const { error: printError } = yield* Console.Console
  const aborter = new AbortController()
  const run = async (): Promise<Output> => {
    const { addresses, call } = toEndpoints(nodes)
    const denials: Array<{ readonly address: string; readonly problem: string }> = []
    const observed: CallNode = (address, step) =>
      call(address, step).catch((error) => {
        const problem = describeDenial(error)
        if (problem !== undefined) denials.push({ address, problem })
        throw error
      })
    let [shown, quietUntilMs] = ["", performance.now() + REPORT_AFTER_MS]
    const onRetry = (problem: string): void => {
      // A node closes one connection when it starts to run, which looks like a denial.
      const isDenied = (at: string) => denials.filter(({ address }) => address === at).length > 1
      if (addresses.every(isDenied))
        throw new Error(`${denials[0]!.address}: ${denials[0]!.problem}`)
      if (problem === shown || performance.now() < quietUntilMs) return
      printError(formatValue(`waiting: ${problem}`))
      ;[shown, quietUntilMs] = [problem, performance.now() + REPORT_AFTER_MS]
    }
    const patience = { timeoutMs, onRetry, signal: aborter.signal }
    const { cluster, active } = await change({ addresses, call: observed }, patience).catch(
      (error) => {
        throw new CommandError(formatValue(getErrorMessage(error)))
      }
    )
    const members = listAddresses(active!.group.nodes)
    const text = formatValue(
      `Cluster ${cluster} is running with these members: ${members.join(", ")}`
    )
    return {
      stdout: `${json ? JSON.stringify({ cluster, epoch: active!.number, members }) : text}\n`
    }
  }
  yield* Effect.ensuring(
    toHandler(run)(undefined),
    Effect.sync(() => aborter.abort())
  )
})

/** Returns what `status --json` prints. */
const summarize = ({ view, statuses, problems, problem }: Discovery) => {
  const { group } = view?.active ?? {}
  const findMember = (status: NodeStatus) => group?.nodes.find((node) => isStatusOf(node, status))
  const isBehind = ({ epoch }: NodeStatus) =>
    epoch !== undefined && (decodeGroup(epoch.group)?.epoch ?? 1) < (group?.epoch ?? 1)
  const describe = (status: NodeStatus) => {
    const { address, cluster, isReady, waitingFor } = status
    if (waitingFor !== "") return { address, state: "waiting", detail: waitingFor }
    if (view !== undefined && cluster !== view.cluster)
      return { address, state: "foreign", detail: `it belongs to cluster ${cluster}` }
    const id = findMember(status)?.id
    if (id === undefined && view !== undefined) return { address, state: "not a member" }
    if (isBehind(status))
      return { address, id, state: "not ready", detail: "it is in an old epoch" }
    return { address, id, state: isReady ? "ready" : "not ready" }
  }
  const nodes = [
    ...statuses.map((it) => ({ ...describe(it), ...(it.notes.length > 0 && { notes: it.notes }) })),
    ...[...problems].map(([address, detail]) => ({ address, state: "unreachable", detail }))
  ]
  const ready = statuses.filter((it) => it.isReady && findMember(it) && !isBehind(it))
  return {
    cluster: view?.cluster,
    name: group?.group,
    epoch: group && (group.epoch ?? 1),
    isHealthy: ready.length === group?.nodes.length && nodes.every((it) => it.state !== "foreign"),
    problem: view === undefined ? problem.split(":", 1)[0] : undefined,
    nodes: nodes.sort((a, b) => a.address.localeCompare(b.address, "en", { numeric: true }))
  }
}

/** A row of the output of `status`. */
interface NodeSummary {
  readonly address: string
  readonly id?: number | undefined
  readonly state: string
  readonly detail?: string
  readonly notes?: ReadonlyArray<string>
}

const formatStatus = (title: string, nodes: ReadonlyArray<NodeSummary>): string => {
  const width = Math.max(...nodes.map(({ address }) => address.length))
  const rows = nodes.flatMap(({ address, id, state, detail, notes = [] }) => [
    `${address.padEnd(width)}  ${state}${id ? ` (node ${id})` : ""}${detail ? `: ${detail}` : ""}`,
    ...notes.map((note) => `${" ".repeat(width)}  ${note}`)
  ])
  return [title, ...rows].map(formatValue).join("\n")
}

const bootstrap = Command.make("bootstrap", { ...FLAGS, timeout: TIMEOUT }, (flags) =>
  runChange(flags, bootstrapCluster)
).pipe(
  withHelp({
    summary: "Create a cluster from nodes that are all empty, and wait until it is running.",
    details: `Empty nodes wait for this command, because they cannot tell a new cluster from one
that has lost its disks. If the disks were lost, restore a backup instead. If the cluster already
exists, the command changes nothing and succeeds.

${AUTHENTICATION_HELP}`,
    examples: ["quorate bootstrap --nodes 10.0.0.1:7100"]
  })
)

const getClusterStatus = (nodes: string) =>
  Effect.tryPromise({
    try: async () => {
      const summary = summarize(await discover(toEndpoints(nodes, STATUS_TIMEOUT_MS)))
      const { problem, name, cluster, epoch } = summary
      return { summary, title: problem ?? `${name}: cluster ${cluster}, epoch ${epoch}` }
    },
    catch: toCommandError
  })

const status = Command.make(
  "status",
  { ...FLAGS, nodes: optional(FLAGS.nodes) },
  Effect.fnUntraced(function* ({ json, nodes }) {
    const hasFlag = (yield* GroupFlag) !== undefined
    if (nodes === undefined && !hasFlag && !existsSync(yield* GroupFile))
      return yield* new UsageError("pass --nodes for a cluster, or --group for a group file")
    const isCluster = nodes !== undefined && !hasFlag
    const { title, summary } = isCluster ? yield* getClusterStatus(nodes) : yield* getGroupStatus
    yield* Console.log(json ? JSON.stringify(summary) : formatStatus(title, summary.nodes))
    if (!summary.isHealthy) return yield* new ReportedError()
  })
).pipe(
  withHelp({
    summary: "Show the nodes of a cluster or a durable group, and what they are waiting for.",
    details: `Each node also lists its old epochs, and a change that it has endorsed but the group
has not decided. The exit code is 0 only if every member is ready.\n\n${AUTHENTICATION_HELP}`,
    examples: ["quorate status --nodes 10.0.0.1:7100 --json", "quorate status --group group.json"]
  }),
  Command.withGlobalFlags(ACCESS_FLAGS)
)

const leaving = stringArgument("address", "The HOST:PORT of each member to remove").pipe(
  Argument.atLeast(0)
)

const keep = optional(
  stringFlag("keep", "HOST:PORT,...", "Remove every member that this list lacks")
)

const remove = Command.make(
  "remove",
  { leaving, keep, ...FLAGS, nodes: optional(FLAGS.nodes), timeout: TIMEOUT },
  Effect.fnUntraced(function* ({ leaving, keep, nodes = keep, ...rest }) {
    if (nodes === undefined) return yield* new UsageError("expected --nodes or QUORATE_NODES")
    if ((keep === undefined) === (leaving.length === 0))
      return yield* new UsageError("expected either addresses or --keep")
    const addresses = yield* Effect.tryPromise({
      try: async () =>
        keep === undefined
          ? parseAddresses(leaving.join(), "the arguments")
          : listOthers(toEndpoints(nodes), parseAddresses(keep, "--keep")),
      catch: (error) => new UsageError(getErrorMessage(error))
    })
    // An upgrade that removes nothing must work even while the cluster is down.
    if (addresses.length === 0) return yield* Console.error("nothing to remove")
    const { error: warn } = yield* Console.Console
    yield* runChange({ ...rest, nodes }, (endpoints, patience) =>
      removeMembers(endpoints, addresses, patience, (absent) => {
        for (const address of absent)
          warn(`warning: ${address} is not a member; check its spelling`)
      })
    )
  })
).pipe(
  withHelp({
    summary: "Remove members from a cluster, and wait until they can be stopped.",
    details: `Remove a member before you stop it, because a stopped member still counts toward the
size of the quorum. A removed node stays out of the cluster until you readmit it.
An address that is not a member is ignored, so the command can be repeated.

${AUTHENTICATION_HELP}`,
    examples: ["quorate remove 10.0.0.4:7100 10.0.0.5:7100 --nodes 10.0.0.1:7100"]
  })
)

const readmit = Command.make("readmit", { ...FLAGS, timeout: TIMEOUT }, (flags) =>
  runChange(flags, readmitMembers)
).pipe(
  withHelp({
    summary: "Let removed nodes join again, and wait until all of --nodes are members.",
    details: `A node with an empty disk needs no readmission.\n\n${AUTHENTICATION_HELP}`,
    examples: ["quorate readmit --nodes 10.0.0.1:7100,10.0.0.4:7100"]
  })
)

const clientKey = Command.make("client-key", {}, toHandler(printClientKey)).pipe(
  withHelp({
    summary: "Print the key with which clients call a cluster.",
    details: `The key is derived from the first secret in QUORATE_SECRET, and is valid while the
nodes accept that secret. It cannot change the membership. Clients read QUORATE_CLIENT_KEY.`,
    examples: ["quorate client-key"]
  })
)

export const CLUSTER_COMMANDS = [bootstrap, status, remove, readmit, clientKey] as const

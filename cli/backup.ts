/** The `quorate backup` command, which needs no code of the application that it backs up. */
import * as ConfigProvider from "effect/ConfigProvider"
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { HetPaxos } from "../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import { Paxos } from "../gen/paxos/v1/paxos_quorate.ts"
import { Pbft } from "../gen/pbft/v1/pbft_quorate.ts"
import type { CallError } from "../src/client/effect/CallError.ts"
import { Group } from "../src/group/Group.ts"
import * as Cluster from "../src/platform-node/Cluster.ts"
import * as NodeGroup from "../src/platform-node/NodeGroup.ts"
import { saveBackup } from "../src/platform-node/saveBackup.ts"
import { findFaultModel, NODES_FLAG } from "./cluster.ts"
import { ACCESS_FLAGS, accessOptions, GroupFile, GroupFlag } from "./shared/connect.ts"
import { CommandError, failIfInterrupted, NO_QUORUM_HINT } from "./shared/errors.ts"
import { optional, parseSeconds, stringArgument, stringFlag } from "./shared/flags.ts"
import { withHelp } from "./shared/help.ts"

const SAVE_BACKUP = {
  paxos: (file: string, timeout: number) =>
    Effect.provide(saveBackup(file, Paxos, { timeout }), Paxos.layer),
  pbft: (file: string, timeout: number) =>
    Effect.provide(saveBackup(file, Pbft, { timeout }), Pbft.layer),
  hetpaxos: (file: string, timeout: number) =>
    Effect.provide(saveBackup(file, HetPaxos, { timeout }), HetPaxos.layer)
}
type ProtocolName = keyof typeof SAVE_BACKUP

export const BACKUP = Command.make(
  "backup",
  {
    file: stringArgument("file", 'The backup file to write, or "-" for standard output'),
    nodes: optional(NODES_FLAG),
    protocol: optional(
      Flag.Literals("protocol", ["paxos", "pbft", "hetpaxos"]).pipe(
        Flag.withDescription("The nodes' protocol")
      )
    ),
    timeout: stringFlag("timeout", "DURATION", "How long to wait for each step").pipe(
      Flag.withDefault("30s")
    )
  },
  Effect.fnUntraced(function* ({ file, nodes, protocol, timeout }) {
    const timeoutMs = 1_000 * (yield* parseSeconds(timeout))
    yield* Effect.provide(backUp(file, protocol, timeoutMs), connect(nodes, protocol))
  }, failIfInterrupted)
).pipe(
  withHelp({
    summary: "Write a consistent snapshot of a replicated service's state to a file.",
    details: `Only an operator may take a backup. For a cluster, set QUORATE_SECRET. Otherwise,
pass the group file to --group, and an operator's key to --key. To restore the backup, run
"quorate recover --backup".

By default, the protocol is hetpaxos if the group has learners, paxos if it tolerates only
crashes, and otherwise pbft.`,
    examples: [
      "quorate backup monday.backup --nodes 10.0.0.1:7100",
      "quorate backup - --group group.json --key operator.pem | gzip > monday.backup.gz"
    ]
  }),
  Command.withGlobalFlags(ACCESS_FLAGS)
)

const connect = Effect.fnUntraced(function* (
  nodes: string | undefined,
  protocol: ProtocolName | undefined
) {
  const access = yield* accessOptions
  if (nodes === undefined || (yield* GroupFlag) !== undefined)
    return NodeGroup.layerFile(yield* GroupFile, access)
  const faults = protocol === "pbft" ? "byzantine" : yield* findFaultModel(nodes)
  const variables = ConfigProvider.fromUnknown({ ...process.env, QUORATE_NODES: nodes })
  const cluster = Cluster.layerClient({ key: access.key, faults })
  return Layer.provide(cluster, ConfigProvider.layer(variables))
}, Layer.unwrap)

const backUp = Effect.fnUntraced(function* (
  file: string,
  chosen: ProtocolName | undefined,
  timeoutMs: number
) {
  const protocol = chosen ?? inferProtocol(yield* Group)
  const { index, bytes, isFile } = yield* SAVE_BACKUP[protocol](file, timeoutMs).pipe(
    Effect.catchTags({
      ConnectError: ({ rawMessage }) => new CommandError(rawMessage),
      CallError: (error) => new CommandError(describeFailure(error, protocol))
    })
  )
  yield* (isFile ? Console.log : Console.error)(`backed up ${bytes} bytes at index ${index}`)
})

const inferProtocol = ({ faults, system }: Group["Service"]): ProtocolName => {
  if (system.learners !== undefined) return "hetpaxos"
  return faults === "crash" ? "paxos" : "pbft"
}

const describeFailure = ({ outcomes, isRetryable, message }: CallError, protocol: ProtocolName) => {
  if (!isRetryable && outcomes.some(({ reason }) => reason === "unimplemented"))
    return `the nodes do not run ${protocol}; pass their protocol to --protocol`
  return isRetryable ? `a backup needs a quorum: ${message}; ${NO_QUORUM_HINT}` : message
}

/** The `pbft` command, which runs nodes, clients and Byzantine attackers. */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group } from "quorate"
import { ACCESS_FLAGS, GroupLayer } from "../../cli/shared/connect.ts"
import { failIfInterrupted, tryCommand } from "../../cli/shared/errors.ts"
import { integerFlag, stringFlag } from "../../cli/shared/flags.ts"
import { withHelp } from "../../cli/shared/help.ts"
import { MembersClient, makeMembersCommand, ServeCommand } from "../../cli/shared/members.ts"
import { EXIT_CODES_HELP, runCli } from "../../cli/shared/run.ts"
import { backup } from "../backup.ts"
import { Pbft } from "../protocol.ts"
import { MEMBERS_MAX } from "../state.ts"
import { writeGroup } from "./groupFiles.ts"
import { APP, ATTACK, SERVE } from "./serve.ts"
import { runLines, SHELLS } from "./shell.ts"

const PbftClient = Pbft.layer.pipe(Layer.provideMerge(GroupLayer))

const MEMBERS_MIN = 4

const KEYGEN = Command.make(
  "keygen",
  {
    out: stringFlag("out", "DIR", "The output directory"),
    nodes: integerFlag("nodes", MEMBERS_MIN, MEMBERS_MAX, "The number of nodes (default: 4)").pipe(
      Flag.withDefault(MEMBERS_MIN)
    )
  },
  ({ out, nodes }) => {
    const addresses = Array.from({ length: nodes }, (_, i) => `127.0.0.1:${7001 + i}`)
    const write = tryCommand(() => writeGroup(out, addresses), "pass a new directory to --out")
    return Effect.flatMap(write, Console.log)
  }
).pipe(
  withHelp({
    summary: "Generate a group file for this machine, with keys for the nodes and one client.",
    examples: ["pbft keygen --out tmp/pbft"]
  })
)

const CLIENT = Command.make("client", { app: APP }, ({ app }) =>
  runLines(SHELLS[app]!, process.stdin)
).pipe(
  withHelp({
    summary: "Execute one operation per line of standard input and print the results.",
    details: Object.entries(SHELLS)
      .map(([app, { usage }]) => `With --app ${app}: ${usage}`)
      .join("\n"),
    examples: ["echo 'open ann' | pbft client --group tmp/pbft/group.json"]
  })
)

const STATUS = Command.make("status", {}, () =>
  Effect.gen(function* () {
    const { members } = (yield* Group).system
    const pbft = yield* Pbft
    const lines = yield* Effect.forEach(
      members,
      (node) =>
        pbft.status(node, {}, { timeout: 2_000 }).pipe(
          Effect.map(({ view, primary, active, applied, stable }) => {
            const led = active ? `primary ${primary}` : `waiting for primary ${primary}`
            return `node ${node}: view ${view}, ${led}, slot ${applied}, checkpoint ${stable}`
          }),
          Effect.catch(() => Effect.succeed(`node ${node}: unknown (no reply)`))
        ),
      { concurrency: "unbounded" }
    )
    yield* Console.log(lines.join("\n"))
  })
).pipe(
  withHelp({
    summary: "Print each node's view, primary, applied slot and stable checkpoint.",
    examples: ["pbft status --group tmp/pbft/group.json"]
  })
)

const BACKUP = Command.make(
  "backup",
  { file: stringFlag("file", "FILE", 'The backup file, or "-" for standard output') },
  Effect.fnUntraced(function* ({ file }) {
    const { index, bytes, isFile } = yield* backup(file)
    const report = isFile ? Console.log : Console.error
    yield* report(`backed up ${bytes} bytes at slot ${index}`)
  }, failIfInterrupted)
).pipe(
  withHelp({
    summary: "Write the group's state to a file.",
    details: "To start a new group from the file, run quorate recover --backup.",
    examples: ["pbft backup --group tmp/pbft/group.json --file ledger.backup"]
  })
)

const MEMBERS = makeMembersCommand("pbft").pipe(
  Command.provideSync(ServeCommand, "npm run --silent pbft -- serve --key FILE")
)

Command.make("pbft").pipe(
  withHelp({
    summary: "Run PBFT, in which 3f + 1 nodes tolerate f Byzantine nodes.",
    details: EXIT_CODES_HELP,
    examples: ["npm run --silent pbft -- keygen --out tmp/pbft"]
  }),
  Command.withSubcommands([
    KEYGEN,
    SERVE,
    Command.provide(CLIENT, PbftClient),
    Command.provide(STATUS, PbftClient),
    Command.provide(BACKUP, PbftClient),
    Command.provide(MEMBERS, MembersClient),
    ATTACK
  ]),
  Command.withGlobalFlags(ACCESS_FLAGS),
  runCli
)

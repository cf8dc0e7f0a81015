/** The `hetpaxos` command, which checks learner graphs and runs a replicated log. */
import { mkdirSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import * as Console from "effect/Console"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group, StateMachine } from "quorate"
import { Replica } from "quorate/runtime"
import { ACCESS_FLAGS, GroupLayer, layerClient, layerGroup } from "../../cli/shared/connect.ts"
import { ReportedError, tryCommand } from "../../cli/shared/errors.ts"
import { integerFlag, optional, stringArgument, stringFlag } from "../../cli/shared/flags.ts"
import { withHelp } from "../../cli/shared/help.ts"
import { formatValue } from "../../cli/shared/quoting.ts"
import { EXIT_CODES_HELP, runCli } from "../../cli/shared/run.ts"
import { layerMember, runNode, SERVE_FLAGS, withServeHelp } from "../../cli/shared/serve.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { describeGraph, describeStalls } from "./describe.ts"
import { drawGraph } from "./drawGraph.ts"
import { buildGraph } from "./groupGraph.ts"
import { log } from "./log.ts"
import { HetPaxos, hetpaxos } from "./protocol.ts"

const readGraph = Group.use(({ system }) =>
  Effect.try({ try: () => buildGraph(system), catch: (error) => error as Error })
)

const CHECK = Command.make(
  "check",
  {
    svg: optional(
      stringFlag("svg", "FILE", "Draw the graph to this SVG file (default: no drawing)")
    )
  },
  Effect.fnUntraced(function* ({ svg }) {
    const graph = yield* Effect.provide(readGraph, GroupLayer)
    const { text, accepted } = describeGraph(graph)
    yield* Console.log(text)
    if (svg !== undefined)
      yield* tryCommand(() => {
        mkdirSync(dirname(svg), { recursive: true })
        writeFileSync(svg, drawGraph(graph))
      }, "pass another file to --svg")
    if (!accepted) yield* new ReportedError()
  })
).pipe(
  withHelp({
    summary: "Describe and validate a group's learner graph.",
    details: `Exits with code 1 if nodes would reject the graph, either because it is invalid or
because it can stall and the group file does not set "allowStalls".`,
    examples: ["hetpaxos check --group apps/hetpaxos/payments.json --svg payments.svg"]
  })
)

const warnOfStalls = Effect.gen(function* () {
  const graph = yield* readGraph
  if (graph.allowStalls) for (const stall of describeStalls(graph)) yield* Effect.logWarning(stall)
})

const SERVE = Command.make("serve", SERVE_FLAGS, (flags) => {
  const node = Layer.effectDiscard(warnOfStalls).pipe(
    Layer.provide(Replica.layer(hetpaxos(log))),
    Layer.provide(layerMember(flags))
  )
  return runNode(flags, node)
}).pipe(withServeHelp("hetpaxos"))

const LEARNER = optional(
  stringFlag("learner", "NAME", "The learner whose quorums to trust (default: the first)")
)
const { append, get } = StateMachine.client(Log, HetPaxos)
const asLearner = (learner: string | undefined) =>
  Effect.provide(layerClient(HetPaxos.layer, layerGroup({ learner })))

const APPEND = Command.make(
  "append",
  { learner: LEARNER, text: stringArgument("text", "The entry to append") },
  ({ learner, text }) =>
    append({ text }).pipe(
      Effect.flatMap(({ position }) => Console.log(`${position}`)),
      asLearner(learner)
    )
).pipe(
  withHelp({
    summary: "Append an entry to the log and print its position.",
    examples: ["hetpaxos append 'a payment' --learner customer"]
  })
)

const POSITION_MAX = 999_999_999

const FOLLOW = Command.make(
  "follow",
  {
    learner: LEARNER,
    from: integerFlag("from", 1, POSITION_MAX, "The first position to print").pipe(
      Flag.withDefault(1)
    )
  },
  ({ learner, from }) =>
    Effect.gen(function* () {
      for (let position = from; ; position++) {
        const { text } = yield* get({ position }, { stale: true }).pipe(
          // A read times out while the entry does not exist yet.
          Effect.retry({ while: ({ code }) => code === "deadline_exceeded" })
        )
        yield* Console.log(`${position} ${text === undefined ? "(compacted)" : formatValue(text)}`)
      }
    }).pipe(asLearner(learner))
).pipe(
  withHelp({
    summary: "Print the log's entries and wait for new ones.",
    examples: ["hetpaxos follow --learner bank"]
  })
)

const REFERENCE = Command.make(
  "reference",
  {
    task: Argument.Literals("task", ["acceptor", "learner", "proposer", "keygen"]).pipe(
      Argument.withDescription("The role to run, or keygen to write configuration files")
    ),
    config: stringArgument("config", "The configuration file, or a file name prefix for keygen")
  },
  ({ task, config }) =>
    Effect.flatMap(
      Effect.promise(() => import("./reference/main.ts")),
      ({ runReference }) => runReference(task, config)
    )
).pipe(
  withHelp({
    summary: "Join a cluster of the Rust reference implementation.",
    details: "See apps/hetpaxos/reference/README.md.",
    examples: ["hetpaxos reference keygen demo", "hetpaxos reference acceptor demo_0_config.json"]
  })
)

Command.make("hetpaxos").pipe(
  withHelp({
    summary: "Run Heterogeneous Paxos, in which learners trust different nodes.",
    details: EXIT_CODES_HELP,
    examples: ["npm run --silent hetpaxos -- check --group apps/hetpaxos/payments.json"]
  }),
  Command.withSubcommands([CHECK, SERVE, APPEND, FOLLOW, REFERENCE]),
  Command.withGlobalFlags(ACCESS_FLAGS),
  runCli
)

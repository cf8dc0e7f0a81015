/** The `hetpaxos` command, which checks learner graphs and runs a replicated log. */
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Effect from "effect/Effect"
import {
  INIT,
  integerFlag,
  NODE_FLAGS,
  optional,
  stringArgument,
  stringFlag
} from "../cli/shared/flags.ts"
import { withHelp } from "../cli/shared/help.ts"
import { EXIT_CODES_HELP, runCli } from "../cli/shared/run.ts"
import { append, check, follow, serve } from "./run.ts"

const GROUP = stringArgument("group", "The group file")

const CLIENT_OPTIONS = {
  group: GROUP,
  learner: optional(
    stringFlag("learner", "NAME", "The learner whose quorums to trust (default: the first)")
  ),
  key: optional(
    stringFlag("key", "FILE", "The private key (default: client.pem next to the group file)")
  )
}

const CHECK = Command.make(
  "check",
  {
    group: GROUP,
    svg: optional(
      stringFlag("svg", "FILE", "Draw the graph to this SVG file (default: no drawing)")
    )
  },
  ({ group, svg }) => check(group, svg)
).pipe(
  withHelp({
    summary: "Describe and validate a group's learner graph.",
    details: `Exits with code 1 if nodes would reject the graph, either because it is invalid or
because it can stall and the group file does not set "allowStalls".`,
    examples: ["hetpaxos check apps/hetpaxos/payments.json --svg payments.svg"]
  })
)

const SERVE = Command.make(
  "serve",
  {
    group: GROUP,
    ...NODE_FLAGS,
    key: stringFlag("key", "FILE", "This node's private key"),
    init: INIT
  },
  serve
).pipe(
  withHelp({
    summary: "Run one node of the log.",
    examples: ["hetpaxos serve group.json --id 1 --key node-1.pem --data-dir data/1 --init"]
  })
)

const APPEND = Command.make(
  "append",
  { ...CLIENT_OPTIONS, text: stringArgument("text", "The entry to append") },
  ({ text, ...client }) => append(text, client)
).pipe(
  withHelp({
    summary: "Append an entry to the log and print its position.",
    examples: ["hetpaxos append group.json 'a payment' --learner customer"]
  })
)

const POSITION_MAX = 999_999_999

const FOLLOW = Command.make(
  "follow",
  {
    ...CLIENT_OPTIONS,
    from: integerFlag("from", 1, POSITION_MAX, "The first position to print (default: 1)").pipe(
      Flag.withDefault(1)
    )
  },
  ({ from, ...client }) => follow(from, client)
).pipe(
  withHelp({
    summary: "Print the log's entries and wait for new ones.",
    examples: ["hetpaxos follow group.json --learner bank"]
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
    examples: ["npm run --silent hetpaxos -- check apps/hetpaxos/payments.json"]
  }),
  Command.withSubcommands([CHECK, SERVE, APPEND, FOLLOW, REFERENCE]),
  runCli
)

/** The command `hetpaxos`: checks the learners of a group, and runs a log for them. */
import { parseArgs } from "node:util"

const USAGE = `hetpaxos: learners that trust different nodes

  npm run --silent hetpaxos -- COMMAND

  check GROUP [--svg FILE]
      describe the learner graph of the group file GROUP; --svg also draws it. Exits with 1 if
      nodes reject the graph: it is invalid, or it can stall and does not set "allowStalls"
  serve GROUP --id N --key FILE --data-dir FOLDER [--init] [--metrics PORT]
      runs node N of a log until it is told to stop; --init makes the folder, at the first start;
      --metrics serves /metrics, /healthz and /readyz on a local port, or on HOST:PORT
  append GROUP TEXT [--learner NAME] [--key FILE]
      appends a text to the log, and prints its position there
  follow GROUP [--from PLACE] [--learner NAME] [--key FILE]
      prints the texts of the log from this position on, by default from 1, and those to come
  reference acceptor|learner|proposer CONFIG
      takes part in a cluster of the Rust reference: see apps/hetpaxos/reference/README.md`

const text = { type: "string" } as const
const flag = { type: "boolean", default: false } as const
const OPTIONS = {
  svg: text,
  id: text,
  key: text,
  "data-dir": text,
  metrics: text,
  init: flag,
  help: flag,
  learner: text,
  from: { ...text, default: "1" }
}

const main = async (): Promise<void> => {
  const { values, positionals } = parseArgs({ options: OPTIONS, allowPositionals: true })
  const { svg, id, key, "data-dir": data, init, help, learner, from } = values
  const [command, group, what, ...more] = positionals
  if (help) return console.log(USAGE)
  const { CommandLine } = await import("#internal/platform-node")
  const altered = process.argv.find(CommandLine.hasInvalidUtf8)
  if (altered !== undefined) throw new Error(`${altered} is no UTF-8`)
  if (command === "reference")
    return (await import("./reference/main.ts")).runReference(group, what)
  if (group !== undefined && more.length === 0) {
    const { append, check, follow, serve } = await import("./run.ts")
    if (command === "append" && what !== undefined) return append(what, { group, learner, key })
    if (what === undefined) {
      if (command === "check") return check(group, svg)
      if (command === "follow" && /^[1-9]\d{0,8}$/.test(from))
        return follow(Number(from), { group, learner, key })
      if (command === "serve" && id !== undefined && key !== undefined && data !== undefined)
        return serve({ group, id, key, data, init, metrics: values.metrics })
    }
  }
  console.error(USAGE)
  process.exitCode = 2
}

try {
  await main()
} catch (cause) {
  console.error(`hetpaxos: ${(cause as Error).message}`)
  process.exitCode = 2
}

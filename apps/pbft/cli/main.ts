/** The command `pbft`: runs nodes and clients, and attacks them. */
import { writeFileSync } from "node:fs"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group, Telemetry } from "quorate"
import { Metrics, NodeGroup, runMain, writeBackup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { CommandLine } from "#internal/platform-node"
import { makeMembership } from "../../paxos/members.ts"
import { backup } from "../backup.ts"
import { ledger } from "../ledger.ts"
import { Pbft, pbft } from "../protocol.ts"
import { MEMBERS_MAX } from "../state.ts"
import { store } from "../store.ts"
import { writeGroup } from "./groupFiles.ts"
import { type Command, fail, lookup, runCommand, writeOrExit } from "./options.ts"
import { runLines, SHELLS } from "./shell.ts"

type Values = Parameters<Command["run"]>[0]

const getShell = ({ app = "ledger" }: Values) =>
  lookup(SHELLS, app) ?? fail(`there is no application ${app}: give ledger or store`)

const getTlsOptions = ({ ca, cert, "cert-key": certKey, "client-ca": clientCa }: Values) =>
  CommandLine.toTlsOptions({ ca, cert, certKey, clientCa })

const layerMember = (values: Values) => {
  const { group, id, "data-dir": data, init = false, key } = values
  const options = { dataDir: data!, init, key, watch: true, onStart, ...getTlsOptions(values) }
  return NodeGroup.layerMember(group!, Number(id), options)
}

const { changes, onStart } = makeMembership()

const serve = (values: Values, member = layerMember(values)): void => {
  getShell(values)
  const protocol = values.app === "store" ? pbft(store) : pbft(ledger)
  const eventLog = values.events === undefined ? undefined : new Telemetry.EventLog()
  // With a parent that started it over a channel, a node does not outlive the parent.
  process.on("disconnect", () => process.kill(process.pid, "SIGTERM"))
  const save = (): void => {
    if (eventLog === undefined) return
    const run = Telemetry.serializeRun({ title: `node ${values.id}`, events: eventLog.events() })
    writeOrExit(
      () => writeFileSync(values.events!, run, { mode: 0o600 }),
      "give --events another file"
    )
  }
  save()
  const listen = values.metrics
  Replica.layer(protocol, changes).pipe(
    Layer.provide(member),
    Layer.provide(eventLog === undefined ? Layer.empty : Telemetry.layerEventLog(eventLog)),
    Layer.provide(listen === undefined ? Layer.empty : Metrics.layerPrometheus({ listen })),
    Layer.launch,
    Effect.onExit(() => Effect.sync(save)),
    runMain
  )
}

const attack = async (values: Values): Promise<void> => {
  const { ATTACKS } = await import("./attacks.ts")
  const { Attack } = await import("quorate/testing")
  const chosen = lookup(ATTACKS, values.strategy!)
  if (chosen === undefined)
    return fail(
      `there is no attack ${values.strategy}: give one of ${Object.keys(ATTACKS).join(", ")}`
    )
  serve(values, Layer.provideMerge(Attack.layer(chosen), layerMember(values)))
  console.error(`node ${values.id} is Byzantine: it ${chosen.about}`)
}

const client = (values: Values): void => {
  const { group, key } = values
  const { tls } = getTlsOptions(values)
  const links = Pbft.layer.pipe(Layer.provide(NodeGroup.layerFile(group!, { key, tls })))
  runLines(getShell(values), process.stdin).pipe(Effect.provide(links), runMain)
}

const status = (values: Values): void => {
  const links = NodeGroup.layerFile(values.group!, {
    key: values.key,
    tls: getTlsOptions(values).tls
  })
  Effect.gen(function* () {
    const { members } = (yield* Group).system
    const pbft = yield* Pbft
    const lines = yield* Effect.forEach(
      members,
      (node) =>
        pbft.status(node, {}, { timeoutMs: 2_000 }).pipe(
          Effect.map(({ view, primary, active, applied, stable }) => {
            const led = active ? `led by node ${primary}` : `waits for node ${primary}`
            return `node ${node}: view ${view}, ${led}, slot ${applied}, checkpoint ${stable}`
          }),
          Effect.catch(() => Effect.succeed(`node ${node}: unknown (no reply)`))
        ),
      { concurrency: "unbounded" }
    )
    console.log(lines.join("\n"))
  }).pipe(Effect.provide(Pbft.layer), Effect.provide(links), runMain)
}

const saveBackup = ({ group, key, file, ...files }: Values): void => {
  const links = NodeGroup.layerFile(group!, { key, tls: getTlsOptions(files).tls })
  backup.pipe(
    Effect.tap((made) =>
      Effect.sync(() => {
        const isFile = writeOrExit(() => writeBackup(file!, made), "give --file another path")
        const tell = isFile ? console.log : console.error
        tell(`${made.state.length} bytes, the state after slot ${made.index}`)
      })
    ),
    Effect.provide(Pbft.layer),
    Effect.provide(links),
    runMain
  )
}

const keygen = ({ out, nodes = "4" }: Values): void => {
  const count = Number(nodes)
  if (!Number.isInteger(count) || count < 4 || count > MEMBERS_MAX)
    fail(`invalid --nodes ${nodes}: expected a number from 4 to ${MEMBERS_MAX}`)
  const addresses = Array.from({ length: count }, (_, i) => `127.0.0.1:${7001 + i}`)
  console.log(writeOrExit(() => writeGroup(out!, addresses), "give --out a new folder"))
}

const MEMBER_FLAGS = ["group", "id", "data-dir", "key"] as const
const TLS_FLAGS = ["ca", "cert", "cert-key"] as const
await runCommand("pbft: a group that survives Byzantine nodes (3f + 1 nodes, of which f may lie)", {
  keygen: {
    about: "writes a group file for this machine, and private keys for the nodes and a client",
    needs: ["out"],
    takes: ["nodes"],
    run: keygen
  },
  serve: {
    about: "runs one node until it is told to stop",
    needs: MEMBER_FLAGS,
    takes: ["init", "app", "events", "metrics", ...TLS_FLAGS, "client-ca"],
    run: serve
  },
  client: {
    about: "runs the lines of standard input, and prints their results",
    needs: ["group"],
    takes: ["key", "app", ...TLS_FLAGS],
    run: client
  },
  status: {
    about: "prints how far each node is",
    needs: ["group"],
    takes: ["key", ...TLS_FLAGS],
    run: status
  },
  backup: {
    about: "writes the state of the group to a file, from which quorate recover makes a new group",
    needs: ["group", "file"],
    takes: ["key", ...TLS_FLAGS],
    run: saveBackup
  },
  members: {
    about: "shows and changes the members while clients go on; see members --help",
    needs: [],
    takes: [],
    runArgs: async (args) => (await import("./members.ts")).runMembers(args).pipe(runMain)
  },
  attack: {
    about: "runs a node that attacks its group: apps/pbft/README.md has the attacks",
    needs: [...MEMBER_FLAGS, "strategy"],
    takes: ["init", "app", "events", "metrics", ...TLS_FLAGS, "client-ca"],
    run: attack
  }
})

/** The command `pbft`: runs nodes and clients, and attacks them. */
import { writeFileSync } from "node:fs"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group, Observe } from "quorate"
import { Backup, CommandLine, Metrics, NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { changingMembers } from "../../paxos/members.ts"
import { backup } from "../backup.ts"
import { ledger } from "../ledger.ts"
import { Pbft, pbft } from "../protocol.ts"
import { MEMBERS_MAX } from "../state.ts"
import { store } from "../store.ts"
import { writeGroup } from "./groupFiles.ts"
import { type Command, fail, named, runCommand, written } from "./options.ts"
import { runLines, SESSIONS } from "./shell.ts"

type Values = Parameters<Command["run"]>[0]

const sessionOf = ({ app = "ledger" }: Values) =>
  named(SESSIONS, app) ?? fail(`there is no application ${app}: give ledger or store`)

const tlsOf = ({ ca, cert, "cert-key": certKey, "client-ca": clientCa }: Values) =>
  CommandLine.tlsOptions({ ca, cert, certKey, clientCa })

const memberOf = (values: Values) => {
  const { group, id, data, init = false, key } = values
  const options = { dataFolder: data!, init, key, watch: true, operator, ...tlsOf(values) }
  return NodeGroup.layerMember(group!, Number(id), options)
}

const { changes, operator } = changingMembers()

const serve = (values: Values, member = memberOf(values)): void => {
  sessionOf(values)
  const protocol = values.app === "store" ? pbft(store) : pbft(ledger)
  const eventLog = values.events === undefined ? undefined : new Observe.EventLog()
  // With a parent that started it over a channel, a node does not outlive the parent.
  process.on("disconnect", () => process.kill(process.pid, "SIGTERM"))
  const save = (): void => {
    if (eventLog === undefined) return
    const run = Observe.runJson({ title: `node ${values.id}`, events: eventLog.events() })
    written(() => writeFileSync(values.events!, run, { mode: 0o600 }), "give --events another file")
  }
  save()
  const listen = values.metrics
  Replica.layer(protocol, changes).pipe(
    Layer.provide(member),
    Layer.provide(eventLog === undefined ? Layer.empty : Observe.layerEventLog(eventLog)),
    Layer.provide(listen === undefined ? Layer.empty : Metrics.layerPrometheus({ listen })),
    Layer.launch,
    Effect.onExit(() => Effect.sync(save)),
    runMain
  )
}

const attack = async (values: Values): Promise<void> => {
  const { ATTACKS } = await import("./attacks.ts")
  const { Attack } = await import("quorate/testing")
  const chosen = named(ATTACKS, values.as!)
  if (chosen === undefined)
    return fail(`there is no attack ${values.as}: give one of ${Object.keys(ATTACKS).join(", ")}`)
  serve(values, Layer.provideMerge(Attack.layer(chosen), memberOf(values)))
  console.error(`node ${values.id} is Byzantine: it ${chosen.about}`)
}

const client = (values: Values): void => {
  const { group, key } = values
  const { tls } = tlsOf(values)
  const links = Pbft.layer.pipe(Layer.provide(NodeGroup.layerFile(group!, { key, tls })))
  runLines(sessionOf(values), process.stdin).pipe(Effect.provide(links), runMain)
}

const status = (values: Values): void => {
  const links = NodeGroup.layerFile(values.group!, { key: values.key, tls: tlsOf(values).tls })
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

const save = ({ group, key, file, ...files }: Values): void => {
  const links = NodeGroup.layerFile(group!, { key, tls: tlsOf(files).tls })
  backup.pipe(
    Effect.tap((made) =>
      Effect.sync(() => {
        const isFile = written(() => Backup.write(file!, made), "give --file another path")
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
  console.log(written(() => writeGroup(out!, addresses), "give --out a new folder"))
}

const node = ["group", "id", "data", "key"] as const
const tls = ["ca", "cert", "cert-key"] as const
await runCommand("pbft: a group that survives Byzantine nodes (3f + 1 nodes, of which f may lie)", {
  keygen: {
    about: "writes a group file for this machine, and private keys for the nodes and a client",
    needs: ["out"],
    takes: ["nodes"],
    run: keygen
  },
  serve: {
    about: "runs one node until it is told to stop",
    needs: node,
    takes: ["init", "app", "events", "metrics", ...tls, "client-ca"],
    run: serve
  },
  client: {
    about: "runs the lines of standard input, and prints their results",
    needs: ["group"],
    takes: ["key", "app", ...tls],
    run: client
  },
  status: {
    about: "prints how far each node is",
    needs: ["group"],
    takes: ["key", ...tls],
    run: status
  },
  backup: {
    about: "writes the state of the group to a file, from which quorate recover makes a new group",
    needs: ["group", "file"],
    takes: ["key", ...tls],
    run: save
  },
  members: {
    about: "shows and changes the members while clients go on; see members --help",
    needs: [],
    takes: [],
    runWords: async (args) => (await import("./members.ts")).runMembers(args).pipe(runMain)
  },
  attack: {
    about: "runs a node that attacks its group: apps/pbft/README.md has the attacks",
    needs: [...node, "as"],
    takes: ["init", "app", "events", "metrics", ...tls, "client-ca"],
    run: attack
  }
})

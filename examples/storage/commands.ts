/** The shell's commands, which demonstrate each kind of call that has no phases. */
import { Clock, Effect, Stream } from "effect"
import { Quorum } from "quorate"
import { type Entry, Storage } from "./gen/storage/v1/storage_quorate.ts"
import { newest } from "./node.ts"

const HELP = `Usage: COMMAND [ARGUMENT...]

Commands:
  nodes                  List the nodes in order of latency.
  get NODE KEY           Read from one node (RPC).
  read KEY               Read from a quorum and print the newest value (QUORUM).
  correctable KEY        Read from a quorum and print a result after each reply.
  write KEY VALUE        Write to a quorum (QUORUM).
  notify NODE KEY VALUE  Write to one node without waiting for a reply (UNICAST).
  notifyall KEY VALUE    Write to all nodes without waiting for replies (MULTICAST).
  proxyread NODE KEY     Ask one node to read from a quorum.
  on NODE,NODE COMMAND   Run read, correctable, write or notifyall on these nodes only.

Example:
  on 1,2 write color red`

/** The lines that a command prints. */
type Output = Stream.Stream<string, Error, Storage>
/** @param to call options that restrict the command to some nodes; the default is all nodes */
type Command = (args: ReadonlyArray<string>, to: { readonly to?: Array<number> }) => Output

const formatEntry = ({ key, value, timeMs }: Entry): string =>
  timeMs === 0
    ? `${key} has no value`
    : `${key} = ${value}, written at ${new Date(timeMs).toISOString()}`

/** Timestamps an entry with the current time, and sends it with `call`. */
const send = (
  key: string | undefined,
  value: string | undefined,
  call: (
    storage: Storage["Service"],
    entry: Pick<Entry, "key" | "value" | "timeMs">
  ) => Effect.Effect<unknown, Error>
): Output =>
  Stream.fromEffect(
    Effect.gen(function* () {
      const timeMs = yield* Clock.currentTimeMillis
      yield* call(yield* Storage, { key: key ?? "", value: value ?? "", timeMs })
      return "ok"
    })
  )
const query = (call: (storage: Storage["Service"]) => Effect.Effect<Entry, Error>): Output =>
  Stream.fromEffect(Effect.map(Storage.use(call), formatEntry))

const COMMANDS: ReadonlyMap<string, Command> = new Map<string, Command>(
  Object.entries({
    nodes: () =>
      Stream.fromIterableEffect(Storage.nodes).pipe(
        Stream.map(({ node, isUp, latencyMs = 0, detail = "unreachable" }) =>
          isUp ? `node ${node}: ${latencyMs.toFixed(1)} ms` : `node ${node}: ${detail}`
        )
      ),
    get: ([node, key = ""]) => query((it) => it.get(Number(node), { key })),
    read: ([key = ""], to) =>
      query((it) =>
        Effect.map(it.read({ key }, { ...to, policy: Quorum.majority() }), (all) =>
          newest(all.map((one) => one.message))
        )
      ),
    correctable: ([key = ""], to) =>
      Stream.unwrap(
        Storage.useSync((it) => it.read.correctable({ key }, { ...to, policy: Quorum.majority() }))
      ).pipe(
        Stream.map(({ result, level, isFinal }) => {
          const text = formatEntry(newest(result.map((one) => one.message)))
          return `${text} (${isFinal ? "final" : "preliminary"}, replies: ${level})`
        })
      ),
    write: ([key, value], to) =>
      send(key, value, (it, entry) => it.write(entry, { ...to, policy: Quorum.majority() })),
    notify: ([node, key, value]) => send(key, value, (it, entry) => it.notify(Number(node), entry)),
    notifyall: ([key, value], to) => send(key, value, (it, entry) => it.notifyAll(entry, to)),
    proxyread: ([node, key = ""]) => query((it) => it.proxyRead(Number(node), { key })),
    on: ([nodes = "", name = "", ...args]) =>
      COMMANDS.get(name)?.(args, { to: nodes.split(",").map(Number) }) ?? Stream.make(HELP)
  } satisfies { readonly [name: string]: Command })
)

export const run = (line: string): Output => {
  const [name = "", ...args] = line.trim().split(/\s+/)
  return COMMANDS.get(name)?.(args, {}) ?? Stream.make(HELP)
}

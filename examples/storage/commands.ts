/** The commands of the prompt. There is one for each kind of call. */
import { Clock, Effect, Stream } from "effect"
import { Quorum } from "quorate"
import { type Entry, Storage } from "./gen/storage/v1/storage_quorate.ts"
import { newest } from "./node.ts"

const HELP = `nodes                   the nodes, the nearest first
get NODE KEY            asks one node (RPC)
read KEY                asks a quorum, and takes the newest value (QUORUM)
correctable KEY         the same, and shows what it knows after each reply
write KEY VALUE         writes to a quorum (QUORUM)
notify NODE KEY VALUE   tells one node, without an answer (UNICAST)
notifyall KEY VALUE     tells all nodes, without an answer (MULTICAST)
proxyread NODE KEY      asks one node, which asks a quorum
on NODE,NODE COMMAND    read, correctable, write or notifyall, but with these nodes only`

/** The lines of an answer. */
type Output = Stream.Stream<string, Error, Storage>
/** @param to the nodes, if not all */
type Command = (args: ReadonlyArray<string>, to: { readonly to?: Array<number> }) => Output

const formatEntry = ({ key, value, timeMs }: Entry): string =>
  timeMs === 0 ? `${key} has no value` : `${key} = ${value}, of ${new Date(timeMs).toISOString()}`

/** Makes an entry with the time of now, and sends it. */
const send = (
  key: string | undefined,
  value: string | undefined,
  how: (
    storage: Storage["Service"],
    entry: Pick<Entry, "key" | "value" | "timeMs">
  ) => Effect.Effect<unknown, Error>
): Output =>
  Stream.fromEffect(
    Effect.gen(function* () {
      const timeMs = yield* Clock.currentTimeMillis
      yield* how(yield* Storage, { key: key ?? "", value: value ?? "", timeMs })
      return "ok"
    })
  )
const query = (how: (storage: Storage["Service"]) => Effect.Effect<Entry, Error>): Output =>
  Stream.fromEffect(Effect.map(Storage.use(how), formatEntry))

const COMMANDS: ReadonlyMap<string, Command> = new Map<string, Command>(
  Object.entries({
    nodes: () =>
      Stream.fromIterableEffect(Storage.nodes).pipe(
        Stream.map(({ node, isUp, latencyMs = 0, detail = "no link" }) =>
          isUp ? `node ${node}: ${latencyMs.toFixed(1)} ms` : `node ${node}: ${detail}`
        )
      ),
    get: ([node, key = ""]) => query((it) => it.get(Number(node), { key })),
    read: ([key = ""], to) =>
      query((it) =>
        Effect.map(it.read({ key }, Quorum.majority(), to), (all) =>
          newest(all.map((one) => one.message))
        )
      ),
    correctable: ([key = ""], to) =>
      Stream.unwrap(
        Storage.useSync((it) => it.read.correctable({ key }, Quorum.majority(), to))
      ).pipe(
        Stream.map(({ result, level, isFinal }) => {
          const text = formatEntry(newest(result.map((one) => one.message)))
          return `${text}, by ${level} of the nodes${isFinal ? "" : " so far"}`
        })
      ),
    write: ([key, value], to) =>
      send(key, value, (it, entry) => it.write(entry, Quorum.majority(), to)),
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

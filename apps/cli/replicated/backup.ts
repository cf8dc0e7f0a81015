/** The commands `quorate backup` and `quorate restore`. */
import { join } from "node:path"
import { parseArgs } from "node:util"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Paxos } from "../../../gen/paxos/v1/paxos_pb.ts"
import type { About } from "../../../gen/replicated/v1/inspection_pb.ts"
import { hexOf } from "../../../src/base/bytes.ts"
import { errorText } from "../../../src/base/errorMessage.ts"
import { open, type SavedState, writeStream } from "../../../src/platform-node/Backup.ts"
import { shown } from "../../../src/platform-node/CommandLine.ts"
import { openDirectory } from "../../../src/platform-node/files/fileDisk.ts"
import { systemErrorRemedy, systemErrorText } from "../../../src/platform-node/files/systemError.ts"
import * as NodeGroup from "../../../src/platform-node/NodeGroup.ts"
import { restoredLog } from "../../../src/replica/recovery.ts"
import { GroupInvalid } from "../../../src/runtime/group/errors.ts"
import { type GroupConfig, parseGroup } from "../../../src/runtime/group/Group.ts"
import { configOf, type GroupPlan, planOf } from "../../../src/runtime/group/groupDescription.ts"
import { isLoopback } from "../../../src/runtime/group/linkPolicy.ts"
import { randomBytes } from "../../../src/runtime/transport/clocks.ts"
import { RanCalls } from "../../../src/server/replyCache.ts"
import { Encoded, encodePieces } from "../../../src/state/stateCodec.ts"
import { backup as pbftBackup } from "../../pbft/backup.ts"
import { Pbft } from "../../pbft/protocol.ts"
import { keepPlace } from "../../replicated/crash/identity.ts"
import { makeMachine } from "../../replicated/stateMachine.ts"
import { type Ended, readOptions, runCommand, Stop } from "../command.ts"
import { createDataDirectory, makeEpoch } from "../epochDirectory.ts"
import { SOURCE_HELP, SOURCE_OPTIONS, Source } from "./source.ts"

/** The header of a backup file. */
interface Described extends Pick<About, "name" | "version" | "timeMs" | "addresses"> {
  readonly index: number
  readonly stateBytesMax: number
}

const BACKUP_HELP = `quorate backup: writes the state of a service to a file, as it is at one moment

  quorate backup HOST:PORT FILE
  quorate backup FILE --group FILE --key FILE
      HOST:PORT              the address of any instance, as in its list of nodes
      FILE                   an older backup stays until the new one is on disk. Links are followed;
                             "-" is the standard output
${SOURCE_HELP}
The service remains available. The backup contains every command that was acknowledged before it
began; if the replica cannot reach a quorum, the backup fails and FILE is unchanged.
Where instances may lie, more than two thirds of them agree on the state. Then begin anew with
quorate recover --backup. Groups with learners have no backup.

Exit codes: 0 written, 1 not written, 2 not understood.
`

const TEXT = { type: "string" } as const
const HELP = { help: { type: "boolean" } } as const

export const backup = (args: ReadonlyArray<string>): Ended | Promise<Ended> =>
  runCommand("backup", async (): Promise<Ended> => {
    const { values, positionals } = readOptions(() =>
      parseArgs({
        args: [...args],
        options: { ...SOURCE_OPTIONS, ...HELP },
        allowPositionals: true
      })
    )
    if (values.help === true) return { code: 0, stdout: BACKUP_HELP }
    const { group, key } = values
    const file = positionals.at(-1)
    if (file === undefined || positionals.length !== (group === undefined ? 2 : 1))
      throw new Stop(2, "give HOST:PORT and FILE, or --group, --key and FILE")
    let bytes = 0
    const counted = async function* (state: AsyncIterable<Uint8Array> | Iterable<Uint8Array>) {
      for await (const piece of state) {
        bytes += piece.length
        yield piece
      }
    }
    const write = (about: object, state: Parameters<typeof counted>[0]): Promise<boolean> =>
      writeStream(file, about, counted(state)).catch((error) => {
        if (error instanceof Stop) throw error
        throw new Stop(1, `${file}: ${systemErrorText(error)}; ${systemErrorRemedy(error)}`)
      })
    let [isFile, what] = [false, ""]
    if (group === undefined) {
      // A stale state must never replace a newer backup.
      const source = new Source(positionals[0]!, values)
      isFile = await source.stream({ linearizable: true }, ({ about, state }) => {
        const described = describe(about)
        what = whatIn(described)
        return write(described, state)
      })
    } else {
      const { state, ...about } = await agreedState(group, key)
      what = `the state after slot ${about.index}`
      isFile = await write(about, [state])
    }
    const told = `${bytes} bytes: ${what}\n`
    return isFile ? { code: 0, stdout: told } : { code: 0, stderr: told }
  })

const describe = ({ name, version, index, timeMs, addresses, stateBytesMax }: About): Described => {
  return {
    name,
    version,
    index: Number(index),
    timeMs,
    addresses,
    stateBytesMax: Number(stateBytesMax)
  }
}

/** Where instances may lie, a quorum of them agrees on the bytes. */
const agreedState = (group: string, key: string | undefined): Promise<SavedState> => {
  const client = Pbft.layer.pipe(Layer.provideMerge(NodeGroup.layerFile(group, { key })))
  return Effect.runPromise(Effect.provide(pbftBackup, client)).catch((error) => {
    throw new Stop(1, `${group}: ${errorText(error)}`)
  })
}

const whatIn = ({ name, index, timeMs }: Described): string =>
  `the state of ${shown(name)} after command ${index}, ${new Date(timeMs).toISOString()}`

const RESTORE_HELP = `quorate restore: makes the data folder with which a service begins anew

  quorate restore FILE --out FOLDER [--address HOST:PORT] [--state-bytes-max N]
      FILE                   what quorate backup has written
      --out FOLDER           the first replica's data directory, which must be new or empty
      --address HOST:PORT    its address, as in its list of nodes; default: that in the backup
      --state-bytes-max N    the new group's limit on the state, in bytes; default: the old limit

Start this instance with the folder, and the others with empty ones: they get the state from it.
First stop all old instances, and never start them with their old folders again.

quorate-kv restore writes the items of its store into one that runs, and changes nothing else. A
service has its own commands, so this command needs none of them, and the whole state takes the
place of the old one.

Exit codes: 0 made, 1 not made, 2 not understood.
`

export const restore = (args: ReadonlyArray<string>): Ended | Promise<Ended> =>
  runCommand("restore", (): Ended => {
    const options = { out: TEXT, address: TEXT, "state-bytes-max": TEXT, ...HELP }
    const { values, positionals } = readOptions(() =>
      parseArgs({ args: [...args], options, allowPositionals: true })
    )
    if (values.help === true) return { code: 0, stdout: RESTORE_HELP }
    const [file, another] = positionals
    const { out } = values
    if (file === undefined || another !== undefined || out === undefined)
      throw new Stop(2, "give FILE and --out")
    const { about, state } = onFile(file, () => open<Described & { state: Uint8Array }>(file))
    if ("service" in about)
      throw new Stop(1, `${file} is of a group whose members may lie: see quorate recover --help`)
    if (!("addresses" in about))
      throw new Stop(1, `${file} is of no service: see quorate-kv restore --help`)
    const { address = about.addresses[0]!, "state-bytes-max": limit } = values
    if (limit !== undefined && !/^[1-9]\d*$/.test(limit))
      throw new Stop(2, `invalid --state-bytes-max "${limit}": expected a number of bytes`)
    const restored = { ...about, stateBytesMax: Number(limit ?? about.stateBytesMax) }
    try {
      createDataDirectory(out, (staging) =>
        onFile(file, () => begin(staging, restored, state, address))
      )
    } catch (error) {
      if (error instanceof Stop) throw error
      if (error instanceof GroupInvalid) throw new Stop(1, error.message)
      throw new Stop(1, `${systemErrorText(error)}; ${systemErrorRemedy(error)}`)
    }
    const next = `Start the instance at ${address} with it, and the others with empty folders.`
    return { code: 0, stdout: `${out} has ${whatIn(about)}.\n${next}\n` }
  })

/** The group goes on with this instance alone. The others take their places, as after a loss. */
const begin = (
  folder: string,
  { name, version, index, timeMs, stateBytesMax }: Described,
  state: Iterable<Uint8Array>,
  address: string
): void => {
  const first: GroupConfig = {
    group: name,
    faults: "crash",
    f: 0,
    durable: true,
    ...(stateBytesMax > 0 && { stateBytesMax }),
    ...(!isLoopback(address) && { links: "plaintext" }),
    nodes: [{ id: 1, address }]
  }
  const plan = planned({ ...first, epoch: 2 })
  // The bytes of the state have a place among those of the machine, and nobody need decode them.
  const base = { state: new Encoded(undefined) }
  const machine = { ...makeMachine(), base, version, index, timeMs }
  const around = encodePieces([0, new RanCalls().kept, machine])
  function* pieces(): Generator<Uint8Array, void> {
    for (const piece of around) {
      if (piece === base.state.bytes) yield* state
      else yield piece
    }
  }
  const installed = { service: Paxos.typeName, lane: "slots", index: 1 }
  const epoch = { id: 1, plan, before: [planned(first)], name: hexOf(randomBytes(NAME_BYTES)) }
  makeEpoch(join(folder, "1"), epoch, (append) => {
    for (const record of restoredLog(installed, pieces())) append(record)
    return [installed]
  })
  keepPlace(openDirectory(folder), { id: 1, group: configOf(plan), isTaken: true })
}
const NAME_BYTES = 6

/** @throws GroupInvalid */
const planned = (config: GroupConfig): GroupPlan => {
  const group = parseGroup(config, "the group")
  if (group instanceof GroupInvalid) throw group
  return planOf(group)
}

/** @throws Stop with the file's name if `read` throws */
const onFile = <A>(file: string, read: () => A): A => {
  try {
    return read()
  } catch (error) {
    throw new Stop(1, `${file}: ${systemErrorText(error)}`)
  }
}

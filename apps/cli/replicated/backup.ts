/** The commands `quorate backup` and `quorate restore`. */
import { join } from "node:path"
import { parseArgs } from "node:util"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Paxos } from "../../../gen/paxos/v1/paxos_pb.ts"
import type { StateInfo } from "../../../gen/replicated/v1/inspection_pb.ts"
import { toHex } from "../../../src/base/bytes.ts"
import { getErrorMessage } from "../../../src/base/errorMessage.ts"
import { open, type SavedState, writeStream } from "../../../src/platform-node/Backup.ts"
import { formatValue } from "../../../src/platform-node/CommandLine.ts"
import { openDirectory } from "../../../src/platform-node/files/fileDisk.ts"
import {
  formatSystemError,
  getSystemErrorHint
} from "../../../src/platform-node/files/systemError.ts"
import * as NodeGroup from "../../../src/platform-node/NodeGroup.ts"
import { buildRestoreWal } from "../../../src/replica/recovery.ts"
import { GroupConfigError } from "../../../src/runtime/group/errors.ts"
import { type GroupConfig, parseGroup } from "../../../src/runtime/group/Group.ts"
import {
  type GroupPlan,
  toEpochPlan,
  toGroupConfig
} from "../../../src/runtime/group/groupDescription.ts"
import { isLoopback } from "../../../src/runtime/group/linkPolicy.ts"
import { randomBytes } from "../../../src/runtime/transport/clocks.ts"
import { ReplyCache } from "../../../src/server/replyCache.ts"
import { EncodedValue, encodePieces } from "../../../src/state/stateCodec.ts"
import { backup as pbftBackup } from "../../pbft/backup.ts"
import { Pbft } from "../../pbft/protocol.ts"
import { saveIdentity } from "../../replicated/crash/identity.ts"
import { makeMachine } from "../../replicated/stateMachine.ts"
import { CliError, type CommandResult, readOptions, runCommand } from "../command.ts"
import { createDataDirectory, writeEpoch } from "../epochDirectory.ts"
import { Inspector, SOURCE_HELP, SOURCE_OPTIONS } from "./source.ts"

/** The header of a backup file. */
interface BackupHeader extends Pick<StateInfo, "name" | "version" | "timeMs" | "addresses"> {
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

export const backup = (args: ReadonlyArray<string>): CommandResult | Promise<CommandResult> =>
  runCommand("backup", async (): Promise<CommandResult> => {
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
      throw new CliError(2, "give HOST:PORT and FILE, or --group, --key and FILE")
    let bytes = 0
    const counted = async function* (state: AsyncIterable<Uint8Array> | Iterable<Uint8Array>) {
      for await (const piece of state) {
        bytes += piece.length
        yield piece
      }
    }
    const write = (about: object, state: Parameters<typeof counted>[0]): Promise<boolean> =>
      writeStream(file, about, counted(state)).catch((error) => {
        if (error instanceof CliError) throw error
        throw new CliError(1, `${file}: ${formatSystemError(error)}; ${getSystemErrorHint(error)}`)
      })
    let [isFile, what] = [false, ""]
    if (group === undefined) {
      // A stale state must never replace a newer backup.
      const source = new Inspector(positionals[0]!, values)
      isFile = await source.stream({ linearizable: true }, ({ about, state }) => {
        const described = toHeader(about)
        what = describeBackup(described)
        return write(described, state)
      })
    } else {
      const { state, ...about } = await fetchAgreedState(group, key)
      what = `the state after slot ${about.index}`
      isFile = await write(about, [state])
    }
    const told = `${bytes} bytes: ${what}\n`
    return isFile ? { code: 0, stdout: told } : { code: 0, stderr: told }
  })

const toHeader = ({
  name,
  version,
  index,
  timeMs,
  addresses,
  stateBytesMax
}: StateInfo): BackupHeader => {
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
const fetchAgreedState = (group: string, key: string | undefined): Promise<SavedState> => {
  const client = Pbft.layer.pipe(Layer.provideMerge(NodeGroup.layerFile(group, { key })))
  return Effect.runPromise(Effect.provide(pbftBackup, client)).catch((error) => {
    throw new CliError(1, `${group}: ${getErrorMessage(error)}`)
  })
}

const describeBackup = ({ name, index, timeMs }: BackupHeader): string =>
  `the state of ${formatValue(name)} after command ${index}, ${new Date(timeMs).toISOString()}`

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

export const restore = (args: ReadonlyArray<string>): CommandResult | Promise<CommandResult> =>
  runCommand("restore", (): CommandResult => {
    const options = { out: TEXT, address: TEXT, "state-bytes-max": TEXT, ...HELP }
    const { values, positionals } = readOptions(() =>
      parseArgs({ args: [...args], options, allowPositionals: true })
    )
    if (values.help === true) return { code: 0, stdout: RESTORE_HELP }
    const [file, another] = positionals
    const { out } = values
    if (file === undefined || another !== undefined || out === undefined)
      throw new CliError(2, "give FILE and --out")
    const { header, state } = tryFile(file, () => open<BackupHeader & { state: Uint8Array }>(file))
    if ("service" in header)
      throw new CliError(
        1,
        `${file} is of a group whose members may lie: see quorate recover --help`
      )
    if (!("addresses" in header))
      throw new CliError(1, `${file} is of no service: see quorate-kv restore --help`)
    const { address = header.addresses[0]!, "state-bytes-max": limit } = values
    if (limit !== undefined && !/^[1-9]\d*$/.test(limit))
      throw new CliError(2, `invalid --state-bytes-max "${limit}": expected a number of bytes`)
    const restored = { ...header, stateBytesMax: Number(limit ?? header.stateBytesMax) }
    try {
      createDataDirectory(out, (staging) =>
        tryFile(file, () => initDataDir(staging, restored, state, address))
      )
    } catch (error) {
      if (error instanceof CliError) throw error
      if (error instanceof GroupConfigError) throw new CliError(1, error.message)
      throw new CliError(1, `${formatSystemError(error)}; ${getSystemErrorHint(error)}`)
    }
    const next = `Start the instance at ${address} with it, and the others with empty folders.`
    return { code: 0, stdout: `${out} has ${describeBackup(header)}.\n${next}\n` }
  })

/** The group goes on with this instance alone. The others take their places, as after a loss. */
const initDataDir = (
  folder: string,
  { name, version, index, timeMs, stateBytesMax }: BackupHeader,
  state: Iterable<Uint8Array>,
  address: string
): void => {
  const first: GroupConfig = {
    group: name,
    faults: "crash",
    f: 0,
    durable: true,
    ...(stateBytesMax > 0 && { stateBytesMax }),
    ...(!isLoopback(address) && { security: "plaintext" }),
    nodes: [{ id: 1, address }]
  }
  const plan = toPlan({ ...first, epoch: 2 })
  // The bytes of the state have a place among those of the machine, and nobody need decode them.
  const base = { state: new EncodedValue(undefined) }
  const machine = { ...makeMachine(), base, version, index, timeMs }
  const around = encodePieces([0, new ReplyCache().data, machine])
  function* pieces(): Generator<Uint8Array, void> {
    for (const piece of around) {
      if (piece === base.state.bytes) yield* state
      else yield piece
    }
  }
  const installed = { service: Paxos.typeName, lane: "slots", index: 1 }
  const epoch = { id: 1, plan, previous: [toPlan(first)], name: toHex(randomBytes(NAME_BYTES)) }
  writeEpoch(join(folder, "1"), epoch, (append) => {
    for (const record of buildRestoreWal(installed, pieces())) append(record)
    return [installed]
  })
  saveIdentity(openDirectory(folder), { id: 1, group: toGroupConfig(plan), hasJoined: true })
}
const NAME_BYTES = 6

/** @throws GroupConfigError */
const toPlan = (config: GroupConfig): GroupPlan => {
  const group = parseGroup(config, "the group")
  if (group instanceof GroupConfigError) throw group
  return toEpochPlan(group)
}

/** @throws Stop with the file's name if `read` throws */
const tryFile = <A>(file: string, read: () => A): A => {
  try {
    return read()
  } catch (error) {
    throw new CliError(1, `${file}: ${formatSystemError(error)}`)
  }
}

/**
 * The `quorate-replicated backup` and `quorate-replicated restore` commands.
 *
 * A backup is a linearizable snapshot that is streamed from one replica. Restoring it creates a
 * single-member group, which the other replicas then join. Neither command decodes the state.
 */
import { randomBytes } from "node:crypto"
import { join } from "node:path"
import * as Command from "effect/cli/Command"
import { Paxos } from "quorate/paxos"
import type { StateInfo } from "../gen/replicated/v1/inspection_pb.ts"
import {
  AUTHENTICATION_HELP,
  Backup,
  CommandError,
  createDataDirectory,
  EncodedValue,
  formatSystemError,
  formatValue,
  getSystemErrorHint,
  integerFlag,
  makeClusterId,
  makeSeed,
  openDirectory,
  optional,
  parsePlan,
  ReplyCache,
  saveIdentity,
  stringArgument,
  stringFlag,
  TLS_FLAGS,
  toGroupConfig,
  toHandler,
  withHelp,
  writeRestoredEpoch
} from "../internal/cli.ts"
import { makeTemplate, nodeClusterPorts } from "../internal/node.ts"
import { encodePieces, toHex } from "../internal/pure.ts"
import { makeMachine } from "../stateMachine.ts"
import { ENDPOINT_HELP, Inspector } from "./source.ts"

/** The header of a backup file. */
interface BackupHeader
  extends Pick<StateInfo, "name" | "version" | "shapeDigest" | "timeMs" | "addresses"> {
  readonly index: number
  readonly stateBytesMax: number
}

export const BACKUP = Command.make(
  "backup",
  {
    address: stringArgument("endpoint", ENDPOINT_HELP),
    file: stringArgument("file", 'The file to write, or "-" for standard output'),
    ...TLS_FLAGS
  },
  toHandler(async ({ address, file, ...flags }) => {
    const source = new Inspector(address, flags)
    const { description, bytes, isFile } = await saveState(file, source)
    const summary = `Backed up ${description} (${bytes} bytes).\n`
    return isFile ? { stdout: summary } : { stderr: summary }
  })
).pipe(
  withHelp({
    summary: "Write a consistent snapshot of a replicated service to a file.",
    details: `The service remains available. The backup contains every command that was acknowledged
before it began; if the replica cannot reach a quorum, the backup fails. An existing file is
replaced only after the new backup is on disk. Symbolic links are followed.

${AUTHENTICATION_HELP}`,
    examples: ["quorate-replicated backup 10.0.0.1:7100 seats.backup"]
  })
)

const toHeader = ({
  name,
  version,
  shapeDigest,
  index,
  timeMs,
  addresses,
  stateBytesMax
}: StateInfo): BackupHeader => {
  return {
    name,
    version,
    shapeDigest,
    index: Number(index),
    timeMs,
    addresses,
    stateBytesMax: Number(stateBytesMax)
  }
}

/**
 * Requires a linearizable snapshot, because a partitioned replica could otherwise overwrite a good
 * backup with an older state.
 */
const saveState = (file: string, source: Inspector) =>
  source.stream({ linearizable: true }, async ({ info, state }) => {
    const header = toHeader(info)
    let bytes = 0
    async function* countBytes() {
      for await (const piece of state) {
        bytes += piece.length
        yield piece
      }
    }
    const isFile = await Backup.writeStream(file, header, countBytes()).catch((error) => {
      if (error instanceof CommandError) throw error
      throw new CommandError(`${file}: ${formatSystemError(error)}; ${getSystemErrorHint(error)}`)
    })
    return { description: describeBackup(header), bytes, isFile }
  })

const describeBackup = ({ name, index, timeMs }: BackupHeader): string =>
  `the state of ${formatValue(name)} after command ${index} at ${new Date(timeMs).toISOString()}`

export const RESTORE = Command.make(
  "restore",
  {
    file: stringArgument("file", "A file written by quorate-replicated backup"),
    out: stringFlag("out", "DIR", "The first replica's data directory, which must be new or empty"),
    address: optional(
      stringFlag("address", "HOST:PORT", "The first replica's address (default: from the backup)")
    ),
    limit: optional(
      integerFlag(
        "state-bytes-max",
        1,
        Number.MAX_SAFE_INTEGER,
        "The state size limit in bytes (default: from the backup)"
      )
    )
  },
  toHandler(({ file, out, limit, ...flags }) => {
    const { header, state } = tryFile(file, () => Backup.open<BackupHeader>(file))
    if ("service" in header)
      throw new CommandError(`${file} is a backup of a PBFT group; see quorate recover --help`)
    if (!("addresses" in header))
      throw new CommandError(
        `${file} is not a backup of a replicated service; see quorate-kv restore --help`
      )
    const address = flags.address ?? header.addresses[0]!
    const restored = { ...header, stateBytesMax: limit ?? header.stateBytesMax }
    createDataDirectory(out, (staging) =>
      tryFile(file, () => initDataDir(staging, restored, state, address))
    )
    const next =
      `Start the replica at ${address} with this directory, ` +
      "and the other replicas with empty directories."
    return { stdout: `Restored ${describeBackup(header)} to ${out}.\n${next}\n` }
  })
).pipe(
  withHelp({
    summary: "Create a replica's data directory from a backup.",
    details: `First stop all old replicas, and never restart them with their old data directories.
Then start one replica with the new directory, and the other replicas with empty directories. They
receive the state from the first replica.

This command replaces the whole state, unlike quorate-kv restore, which writes items into a
running store.`,
    examples: ["quorate-replicated restore seats.backup --out data-1"]
  })
)

/** Creates a new cluster with one member, which the other replicas join with empty disks. */
const initDataDir = (
  directory: string,
  { name, version, shapeDigest, index, timeMs, stateBytesMax }: BackupHeader,
  state: Iterable<Uint8Array>,
  address: string
): void => {
  const seed = makeSeed()
  const key = toHex(nodeClusterPorts.makeSigner(seed).publicKey)
  const limit = stateBytesMax > 0 && { stateBytesMax }
  const definition = { name, faults: "crash", durable: true, ...limit } as const
  const first = { ...makeTemplate(definition, [address]), nodes: [{ id: 1, address, key }] }
  const plan = parsePlan({ ...first, epoch: 2 })
  // A snapshot contains the whole `Machine`, of which the backup holds only the service's state.
  // Encode a machine with a placeholder state, then replace the placeholder with those bytes.
  const base = { state: new EncodedValue(undefined) }
  const machine = { ...makeMachine(), base, version, shapeDigest, index, timeMs }
  const machinePieces = encodePieces([0, new ReplyCache().data, machine])
  function* pieces(): Generator<Uint8Array, void> {
    for (const piece of machinePieces) {
      if (piece === base.state.bytes) yield* state
      else yield piece
    }
  }
  const installed = { service: Paxos.descriptor.typeName, lane: "slots", index: 1 }
  const epoch = { id: 1, plan, nameBytes: randomBytes(32) }
  writeRestoredEpoch(join(directory, "1"), epoch, installed, pieces())
  const identity = { cluster: makeClusterId(Date.now(), first), id: 1, seed, hasJoined: true }
  saveIdentity(openDirectory(directory), { ...identity, group: toGroupConfig(plan) })
}

/** @throws CommandError with the file's name if `read` throws */
const tryFile = <A>(file: string, read: () => A): A => {
  try {
    return read()
  } catch (error) {
    throw new CommandError(`${file}: ${formatSystemError(error)}`)
  }
}

/**
 * The `quorate recover` command, for disaster recovery after permanent quorum loss.
 *
 * It builds a new data directory from one surviving member's WAL, or from a backup. The recovered
 * state starts a new epoch, numbered above every known epoch so that members and clients of the old
 * group learn on contact that their epoch has ended.
 *
 * Invariant: the survivor's WAL is never modified, so recovery can be attempted again.
 *
 * See docs/decisions/0038-recovery.md.
 */

import * as fs from "node:fs"
import { basename, dirname, join, resolve } from "node:path"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { concatBytes, toHex } from "../../src/base/bytes.ts"
import type { Disk } from "../../src/base/ports.ts"
import { sha256 } from "../../src/base/sha256.ts"
import { computeStateDigest, read } from "../../src/platform-node/Backup.ts"
import { openDirectory } from "../../src/platform-node/files/fileDisk.ts"
import { readJson } from "../../src/platform-node/files/readText.ts"
import { formatSystemError, getSystemErrorHint } from "../../src/platform-node/files/systemError.ts"
import { formatCause, GroupConfigError, StorageError } from "../../src/runtime/group/errors.ts"
import { type GroupConfig, parseGroup } from "../../src/runtime/group/Group.ts"
import { type GroupPlan, toEpochPlan, toGroupConfig } from "../../src/runtime/group/groupPlan.ts"
import { EpochStore, QUARANTINED_EPOCHS_DIR } from "../../src/runtime/host/epochStore.ts"
import { randomBytes } from "../../src/runtime/transport/clocks.ts"
import { parseLastEndedEpoch } from "../../src/server/engine/replication/stateMachine.ts"
import { buildRecoveryWal, buildRestoreWal } from "../../src/server/membership/recovery.ts"
import { encodeMetadataFile, readMetadataFile } from "../../src/server/wal/metadataFile.ts"
import { toHandler } from "./command.ts"
import {
  createDataDirectory,
  openDiskOrThrow,
  unwrapStorage,
  writeEpoch
} from "./epochDirectory.ts"
import { CommandError, UsageError } from "./shared/errors.ts"
import { optional, stringFlag } from "./shared/flags.ts"
import { withHelp } from "./shared/help.ts"
import { SurvivorWals } from "./survivorWals.ts"

export const RECOVER = Command.make(
  "recover",
  {
    dataDir: optional(stringFlag("data-dir", "DIR", "The surviving member's data directory")),
    backup: optional(stringFlag("backup", "FILE", "A backup from which to start a new group")),
    // The new group file is `${out}.json`, which a trailing slash would put inside the directory.
    out: stringFlag("out", "DIR", "The data directory to create").pipe(
      Flag.map((path) => path.replace(/(?<=.)\/+$/, ""))
    ),
    group: optional(
      stringFlag("group", "FILE", "The group file (not needed for quorate/replicated)")
    ),
    id: Flag.Int("id").pipe(
      Flag.withMetavar("N"),
      Flag.withDescription("The member's node ID (not needed for quorate/replicated)"),
      optional
    ),
    address: optional(
      stringFlag("address", "HOST:PORT", "The survivor's new address (default: its old address)")
    )
  },
  toHandler(({ dataDir, backup, out, group, id, address }) => {
    if ((dataDir === undefined) === (backup === undefined))
      throw new UsageError("expected either --data-dir or --backup")
    try {
      const stdout = createDataDirectory(out, (staging) =>
        dataDir === undefined
          ? restoreBackup(backup!, readMember(group, id), staging, out)
          : recoverSurvivor({ ...readSurvivor(dataDir, group, id), address }, staging, out)
      )
      return { stdout }
    } catch (error) {
      if (error instanceof CommandError || error instanceof UsageError) throw error
      if (error instanceof GroupConfigError || error instanceof StorageError)
        throw new CommandError(error.message)
      throw new CommandError(`${formatSystemError(error)}; ${getSystemErrorHint(error)}`)
    }
  })
).pipe(
  withHelp({
    summary: "Recover a group after permanent quorum loss.",
    details: `If a majority of the members can still start from their data directories, start them
instead, and no data is lost.

With --data-dir, creates a data directory from which the surviving member continues alone. The
original directory is not modified. If several members survive, choose the member that wrote last.
A corrupt log is salvaged up to the corruption, and the output states what is missing. Replicas of
quorate/replicated do not need --group and --id.

An old member that restarts contacts the survivor at its old address, quarantines its own data and
exits. Old members cannot find the survivor at a new address. To read quarantined data, pass the
"${QUARANTINED_EPOCHS_DIR}" directory to --data-dir, together with an unused --address.

With --backup, creates the data directory of one member of a new group. Run it for each member.`,
    examples: [
      "quorate recover --data-dir data/2 --group group.json --id 2 --out data/new",
      "quorate recover --backup ledger.backup --group group.json --id 1 --out data/1"
    ]
  })
)

interface Member {
  readonly id: number
  readonly group: GroupConfig
}
/** The surviving member from which the group is recovered. */
interface Survivor extends Member {
  /** The directory that contains the member's WAL. */
  readonly directory: string
  /** Whether the member is a replica of a `quorate/replicated` service. */
  readonly isReplica: boolean
  /** Why the replica was quarantined, which its log alone may not show. */
  readonly dataLoss?: string | undefined
  /** The member's new address, or `undefined` to keep the old address. */
  readonly address?: string | undefined
}

/**
 * Stores a replica's member ID and group. See packages/quorate-replicated/src/cluster/identity.ts.
 */
const IDENTITY_FILE = "identity.json"

const readSurvivor = (directory: string, file?: string, id?: number): Survivor => {
  // Quarantined epochs are inside the member's WAL directory, which is named after its ID.
  const memberDirectory = dirname(resolve(directory))
  const isQuarantined =
    basename(directory) === QUARANTINED_EPOCHS_DIR &&
    fs.existsSync(join(memberDirectory, "..", IDENTITY_FILE))
  const identityPath = isQuarantined
    ? join(memberDirectory, "..", IDENTITY_FILE)
    : join(directory, IDENTITY_FILE)
  if (!fs.existsSync(identityPath)) return { ...readMember(file, id), directory, isReplica: false }
  const read = readMetadataFile<Member & Pick<Survivor, "dataLoss">>(
    withoutRepairs(openDirectory(dirname(identityPath))),
    IDENTITY_FILE
  )
  if ("reason" in read) {
    const hint = read.dataLoss === true ? "use another member's data directory" : read.hint
    throw new CommandError(`${formatCause(read)}; ${hint}`)
  }
  const identity = read.value!
  if (isQuarantined)
    return {
      id: Number(basename(memberDirectory)),
      group: identity.group,
      directory,
      isReplica: true
    }
  return { ...identity, directory: join(directory, `${identity.id}`), isReplica: true }
}

const readMember = (file?: string, id?: number): Member => {
  if (file === undefined || id === undefined) throw new UsageError("missing --group or --id")
  return { id, group: readJson(file) as GroupConfig }
}

/** Writes the next epoch's files into `staging`, and returns the report for the operator. */
const recoverSurvivor = (survivor: Survivor, staging: string, out: string): string => {
  const { id, group, directory, isReplica, address } = survivor
  const disk = openDiskOrThrow(directory)
  try {
    const configuredPlan = toEpochPlan(parseGroupOrThrow(group))
    const { name } = configuredPlan.group
    const store = unwrapStorage(EpochStore.open(withoutRepairs(disk), name))
    if (store.live.length === 0 && disk.list().includes(QUARANTINED_EPOCHS_DIR))
      throw new CommandError(
        `${directory} has been quarantined; ` +
          `pass --data-dir ${join(directory, QUARANTINED_EPOCHS_DIR)}`
      )
    const plans = store.live.length > 0 ? store.live : [configuredPlan]
    const previous = [...plans, ...store.canceled]
    const plan = planSoloEpoch(previous, id, address)
    const disks = new Map(
      plans.map(({ number }) => [number, withoutRepairs(store.getDisk(number))])
    )
    const source = new SurvivorWals(disks, id, name)
    const epoch = { id, plan, previous, recoveryName: toHex(randomBytes(NAME_BYTES)) }
    const walDirectory = isReplica ? join(staging, `${id}`) : staging
    const applied = writeEpoch(walDirectory, epoch, (append) =>
      buildRecoveryWal(source.logs, append)
    )
    const [corruption] = source.corruptions
    if (corruption !== undefined && (applied ?? []).length === 0) {
      const hint = "use another member's data directory, or restore a backup"
      throw new CommandError(`${corruption}; no complete state precedes the corruption: ${hint}`)
    }
    if (applied === undefined)
      throw new CommandError(`${directory} contains no state; use another member's data directory`)
    const identity = { id, group: toGroupConfig(plan), hasJoined: true }
    if (isReplica) openDirectory(staging).create(IDENTITY_FILE, encodeMetadataFile(identity))
    else writeJson(`${out}.json`, toGroupConfig(plan))
    const appliedRanges = applied.map(({ lane, index }) => `${lane} 1 to ${index}`).join(", ")
    const highest = Math.max(...previous.flatMap(({ system }) => system.members))
    const losses = [...source.describeLosses(applied)]
    if (survivor.dataLoss !== undefined)
      losses.unshift(`Warning: this replica was quarantined: ${survivor.dataLoss}.`)
    return `Recovered group "${name}" with node ${id} as its only member.
Last write: ${getLastWriteTime([...disks.values()])}
Applied: ${appliedRanges || "nothing"}
${losses.length > 0 ? `\n${losses.join("\n")}\n` : ""}
Commands that never reached this node are lost, even if they were acknowledged to clients.
Commands that this node received but had not committed are now applied, even if they were never
acknowledged.

Warning: do not restart the old members with their old data directories. An old member that reaches
this node quarantines its data and exits. However, a majority of old members that cannot reach this
node at its old address would continue to serve the old state (split brain).

${
  isReplica
    ? `Start this replica with data directory ${out}, and the others with empty directories.`
    : `${formatStartHint(id, out)}
Give clients the new group file, then add new members with IDs above ${highest}.`
}
`
  } finally {
    disk.close()
  }
}

/** Writes the data directory of one member of a new group that starts from a backup. */
const restoreBackup = (
  file: string,
  { id, group }: Member,
  staging: string,
  out: string
): string => {
  const backup = read(file)
  if (backup.service === undefined)
    throw new CommandError(
      `${file} is a backup of a quorate/replicated service; see quorate restore --help`
    )
  const before = toEpochPlan(parseGroupOrThrow(group))
  const { name, digest } = before.group
  if (before.system.rank(id) < 0)
    throw new CommandError(
      `unknown node ${id} in group "${name}": expected one of ${before.system.members.join(", ")}`
    )
  // The new epoch must be numbered above every epoch that had ended when the backup was taken.
  const epoch = Math.max(before.number, parseLastEndedEpoch([backup.state])) + 1
  const plan = toEpochPlan(parseGroupOrThrow({ ...group, epoch }))
  // The recovery's name is derived from the inputs, so that every member computes the same name.
  const recoveryName = sha256(concatBytes(computeStateDigest(backup.state), digest)).subarray(
    0,
    NAME_BYTES
  )
  writeEpoch(
    staging,
    { id, plan, previous: [before], recoveryName: toHex(recoveryName) },
    (append) => {
      for (const record of buildRestoreWal(backup, [backup.state])) append(record)
      return [backup]
    }
  )
  writeJson(`${out}.json`, toGroupConfig(plan))
  return `Restored node ${id} of group "${name}" from the backup.
Applied: ${backup.lane} 1 to ${backup.index}

Create every member's data directory from the same backup and group file.
Warning: never restart the old members, because clients could not tell the two groups apart.

${formatStartHint(id, out)}
Give clients the new group file.
`
}

const formatStartHint = (id: number, out: string): string =>
  `Start node ${id} with --data-dir ${out} --group ${out}.json`

const NAME_BYTES = 6

const writeJson = (file: string, value: unknown): void =>
  fs.writeFileSync(file, `${JSON.stringify(value, undefined, 2)}\n`, { flush: true, flag: "wx" })

/** Plans the next epoch, with the survivor as its only member. */
const planSoloEpoch = (
  plans: ReadonlyArray<GroupPlan>,
  id: number,
  address?: string
): GroupPlan => {
  const { quorums: _, ...config } = toGroupConfig(plans[0]!)
  const { name, faults, system, transport, durable } = plans[0]!.group
  const fail = (reason: string): never => {
    throw new CommandError(`cannot recover group "${name}": ${reason}`)
  }
  if (faults === "byzantine" || system.learners !== undefined)
    return fail(
      "its fault model does not allow trusting a single member; use --backup to start a new group"
    )
  if (config.thresholdKeys !== undefined)
    return fail("its threshold keys need a quorum; use --backup to start a new group")
  if (!durable) return fail("the group is not durable, so it has no data on disk")
  if (transport === "unary") return fail('"transport": "unary" does not support membership changes')
  const node = plans.flatMap((plan) => toGroupConfig(plan).nodes).findLast((it) => it.id === id)
  if (node === undefined)
    return fail(`unknown node ${id}; expected one of ${system.members.join(", ")}`)
  const epoch = Math.max(...plans.map(({ number }) => number)) + 1
  return toEpochPlan(
    parseGroupOrThrow({ ...config, epoch, f: 0, nodes: [{ ...node, ...(address && { address }) }] })
  )
}

const parseGroupOrThrow = (config: GroupConfig): GroupPlan["group"] => {
  const group = parseGroup(config, "group configuration")
  if (group instanceof GroupConfigError) throw group
  return group
}

/** Disables the repairs and cleanup that opening a WAL performs, to preserve the original. */
const withoutRepairs = (disk: Disk): Disk =>
  Object.assign(Object.create(disk), {
    sync: () => {},
    truncate: () => {},
    remove: () => {},
    removeDirectory: () => {},
    moveInto: () => {}
  })

/** Returns the latest modification time of any WAL segment, in ISO 8601 format. */
const getLastWriteTime = (disks: ReadonlyArray<Disk>): string => {
  const logs = disks.flatMap((disk) =>
    disk.list().flatMap((name) => (name.startsWith("wal-") ? join(disk.path, name) : []))
  )
  return new Date(Math.max(...logs.map((path) => fs.statSync(path).mtimeMs))).toISOString()
}

/**
 * Restores a backup into the data directories of a new cluster or group.
 *
 * Invariants:
 * - Members that can form a quorum have the same backup and the same `Recovery`.
 * - No member of the group that was backed up can join the restored group with its old data.
 */
import { join } from "node:path"
import { bytesEqual, toHex } from "../src/base/bytes.ts"
import type { NodeId } from "../src/base/NodeId.ts"
import { sha256 } from "../src/base/sha256.ts"
import type { GroupConfig } from "../src/group/Group.ts"
import { type GroupPlan, toGroupConfig } from "../src/group/groupPlan.ts"
import { type BackupHeader, type OpenedBackup, openBackup } from "../src/platform-node/Backup.ts"
import { BYZANTINE_SIZE_MIN } from "../src/platform-node/cluster/changes.ts"
import { makeClusterId, makeSeed, saveIdentity } from "../src/platform-node/cluster/identity.ts"
import { makeTemplate, nodeClusterPorts } from "../src/platform-node/cluster/settings.ts"
import { findMemberKey } from "../src/platform-node/dataDirectory.ts"
import { openDirectory } from "../src/platform-node/files/fileDisk.ts"
import { readKeyFile } from "../src/platform-node/files/readText.ts"
import { formatSystemError } from "../src/platform-node/files/systemError.ts"
import { buildRestoreWal } from "../src/server/membership/recovery.ts"
import { encodeState } from "../src/state/stateCodec.ts"
import {
  FILES,
  parsePlan,
  RECOVERY_NAME_BYTES,
  type RecoveredEpoch,
  writeEpoch
} from "./epochDirectory.ts"
import { CommandError } from "./shared/errors.ts"

/** The first epoch is reserved for a group that starts from the initial state. */
const RESTORED_EPOCH = 2
/** Leaves room for the name of the recovery in a group name, which has at most 64 characters. */
const NAME_PREFIX_LENGTH_MAX = 51

export interface RestoreOptions {
  /** The path of the backup. */
  readonly file: string
  /** The directory that receives the staged files. */
  readonly out: string
  /** The value of `--time`. */
  readonly time: string | undefined
}

/**
 * Writes the data directory of each member of a new cluster, and returns what to do next. The
 * directory of a single member is `staging` itself.
 */
export const restoreCluster = (
  { file, out, time }: RestoreOptions,
  addresses: ReadonlyArray<string>,
  staging: string
): string => {
  const backup = readBackup(file)
  const { group: definition } = backup.header
  if (definition.faults === "byzantine" && addresses.length < BYZANTINE_SIZE_MIN)
    throw new CommandError(
      `too few nodes for a Byzantine cluster: pass ${BYZANTINE_SIZE_MIN} or more addresses to ` +
        "--address, separated by commas, or pass --group and --id"
    )
  const seeds = addresses.map(makeSeed)
  const template = makeTemplate({ ...definition, durable: true }, addresses)
  const nodes = template.nodes.map((node, i) => ({
    ...node,
    key: toHex(nodeClusterPorts.makeSigner(seeds[i]!).publicKey)
  }))
  const plan = parsePlan({ ...template, epoch: RESTORED_EPOCH, nodes })
  const group = toGroupConfig(plan)
  const recovery = makeRecovery(backup.header, plan, time)
  const cluster = makeClusterId(recovery.timeMs, group)
  const getName = (id: NodeId) => (nodes.length === 1 ? "" : `data-${id}`)
  for (const [i, { id }] of nodes.entries()) {
    const directory = join(staging, getName(id))
    writeRestoredEpoch(join(directory, `${id}`), { id, plan, recovery }, backup)
    saveIdentity(openDirectory(directory), { cluster, id, seed: seeds[i]!, group, hasJoined: true })
  }
  const starts = nodes.map(({ id, address }) => `Start ${address} with ${join(out, getName(id))}`)
  return `Restored "${definition.name}" at index ${backup.header.index} as cluster ${cluster}.
${starts.join("\n")}
Start any other node with an empty data directory, and restart the clients.
`
}

/** Writes the data directory of one member of a new group, and returns the group's new file. */
export const restoreMember = (
  { file, out, time }: RestoreOptions,
  { id, group }: { readonly id: NodeId; readonly group: GroupConfig },
  staging: string
): { readonly group: GroupConfig; readonly report: string } => {
  const backup = readBackup(file)
  const configured = parsePlan(group)
  checkMember(configured, id, out)
  if (time === undefined && configured.system.members.length > 1)
    throw new CommandError(`missing --time: pass the same value for every member, ${suggestTime()}`)
  const recovery = makeRecovery(backup.header, configured, time)
  // Nodes connect only within a group of the same name, so members cannot diverge by a mistake.
  const name = `${group.group.slice(0, NAME_PREFIX_LENGTH_MAX)}-${recovery.name}`
  const plan = parsePlan({ ...group, group: name, epoch: RESTORED_EPOCH })
  writeRestoredEpoch(staging, { id, plan, recovery }, backup)
  const report = `Restored node ${id} at index ${backup.header.index} as group "${name}".
Every member must report this name, which depends on the backup, the group file and --time.
`
  return { group: toGroupConfig(plan), report }
}

const readBackup = (file: string): OpenedBackup => {
  try {
    return openBackup(file)
  } catch (error) {
    throw new CommandError(`${file}: ${formatSystemError(error)}`)
  }
}

const checkMember = ({ group, system }: GroupPlan, id: NodeId, out: string): void => {
  if (system.rank(id) < 0)
    throw new CommandError(
      `unknown node ${id} in group "${group.name}": expected one of ${system.members.join(", ")}`
    )
  const [expected, keyFile] = [group.keys.get(id), findMemberKey(out)]
  if (expected !== undefined && !(keyFile && bytesEqual(readKeyFile(keyFile).publicKey, expected)))
    throw new CommandError(
      `${out} does not hold the key of node ${id}; ` +
        'create a new group with "quorate keygen", and pass each of its directories to --out'
    )
}

const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{3})?Z$/
/** How far `--time` may be ahead of this machine's clock, as it may come from another machine. */
const CLOCK_SKEW_MS_MAX = 300_000
/** How far it may be behind. The time of an earlier restore would repeat its fencing tokens. */
const AGE_MS_MAX = 86_400_000

const suggestTime = (): string => `such as the current time, ${new Date().toISOString()}`

/** Applications derive fencing tokens from the time, so an impossible one is rejected. */
const makeRecovery = (
  header: BackupHeader,
  { digest }: GroupPlan,
  time = new Date().toISOString()
): RecoveredEpoch["recovery"] => {
  const timeMs = TIME.test(time) ? Date.parse(time) : Number.NaN
  const ageMs = Date.now() - timeMs
  if (!(ageMs >= -CLOCK_SKEW_MS_MAX && ageMs <= AGE_MS_MAX))
    throw new CommandError(
      `invalid time "${time}": expected a time in UTC within the last day, ${suggestTime()}`
    )
  if (timeMs < header.timeMs) {
    const taken = new Date(header.timeMs).toISOString()
    throw new CommandError(
      `${time} precedes the backup, which was taken at ${taken}; check --time and the clock`
    )
  }
  const name = sha256(encodeState([header.id, digest, timeMs])).subarray(0, RECOVERY_NAME_BYTES)
  return { name: toHex(name), timeMs, service: header.service }
}

const writeRestoredEpoch = (
  directory: string,
  epoch: RecoveredEpoch,
  { header, readState }: OpenedBackup
): void =>
  writeEpoch(FILES.openDisk(directory, true), epoch, (append) => {
    for (const record of buildRestoreWal(header, readState())) append(record)
    return { root: epoch.plan, chain: [] }
  })

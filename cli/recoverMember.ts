/** Recovers a cluster from one member's data directory, which also holds its group and its key. */
import { existsSync } from "node:fs"
import { basename, dirname, join, resolve } from "node:path"
import type { Disk } from "../src/base/ports.ts"
import { formatCause } from "../src/group/errors.ts"
import {
  IDENTITY_FILE,
  type MemberIdentity,
  readIdentityFile,
  saveIdentity
} from "../src/platform-node/cluster/identity.ts"
import { QUARANTINED_EPOCHS_DIR } from "../src/runtime/host/epochStore.ts"
import { createDataDirectory, FILES, withoutRepairs } from "./epochDirectory.ts"
import { recoverSurvivor, type Survivor } from "./recoverSurvivor.ts"
import type { Output } from "./shared/command.ts"
import { CommandError } from "./shared/errors.ts"

interface MemberFlags extends Pick<Survivor, "address" | "dropEffects"> {
  readonly dataDir: string
  readonly out: string
}

/** @throws CommandError */
export const recoverMember = (flags: MemberFlags): Output => {
  const { dataDir, out } = flags
  // Opening a directory would create it.
  const directory = findIdentityDirectory(dataDir)
  if (!existsSync(join(directory, IDENTITY_FILE)))
    throw new CommandError(
      `${directory} contains no ${IDENTITY_FILE}: expected the data directory of a replica`
    )
  const report = createDataDirectory(out, (staging) => writeMember({ ...flags, out: staging }))
  const next = `Start this replica with data directory ${out}`
  return { stdout: `${report}\n${next}, and the others with empty directories.\n` }
}

/** Fills the empty directory `out`, and returns the report for the operator. */
export const writeMember = ({ dataDir, out, ...choices }: MemberFlags, files = FILES): string => {
  const stored = readIdentity(files.openDirectory(findIdentityDirectory(dataDir)))
  const survivor = { ...toSurvivor(dataDir, stored), ...choices }
  const [{ id }, { cluster, seed }] = [survivor, stored]
  const { group, report } = recoverSurvivor(survivor, join(out, `${id}`), files)
  saveIdentity(files.openDirectory(out), { cluster, id, seed, group, hasJoined: true })
  return report
}

/** Quarantined epochs are inside the member's WAL directory, which is named after its ID. */
const findIdentityDirectory = (directory: string): string =>
  basename(directory) === QUARANTINED_EPOCHS_DIR ? dirname(dirname(resolve(directory))) : directory

const toSurvivor = (directory: string, { id, group, dataLoss }: MemberIdentity): Survivor => {
  if (basename(directory) === QUARANTINED_EPOCHS_DIR) {
    // The replica may have become another member since, and has then discarded the old key.
    const { key } = group.nodes.find((node) => node.id === id)!
    return { id: Number(basename(dirname(resolve(directory)))), group, key, directory }
  }
  const warning = dataLoss && `this replica was quarantined: ${dataLoss}`
  return { id, group, directory: join(directory, `${id}`), warning }
}

const readIdentity = (disk: Disk): MemberIdentity => {
  const read = readIdentityFile(withoutRepairs(disk))
  if (!("reason" in read)) {
    if (read.value !== undefined && "cluster" in read.value) return read.value
    throw new CommandError(`${disk.path} contains no state; use another member's data directory`)
  }
  const hint = read.dataLoss === true ? "use another member's data directory" : read.hint
  throw new CommandError(`${formatCause(read)}; ${hint}`)
}

/** Recovers a cluster from one member's data directory, which also holds its group and its key. */
import { existsSync } from "node:fs"
import { basename, dirname, join, resolve } from "node:path"
import { formatCause } from "../src/group/errors.ts"
import {
  IDENTITY_FILE,
  type MemberIdentity,
  saveIdentity
} from "../src/platform-node/cluster/identity.ts"
import { openDirectory } from "../src/platform-node/files/fileDisk.ts"
import { QUARANTINED_EPOCHS_DIR } from "../src/runtime/host/epochStore.ts"
import { readMetadataFile } from "../src/server/wal/metadataFile.ts"
import { createDataDirectory, withoutRepairs } from "./epochDirectory.ts"
import { recoverSurvivor, type Survivor } from "./recoverSurvivor.ts"
import type { Output } from "./shared/command.ts"
import { CommandError } from "./shared/errors.ts"

/** @throws CommandError */
export const recoverMember = (flags: {
  readonly dataDir: string
  readonly out: string
  readonly address: string | undefined
}): Output => {
  const { dataDir, out, address } = flags
  const report = createDataDirectory(out, (staging) => {
    const { identity, survivor } = readSurvivor(dataDir)
    const { cluster, id, seed } = identity
    const { group, report } = recoverSurvivor({ ...survivor, address }, join(staging, `${id}`))
    saveIdentity(openDirectory(staging), { cluster, id, seed, group, hasJoined: true })
    return report
  })
  const next = `Start this replica with data directory ${out}`
  return { stdout: `${report}\n${next}, and the others with empty directories.\n` }
}

const readSurvivor = (directory: string): { identity: MemberIdentity; survivor: Survivor } => {
  if (basename(directory) === QUARANTINED_EPOCHS_DIR) {
    // Quarantined epochs are inside the member's WAL directory, which is named after its ID.
    const member = dirname(resolve(directory))
    const id = Number(basename(member))
    // The replica may have become another member since, and has then discarded the old key.
    const identity = readIdentity(dirname(member))
    const { group } = identity
    const { key } = group.nodes.find((node) => node.id === identity.id)!
    return { identity: { ...identity, id }, survivor: { id, group, key, directory } }
  }
  const identity = readIdentity(directory)
  const { id, group, dataLoss } = identity
  const warning = dataLoss && `this replica was quarantined: ${dataLoss}`
  return { identity, survivor: { id, group, directory: join(directory, `${id}`), warning } }
}

const readIdentity = (directory: string): MemberIdentity => {
  // Opening a directory would create it.
  if (!existsSync(join(directory, IDENTITY_FILE)))
    throw new CommandError(
      `${directory} contains no ${IDENTITY_FILE}: expected the data directory of a replica`
    )
  const disk = withoutRepairs(openDirectory(directory))
  const read = readMetadataFile<MemberIdentity>(disk, IDENTITY_FILE)
  if (!("reason" in read)) return read.value!
  const hint = read.dataLoss === true ? "use another member's data directory" : read.hint
  throw new CommandError(`${formatCause(read)}; ${hint}`)
}

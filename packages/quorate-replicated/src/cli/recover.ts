/** The `quorate-replicated recover` command, for disaster recovery after permanent quorum loss. */
import { existsSync } from "node:fs"
import { basename, dirname, join, resolve } from "node:path"
import * as Command from "effect/cli/Command"
import {
  ADDRESS_FLAG,
  CommandError,
  createDataDirectory,
  formatCause,
  IDENTITY_FILE,
  type MemberIdentity,
  openDirectory,
  QUARANTINED_EPOCHS_DIR,
  readMetadataFile,
  recoverSurvivor,
  SURVIVOR_HELP,
  type Survivor,
  saveIdentity,
  stringFlag,
  toHandler,
  withHelp,
  withoutRepairs
} from "quorate/internal"

export const RECOVER = Command.make(
  "recover",
  {
    dataDir: stringFlag("data-dir", "DIR", "The surviving replica's data directory"),
    out: stringFlag("out", "DIR", "The data directory to create"),
    address: ADDRESS_FLAG
  },
  toHandler(({ dataDir, out, address }) => {
    const report = createDataDirectory(out, (staging) => {
      const { identity, survivor } = readSurvivor(dataDir)
      const { cluster, id, seed } = identity
      const { group, report } = recoverSurvivor({ ...survivor, address }, join(staging, `${id}`))
      saveIdentity(openDirectory(staging), { cluster, id, seed, group, hasJoined: true })
      return report
    })
    const next = `Start this replica with data directory ${out}`
    return { stdout: `${report}\n${next}, and the others with empty directories.\n` }
  })
).pipe(
  withHelp({
    summary: "Recover a replicated service after permanent quorum loss.",
    details: SURVIVOR_HELP,
    examples: ["quorate-replicated recover --data-dir data-2 --out data-new"]
  })
)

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

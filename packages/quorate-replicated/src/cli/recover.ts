/** The `quorate-replicated recover` command, for disaster recovery after permanent quorum loss. */
import { existsSync } from "node:fs"
import { basename, dirname, join, resolve } from "node:path"
import * as Command from "effect/cli/Command"
import {
  ADDRESS_FLAG,
  CommandError,
  createDataDirectory,
  formatCause,
  openDirectory,
  QUARANTINED_EPOCHS_DIR,
  readMetadataFile,
  recoverSurvivor,
  SURVIVOR_HELP,
  type Survivor,
  stringFlag,
  toHandler,
  withHelp,
  withoutRepairs
} from "quorate/internal"
import { IDENTITY_FILE, type ReplicaIdentity, saveIdentity } from "../cluster/identity.ts"

export const RECOVER = Command.make(
  "recover",
  {
    dataDir: stringFlag("data-dir", "DIR", "The surviving replica's data directory"),
    out: stringFlag("out", "DIR", "The data directory to create"),
    address: ADDRESS_FLAG
  },
  toHandler(({ dataDir, out, address }) => {
    const report = createDataDirectory(out, (staging) => {
      const survivor = { ...readSurvivor(dataDir), address }
      const { id } = survivor
      const { group, report } = recoverSurvivor(survivor, join(staging, `${id}`))
      saveIdentity(openDirectory(staging), { id, group, hasJoined: true })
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

const readSurvivor = (directory: string): Survivor => {
  if (basename(directory) === QUARANTINED_EPOCHS_DIR) {
    // Quarantined epochs are inside the member's WAL directory, which is named after its ID.
    const member = dirname(resolve(directory))
    return { id: Number(basename(member)), group: readIdentity(dirname(member)).group, directory }
  }
  const { id, group, dataLoss } = readIdentity(directory)
  const warning = dataLoss && `this replica was quarantined: ${dataLoss}`
  return { id, group, directory: join(directory, `${id}`), warning }
}

const readIdentity = (directory: string): ReplicaIdentity => {
  // Opening a directory would create it.
  if (!existsSync(join(directory, IDENTITY_FILE)))
    throw new CommandError(
      `${directory} contains no ${IDENTITY_FILE}: expected the data directory of a replica`
    )
  const disk = withoutRepairs(openDirectory(directory))
  const read = readMetadataFile<ReplicaIdentity>(disk, IDENTITY_FILE)
  if (!("reason" in read)) return read.value!
  const hint = read.dataLoss === true ? "use another member's data directory" : read.hint
  throw new CommandError(`${formatCause(read)}; ${hint}`)
}

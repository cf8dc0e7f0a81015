/**
 * The `quorate recover` command, for disaster recovery after permanent quorum loss. It builds a new
 * data directory from one surviving member's WAL, or from a backup.
 */

import { readFileSync, writeFileSync } from "node:fs"
import { basename, dirname } from "node:path"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import type { GroupConfig } from "../src/group/Group.ts"
import { findMemberKey } from "../src/platform-node/dataDirectory.ts"
import { openDirectory } from "../src/platform-node/files/fileDisk.ts"
import { readJson } from "../src/platform-node/files/readText.ts"
import { QUARANTINED_EPOCHS_DIR } from "../src/runtime/host/epochStore.ts"
import { KEY_FILE } from "../src/server/wal/scan.ts"
import { parseAddresses } from "./cluster.ts"
import { createDataDirectory } from "./epochDirectory.ts"
import { recoverMember } from "./recoverMember.ts"
import { recoverSurvivor, SURVIVOR_HELP, type Survivor } from "./recoverSurvivor.ts"
import { type RestoreOptions, restoreCluster, restoreMember } from "./restore.ts"
import { type Output, toHandler } from "./shared/command.ts"
import { CommandError, UsageError } from "./shared/errors.ts"
import { booleanFlag, optional, stringFlag } from "./shared/flags.ts"
import { withHelp } from "./shared/help.ts"

export const RECOVER = Command.make(
  "recover",
  {
    dataDir: optional(stringFlag("data-dir", "DIR", "The surviving member's data directory")),
    backup: optional(stringFlag("backup", "FILE", "A backup from which to start a new group")),
    // The new group file is `${out}.json`, which a trailing slash would put inside the directory.
    out: stringFlag("out", "DIR", "The data directory to create").pipe(
      Flag.map((path) => path.replace(/(?<=.)\/+$/, ""))
    ),
    group: optional(stringFlag("group", "FILE", "The group file; omit it for a cluster")),
    id: optional(
      Flag.Int("id").pipe(
        Flag.withMetavar("N"),
        Flag.withDescription("With --group, the member's node ID")
      )
    ),
    address: optional(
      stringFlag(
        "address",
        "HOST:PORT",
        "The survivor's new address (default: its old one), or a restored cluster's addresses"
      )
    ),
    time: optional(
      stringFlag("time", "TIME", "With --backup, the time of the restore in UTC (default: now)")
    ),
    dropEffects: booleanFlag("drop-effects", "Count the survivor's pending Effects as gaps")
  },
  toHandler(({ dataDir, backup, out, group: file, id, address, time, dropEffects }) => {
    const member = toMember(file, id)
    if (backup !== undefined && dataDir === undefined)
      return restore({ file: backup, out, time }, member, address)
    if (backup !== undefined || dataDir === undefined)
      throw new UsageError("expected either --data-dir or --backup")
    if (time !== undefined) throw new UsageError("--time requires --backup")
    if (member === undefined) return recoverMember({ dataDir, out, address, dropEffects })
    const stdout = createDataDirectory(out, (staging) =>
      recover({ ...readMember(member), directory: dataDir, address, dropEffects }, staging, out)
    )
    return { stdout }
  })
).pipe(
  withHelp({
    summary: "Recover a group after permanent quorum loss, or restore a backup.",
    details: `${SURVIVOR_HELP}

With --backup instead of --data-dir, restores a file from "quorate backup":

- With --address, creates a new cluster. One address is enough if it tolerates only crashes,
  and the other nodes then join with empty directories. For several addresses, separated by
  commas, --out receives the data directories data-1, data-2 and so on.
- With --group and --id, fills the data directory of one member of a new group from
  "quorate keygen". Run the command for each member, with the same --time.`,
    examples: [
      "quorate recover --data-dir data-2 --out recovered",
      "quorate recover --data-dir data-2 --group group.json --id 2 --out recovered",
      "quorate recover --backup monday.backup --address 10.0.0.1:7100 --out data-1",
      "quorate recover --backup monday.backup --group group.json --id 1 --out data-1 --time TIME"
    ]
  })
)

/** The flags that select a member of a group with a group file. */
interface MemberFlags {
  readonly file: string
  readonly id: number
}

const toMember = (file: string | undefined, id: number | undefined): MemberFlags | undefined => {
  if (file !== undefined && id !== undefined) return { file, id }
  if (file === undefined && id === undefined) return undefined
  throw new UsageError("expected --group and --id")
}

const readMember = ({ file, id }: MemberFlags) => ({ id, group: readJson(file) as GroupConfig })

const recover = (survivor: Survivor, staging: string, out: string): string => {
  const { group, highestId, report } = recoverSurvivor(survivor, staging)
  if (findMemberKey(out) !== undefined)
    throw new CommandError(`${out} belongs to a new member: use a new or empty directory`)
  // The key of quarantined epochs is one level up, in the member's data directory.
  const { directory } = survivor
  const isQuarantined = basename(directory) === QUARANTINED_EPOCHS_DIR
  const key = findMemberKey(isQuarantined ? dirname(directory) : directory)
  if (key !== undefined) openDirectory(staging).create(KEY_FILE, readFileSync(key))
  writeJson(`${out}.json`, group)
  return `${report}
${formatStartHint(survivor.id, out)}
Give clients the new group file, then add new members with IDs above ${highestId}.
`
}

const restore = (
  options: RestoreOptions,
  member: MemberFlags | undefined,
  address: string | undefined
): Output => {
  const { out } = options
  if (member === undefined && address !== undefined) {
    const addresses = parseAddresses(address, "--address")
    const fill = (staging: string) => restoreCluster(options, addresses, staging)
    return { stdout: createDataDirectory(out, fill) }
  }
  if (member === undefined || address !== undefined)
    throw new UsageError("expected either --address, or --group and --id")
  const report = createDataDirectory(out, (staging) => {
    const { group, report } = restoreMember(options, readMember(member), staging)
    writeJson(`${out}.json`, group)
    return report
  })
  const hint = formatStartHint(member.id, out)
  return { stdout: `${report}\n${hint}\nGive clients the new group file.\n` }
}

const formatStartHint = (id: number, out: string): string =>
  `Start node ${id} with --data-dir ${out} --group ${out}.json`

const writeJson = (file: string, value: unknown): void =>
  writeFileSync(file, `${JSON.stringify(value, undefined, 2)}\n`, { flush: true, flag: "wx" })

/**
 * The `quorate recover` command, for disaster recovery after permanent quorum loss. It builds a new
 * data directory from one surviving member's WAL, or from a backup.
 */

import { readFileSync, writeFileSync } from "node:fs"
import { basename, dirname } from "node:path"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { bytesEqual } from "../src/base/bytes.ts"
import { sha256 } from "../src/base/sha256.ts"
import type { GroupConfig } from "../src/group/Group.ts"
import { toGroupConfig } from "../src/group/groupPlan.ts"
import * as Backup from "../src/platform-node/Backup.ts"
import { findMemberKey } from "../src/platform-node/dataDirectory.ts"
import { openDirectory } from "../src/platform-node/files/fileDisk.ts"
import { readJson, readKeyFile } from "../src/platform-node/files/readText.ts"
import { QUARANTINED_EPOCHS_DIR } from "../src/runtime/host/epochStore.ts"
import { peekSnapshot } from "../src/server/membership/recovery.ts"
import { KEY_FILE } from "../src/server/wal/scan.ts"
import { encodeState } from "../src/state/stateCodec.ts"
import { createDataDirectory, parsePlan, writeRestoredEpoch } from "./epochDirectory.ts"
import { recoverMember } from "./recoverMember.ts"
import { ADDRESS_FLAG, recoverSurvivor, SURVIVOR_HELP, type Survivor } from "./recoverSurvivor.ts"
import { toHandler } from "./shared/command.ts"
import { CommandError, UsageError } from "./shared/errors.ts"
import { optional, stringFlag } from "./shared/flags.ts"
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
    address: ADDRESS_FLAG
  },
  toHandler(({ dataDir, backup, out, group: file, id, address }) => {
    if ((dataDir === undefined) === (backup === undefined))
      throw new UsageError("expected either --data-dir or --backup")
    if (dataDir !== undefined && file === undefined && id === undefined)
      return recoverMember({ dataDir, out, address })
    if (file === undefined || id === undefined) throw new UsageError("expected --group and --id")
    const stdout = createDataDirectory(out, (staging) => {
      const member = { id, group: readJson(file) as GroupConfig }
      return dataDir === undefined
        ? Backup.consume(backup!, (opened) => restoreBackup(backup!, opened, member, staging, out))
        : recover({ ...member, directory: dataDir, address }, staging, out)
    })
    return { stdout }
  })
).pipe(
  withHelp({
    summary: "Recover a group after permanent quorum loss.",
    details: `${SURVIVOR_HELP}

With --backup instead of --data-dir, fills the data directory of one member of a new group. Create
that group with "quorate keygen", and run this command for each member.`,
    examples: [
      "quorate recover --data-dir data-2 --out recovered",
      "quorate recover --data-dir data-2 --group group.json --id 2 --out recovered",
      "quorate recover --backup ledger.backup --group group.json --id 1 --out data-1"
    ]
  })
)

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

/** Writes the data directory of one member of a new group that starts from a backup. */
const restoreBackup = (
  file: string,
  { header: backup, state }: Backup.OpenedBackup<Backup.SavedState>,
  { id, group }: Pick<Survivor, "id" | "group">,
  staging: string,
  out: string
): string => {
  if (backup.service === undefined)
    throw new CommandError(
      `${file} is a backup of a replicated service; see quorate-replicated restore --help`
    )
  const before = parsePlan(group)
  const { name, digest } = before.group
  if (before.system.rank(id) < 0)
    throw new CommandError(
      `unknown node ${id} in group "${name}": expected one of ${before.system.members.join(", ")}`
    )
  const [expected, keyFile] = [before.group.keys.get(id), findMemberKey(out)]
  if (expected !== undefined && !(keyFile && bytesEqual(readKeyFile(keyFile).publicKey, expected)))
    throw new CommandError(
      `${out} does not hold the key of node ${id}; ` +
        'create a new group with "quorate keygen", and pass each of its directories to --out'
    )
  const { replyCache, taken } = peekSnapshot(state)
  function* pieces(): Generator<Uint8Array, void> {
    yield* taken.splice(0)
    // `yield*` would close the file if the consumer throws, before its checksum has been verified.
    for (let next = state.next(); next.done !== true; next = state.next()) yield next.value
  }
  // The new epoch must be numbered above every epoch that had ended when the backup was taken.
  const epoch = Math.max(before.number, replyCache.lastEndedEpoch) + 1
  const plan = parsePlan({ ...group, epoch })
  // The recovery's name is derived from the inputs, so that every member computes the same name.
  const inputs = encodeState([backup.index, replyCache.data, digest])
  const restored = { id, plan, nameBytes: sha256(inputs) }
  writeRestoredEpoch(staging, restored, backup, pieces())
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

const writeJson = (file: string, value: unknown): void =>
  writeFileSync(file, `${JSON.stringify(value, undefined, 2)}\n`, { flush: true, flag: "wx" })

/**
 * Watches a group file. Clients pick up new addresses and epochs, and nodes perform membership
 * changes. Both poll, because editors and container runtimes replace files in ways that file system
 * notifications do not reliably report.
 */
import * as Effect from "effect/Effect"
import { bytesEqual } from "../../base/bytes.ts"
import { GroupConfigError, makeConfigError } from "../../group/errors.ts"
import type { Group } from "../../group/Group.ts"
import { toEpochPlan } from "../../group/groupPlan.ts"

/** The interval at which a group file is reread. */
export const POLL_MS = { client: 2_000, node: 500 }

type WatchedGroup = Group["Service"]

/**
 * Polls a group file, and calls `onChange` with each new version. An invalid version causes one
 * warning, and the previous version stays in use. A version takes effect only once the group has
 * decided on it, so an operator can correct or revert a change that is still waiting.
 */
export const watchGroup = Effect.fnUntraced(function* (
  reader: keyof typeof POLL_MS,
  first: WatchedGroup,
  path: string,
  read: Effect.Effect<WatchedGroup, GroupConfigError>,
  onChange: (group: WatchedGroup) => void
) {
  let last = first
  let lastWarning = ""
  for (;;) {
    yield* Effect.sleep(POLL_MS[reader])
    const next = checkName(yield* Effect.catch(read, Effect.succeed), first, path)
    const warning = next instanceof GroupConfigError ? next.message : ""
    if (warning !== "" && warning !== lastWarning) yield* Effect.logWarning(warning)
    lastWarning = warning
    if (next instanceof GroupConfigError) continue
    if (bytesEqual(toEpochPlan(next).encodedConfig, toEpochPlan(last).encodedConfig)) continue
    last = next
    onChange(next)
  }
})

const checkName = (next: WatchedGroup | GroupConfigError, { name }: WatchedGroup, path: string) => {
  if (next instanceof GroupConfigError || next.name === name) return next
  const reason = `the group name changed from "${name}" to "${next.name}"`
  return makeConfigError(path, reason, "restore the previous file, or restart the program")
}

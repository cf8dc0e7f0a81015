/** The `client-key` command, which prints the credential of a service's remote clients. */
import * as Command from "effect/cli/Command"
import { CommandError, getErrorMessage, type Output, toHandler, withHelp } from "quorate/internal"
import { formatRestrictedKey, type KeyRole, readSecretFromEnv } from "../sharedSecret.ts"

/** Derives a restricted key from `QUORATE_SECRET`. @throws CommandError */
export const printKey = (role: KeyRole): Output => {
  const secret = readSecretFromEnv()
  if (secret === undefined)
    throw new CommandError("missing QUORATE_SECRET: set it to the replicas' shared secret")
  try {
    return { stdout: `${formatRestrictedKey(secret, role)}\n` }
  } catch (error) {
    throw new CommandError(`invalid QUORATE_SECRET: ${getErrorMessage(error)}`)
  }
}

export const CLIENT_KEY = Command.make(
  "client-key",
  {},
  toHandler(async () => printKey("client"))
).pipe(
  withHelp({
    summary: "Print the key with which remote clients call a replicated service.",
    details: `The key is derived from the first secret in QUORATE_SECRET, and is valid while the
replicas accept that secret. It only permits executing commands and reading the change feed.
Pass it to connect() as "clientKey", or set QUORATE_CLIENT_KEY.`,
    examples: ["quorate-replicated client-key"]
  })
)

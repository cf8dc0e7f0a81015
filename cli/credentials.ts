/** The flags and credentials with which commands authenticate to a cluster's nodes. */
import type * as Command from "effect/cli/Command"
import { getErrorMessage } from "../src/base/errorMessage.ts"
import { GroupConfigError } from "../src/group/errors.ts"
import {
  formatRestrictedKey,
  type KeyRole,
  parseClientKey,
  readSecretFromEnv
} from "../src/platform-node/cluster/sharedSecret.ts"
import { readTls } from "../src/platform-node/files/tlsFiles.ts"
import type { DialTls } from "../src/platform-node/http2/tls.ts"
import type { Output } from "./shared/command.ts"
import { CommandError } from "./shared/errors.ts"
import { tlsFlag } from "./shared/flags.ts"

export const TLS_FLAGS = { ca: tlsFlag("ca"), cert: tlsFlag("cert"), certKey: tlsFlag("cert-key") }
export type TlsFlags = Command.Command.Config.Infer<typeof TLS_FLAGS>

export const AUTHENTICATION_HELP = `If the nodes share a secret, set QUORATE_SECRET.
If they use TLS certificates, pass any node's files with --ca, --cert and --cert-key.`

/**
 * Loads the certificate files if any TLS flag is set, and otherwise the key in `QUORATE_SECRET`.
 * @returns `undefined` for a plaintext connection
 * @throws CommandError if the files or the secret are invalid
 */
export const resolveDialTls = ({ ca, cert, certKey: key }: TlsFlags): DialTls | undefined => {
  if ((ca ?? cert ?? key) === undefined)
    return useSecret((secret) => ({ shared: parseClientKey(secret) }))
  try {
    return readTls({ dial: { ca, cert, key } }, Date.now()).dial
  } catch (error) {
    throw error instanceof GroupConfigError ? new CommandError(error.message) : error
  }
}

/** Derives a restricted key from `QUORATE_SECRET`. @throws CommandError */
export const printKey = (role: KeyRole): Output => {
  const key = useSecret((secret) => formatRestrictedKey(secret, role))
  if (key !== undefined) return { stdout: `${key}\n` }
  throw new CommandError("missing QUORATE_SECRET: set it to the nodes' shared secret")
}

const useSecret = <A>(use: (secret: string) => A): A | undefined => {
  const secret = readSecretFromEnv()
  try {
    return secret === undefined ? undefined : use(secret)
  } catch (error) {
    throw new CommandError(`invalid QUORATE_SECRET: ${getErrorMessage(error)}`)
  }
}

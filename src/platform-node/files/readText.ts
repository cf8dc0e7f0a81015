/** Reads group files and private keys, and reports failures as `GroupConfigError`. */
import { readFileSync, type Stats, statSync } from "node:fs"
import { resolve } from "node:path"
import * as Effect from "effect/Effect"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Signer } from "../../base/ports.ts"
import { GroupConfigError, makeConfigError } from "../../group/errors.ts"
import { parseSigner } from "../keys/nodeKeys.ts"
import { formatSystemError, getSystemErrorHint } from "./systemError.ts"

/**
 * Reads a UTF-8 file, and strips the byte order mark that some editors add.
 * @param wrongPathHint the hint to show if the path is at fault
 * @throws GroupConfigError if the file cannot be read
 */
export const readText = (path: string, wrongPathHint: string): string => {
  try {
    return new TextDecoder().decode(readFileSync(path))
  } catch (error) {
    const reason = `failed to read the file: ${formatSystemError(error)}`
    throw makeConfigError(resolve(path), reason, getSystemErrorHint(error, wrongPathHint))
  }
}

/** Reads a private key from a file. @throws GroupConfigError */
export const readKeyFile = (path: string): Signer => {
  const signer = parseSigner(readText(path, "check the path of the private key file"))
  if (signer === undefined) {
    const hint = "generate a key with npx quorate keygen"
    throw makeConfigError(
      resolve(path),
      "invalid key file: expected an Ed25519 private key in PEM format",
      hint
    )
  }
  checkKeyPermissions(path)
  return signer
}

/** @throws GroupConfigError if other users can access the private key file */
export const checkKeyPermissions = (path: string): void => {
  const stat = statSync(path)
  if (process.platform === "win32" || !isTooPermissive(stat)) return
  const reason = `the private key is accessible to other users (mode ${formatMode(stat)})`
  throw makeConfigError(
    resolve(path),
    reason,
    `run chmod ${stat.uid === 0 ? 640 : 600} on the file`
  )
}

/**
 * Returns true if anyone but the owner can access a file. As an exception, a file owned by root may
 * be group-readable, because that is how services receive keys such as Kubernetes Secrets.
 * @source PostgreSQL has the same rule for its keys: check_ssl_key_file_permissions
 */
export const isTooPermissive = ({ mode, uid }: Pick<Stats, "mode" | "uid">): boolean =>
  (mode & (uid === 0 ? 0o037 : 0o077)) !== 0

const formatMode = ({ mode }: Stats): string => (mode & 0o777).toString(8)

/** Runs `read`, and converts a thrown {@link GroupConfigError} into a typed failure. */
export const tryConfig = <A>(read: () => A): Effect.Effect<A, GroupConfigError> =>
  Effect.suspend(() => {
    try {
      return Effect.succeed(read())
    } catch (error) {
      if (error instanceof GroupConfigError) return Effect.fail(error)
      throw error
    }
  })

/**
 * Returns true if a string contains U+FFFD, which Node.js substitutes for invalid UTF-8. Callers
 * should reject such input, because it may differ from what the user entered.
 */
export const hasInvalidUtf8 = (text: string): boolean => text.includes("\uFFFD")

/** Reads a JSON file, such as a group file. @throws GroupConfigError */
export const readJson = (path: string): unknown => {
  const text = readText(path, "check the path of the group file")
  if (hasInvalidUtf8(text)) throw makeConfigError(path, "invalid UTF-8", "save the file as UTF-8")
  try {
    return JSON.parse(text)
  } catch (error) {
    const reason = `invalid JSON: ${getErrorMessage(error)}`
    throw makeConfigError(path, reason.replaceAll(/\s+/g, " "), "fix the syntax error")
  }
}

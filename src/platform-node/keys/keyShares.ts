/**
 * The file that holds a node's secret shares of threshold keys. Each line consists of a public
 * share and its secret share in hexadecimal. Every membership has its own keys, so a node needs
 * several lines during a membership change.
 */
import { resolve } from "node:path"
import { fromHex, toHex } from "../../base/bytes.ts"
import { makeConfigError } from "../../group/errors.ts"
import { checkKeyPermissions, readText } from "../files/readText.ts"

/** Returns the default path of the share file: `node-1.share` for the key file `node-1.pem`. */
export const getSharePath = (keyPath: string): string => `${keyPath.replace(/\.pem$/, "")}.share`

export const formatKeyShare = (publicShare: Uint8Array, keyShare: Uint8Array): string =>
  `${toHex(publicShare)} ${toHex(keyShare)}\n`

const LINE = /^([0-9a-f]{192}) ([0-9a-f]{64})$/

/** Returns the secret shares in a file, keyed by public share. @throws GroupConfigError */
export const readKeyShares = (path: string): ReadonlyMap<string, Uint8Array> => {
  const text = readText(path, "check the path of the key share file")
  const lines = text.trim().split(/\s*\n\s*/)
  const shares = lines.map((line) => {
    const [, publicShare, keyShare] = LINE.exec(line) ?? []
    if (publicShare !== undefined) return [publicShare, fromHex(keyShare!)!] as const
    const reason = "invalid key share file: expected a public share and a secret share on each line"
    throw makeConfigError(resolve(path), reason, "use a .share file from quorate keygen")
  })
  checkKeyPermissions(path)
  return new Map(shares)
}

/** How the commands of `quorate` prove to an instance of a service that they may ask it. */

import { readTls } from "../../src/platform-node/files/tlsFiles.ts"
import type { DialTls } from "../../src/platform-node/http2/tls.ts"
import { parseClientKey, readSecretFromEnv } from "../../src/platform-node/keys/sharedSecret.ts"
import { GroupConfigError } from "../../src/runtime/group/errors.ts"
import { CliError } from "./command.ts"

const FILE = { type: "string" } as const
export const TLS_OPTIONS = { ca: FILE, cert: FILE, "cert-key": FILE }
export const TLS_HELP = `      --ca, --cert, --cert-key
                             the files of any instance, where they have certificates
      QUORATE_SECRET         this variable has the secret of the instances, where they have one
`

/** @throws Stop unless `address` is a valid `host:port` */
export const checkAddress = (address: string): void => {
  if (!/^[^\s/]+:\d+$/.test(address) || !URL.canParse(`http://${address}`))
    throw new CliError(2, `invalid address "${address}": expected the HOST:PORT of a replica`)
}

/** @throws Stop */
export const resolveDialTls = ({
  ca,
  cert,
  "cert-key": key
}: { readonly [Name in keyof typeof TLS_OPTIONS]?: string | undefined }): DialTls | undefined =>
  (ca ?? cert ?? key) === undefined ? loadSecretTls() : loadCertificateTls({ ca, cert, key })

const loadSecretTls = (): DialTls | undefined => {
  const secret = readSecretFromEnv()
  try {
    return secret === undefined ? undefined : { shared: parseClientKey(secret) }
  } catch (error) {
    throw new CliError(1, `QUORATE_SECRET: ${(error as Error).message}`)
  }
}

const loadCertificateTls = (files: Parameters<typeof readTls>[0]["dial"]): DialTls | undefined => {
  try {
    return readTls({ dial: files }, Date.now()).dial
  } catch (error) {
    throw error instanceof GroupConfigError ? new CliError(1, error.message) : error
  }
}

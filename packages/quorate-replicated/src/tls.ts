/** TLS between replicas, from certificates or a shared secret. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type { GroupConfigError } from "quorate"
import { Clients } from "./gen/replicated/v1/clients_pb.ts"
import { Inspection } from "./gen/replicated/v1/inspection_pb.ts"
import {
  type DialTlsFiles,
  makeLogPrinter,
  makeSecretTls,
  openTls,
  STATUS_METHOD
} from "./internal/node.ts"

/** The paths of a replica's TLS files, in PEM format. */
export interface ReplicaTlsFiles extends DialTlsFiles {
  /** The path of the certificate authority (CA) that issued the certificates of all replicas. */
  readonly ca: string
  /** The path of this replica's certificate, which must be valid for the host in its address. */
  readonly cert: string
  /** The path of the private key that belongs to `cert`. */
  readonly key: string
  /**
   * The path of a separate CA that issues the certificates of remote clients. Such a certificate
   * only permits executing commands and reading the change feed. The file must include its root CA,
   * which must not be in `ca`.
   * @defaultValue none, so that only certificates from `ca` are accepted
   */
  readonly clientCa?: string | undefined
}

const CLIENT_PATH = `/${Clients.typeName}/`
const READ_ONLY_PATH = `/${Inspection.typeName}/`

/** The current credentials for new connections, or `undefined` if the replica uses plaintext. */
export const ReplicaTls = Context.Reference<ReturnType<typeof makeSecretTls> | undefined>(
  "quorate/ReplicaTls",
  {
    defaultValue: () => undefined
  }
)

/**
 * Provides TLS from certificate files, and reloads the files when they change. TLS is mutual,
 * because a certificate is what admits a new replica.
 * @param name the prefix of log lines
 */
export const layerTls = (
  files: ReplicaTlsFiles,
  name: string
): Layer.Layer<never, GroupConfigError> =>
  Layer.effect(
    ReplicaTls,
    Effect.gen(function* () {
      const print = makeLogPrinter(yield* Effect.context<never>(), {})
      const { ca, cert, key, clientCa } = files
      const restricted = clientCa === undefined ? undefined : { ca: clientCa, path: CLIENT_PATH }
      const tlsFiles = { dial: files, listen: { cert, key, clientCa: ca }, restricted }
      const { dial, listen } = yield* openTls(tlsFiles, { name, print, isNode: true })
      return { dial: dial!, listen: listen! }
    })
  )

/** Provides TLS from a shared secret. */
export const layerSecret = (secret: string, name: string): Layer.Layer<never> =>
  Layer.effect(
    ReplicaTls,
    Effect.gen(function* () {
      const print = makeLogPrinter(yield* Effect.context<never>(), {})
      const roles = { "read-only": [READ_ONLY_PATH, `/${STATUS_METHOD}`], client: [CLIENT_PATH] }
      return makeSecretTls(secret, roles, { name, print })
    })
  )

/** The options of `connect`. */
import type { ErrorClasses } from "../errors.ts"
import type { ServiceLogger } from "../log.ts"

/**
 * The options of `connect`. Set `nodes` for a service that tolerates crashes, or `group` for a
 * service in Byzantine mode.
 */
export type ConnectOptions = CrashConnectOptions | ByzantineConnectOptions

/**
 * The options of `connect` in crash mode. At most one of `clientKey`, `tls` and `security` can be
 * set, and one is required unless all addresses are loopback addresses.
 */
export interface CrashConnectOptions {
  /**
   * The `host:port` addresses of one or more replicas, as an array or a comma-separated string. The
   * client learns the other addresses from the replicas.
   */
  readonly nodes: string | ReadonlyArray<string>
  /**
   * The key that `quorate client-key` prints, for replicas that share a `secret`.
   * @defaultValue the environment variable `QUORATE_CLIENT_KEY`
   */
  readonly clientKey?: string | undefined
  /**
   * The paths of the client's PEM files, if the replicas use `tls`. Renewed files are reloaded
   * automatically.
   */
  readonly tls?:
    | {
        /** The CA that issued the replicas' certificates. */
        readonly ca: string
        /** The client's certificate, which the replicas' `clientCa` has issued. */
        readonly cert: string
        /** The private key that belongs to `cert`. */
        readonly key: string
      }
    | undefined
  /** Allows unauthenticated, unencrypted connections to replicas on other machines. */
  readonly security?: "plaintext" | undefined
  /** Not allowed in crash mode. */
  readonly group?: undefined
}

/** The options of `connect` in Byzantine mode. */
export interface ByzantineConnectOptions {
  /** The path of the group file. */
  readonly group: string
  /**
   * The path of the client's private key, which the group file must list.
   * @defaultValue in a closed group, `client.pem` next to the group file; otherwise a new key
   */
  readonly key?: string | undefined
  /**
   * The name of the learner whose quorums the client trusts, in a group with learners.
   * @defaultValue the group's first learner
   */
  readonly learner?: string | undefined
  /**
   * Receives the client's warnings, such as an invalid group file. Pass a pino logger or `console`.
   * @defaultValue warnings go to `process.emitWarning`
   */
  readonly logger?: ServiceLogger | undefined
  /** Not allowed in Byzantine mode, where the group file lists the replicas. */
  readonly nodes?: undefined
}

/** The parts of a service's definition that `connect` needs when it has only the service's type. */
export interface ServiceIdentity {
  /** The `name` of the service. */
  readonly name: string
  /**
   * The service's `errors`. Without them, a rejection is a plain `RejectedError` with the same
   * `name` and properties.
   */
  readonly errors?: ErrorClasses | undefined
  /**
   * In Byzantine mode, the time for which the group keeps this client's idempotency keys.
   * @defaultValue 600,000 (10 minutes)
   */
  readonly idempotencyKeyTtlMs?: number | undefined
}

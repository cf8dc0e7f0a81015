/** The options of `connect`. */
import type { ErrorClasses } from "../errors.ts"

/**
 * The options of `connect`. At most one of `clientKey`, `tls` and `security` can be set, and one is
 * required unless all addresses are loopback addresses.
 */
export interface ConnectOptions {
  /**
   * The `host:port` addresses of one or more replicas, as an array or a comma-separated string. The
   * client learns the other addresses from the replicas.
   */
  readonly nodes: string | ReadonlyArray<string>
  /**
   * The key that `quorate-replicated client-key` prints, for replicas that share a `secret`.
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
}

/**
 * The parts of a service's definition that `connect` needs when it has only the service's type.
 * @inline
 */
export interface ServiceIdentity {
  /** The `name` of the service. */
  readonly name: string
  /**
   * The `version` of the service's type, preceded by those of its `previous` services, as in
   * `[1, 2]`. Calls fail while any other version is active, because its results may differ.
   * @defaultValue `[1]`
   */
  readonly versions?: ReadonlyArray<number> | undefined
  /**
   * The service's `errors`. Without them, a rejection is a plain `RejectedError` with the same
   * `name` and properties.
   */
  readonly errors?: ErrorClasses | undefined
}

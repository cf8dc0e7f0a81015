import type { ServiceLogger } from "./log.ts"
import type { Platform } from "./platform.ts"
import type { ReplicaTlsFiles } from "./tls.ts"

/**
 * The options of `start`. At most one of `secret`, `tls` and `security` can be set, and one is
 * required unless all addresses are loopback addresses.
 *
 * @interface
 */
export type StartOptions = SecretStartOptions | TlsStartOptions | PlaintextStartOptions

interface CommonOptions {
  /**
   * The `host:port` addresses of all replicas, as an array or a comma-separated string. Every
   * replica must list them in the same order.
   * @defaultValue `QUORATE_NODES`, or else `"127.0.0.1:7100"`, which runs a single replica
   */
  readonly nodes?: string | ReadonlyArray<string> | undefined
  /**
   * This replica's position in `nodes`, starting at 1.
   * @defaultValue `QUORATE_ID`, or else 1
   */
  readonly id?: string | number | undefined
  /**
   * The `host:port` address to listen on, if it differs from the address that other replicas dial,
   * as behind a proxy or in a container. A single-replica service can use port 0 to select a free
   * port.
   * @defaultValue `QUORATE_LISTEN`, or else this replica's address in `nodes`
   */
  readonly listen?: string | undefined
  /**
   * The directory in which this replica persists its state. Each replica needs its own directory.
   * @defaultValue `QUORATE_DATA_DIR`, which is required if this option is not set
   */
  readonly dataDir?: string | undefined
  /**
   * Whether replicas without any data may bootstrap a new cluster. They do so once all replicas are
   * running and none has data. If it is false, they wait until an operator runs
   * `quorate-replicated bootstrap`.
   *
   * Do not leave it enabled in production, because a cluster that has lost its disks would restart
   * with an empty state.
   * @defaultValue true if all addresses are loopback addresses, and false otherwise
   */
  readonly bootstrap?: boolean | undefined
  /**
   * Serves Prometheus metrics at `/metrics` and health checks at `/healthz` and `/readyz`. Pass a
   * port on 127.0.0.1, or a `host:port` address such as `"0.0.0.0:9100"`.
   * @defaultValue `QUORATE_METRICS`, or else none
   */
  readonly metrics?: string | number | undefined
  /**
   * Receives everything that the replica logs. Pass a pino logger or `console`. Leader changes and
   * membership changes have the level `info`, problems such as an unreachable peer have the level
   * `warn`, and exceptions that commands throw have the level `error`.
   * @defaultValue warnings and errors go to `process.emitWarning`
   */
  readonly logger?: ServiceLogger | undefined
  /**
   * Cancels the start. `start` then releases the address and the data directory, and rejects with
   * the signal's reason. The signal has no effect once `start` has resolved.
   */
  readonly signal?: AbortSignal | undefined
  /**
   * The maximum size of the state in bytes, from 1 MiB to 2 GiB. Each replica reports a warning at
   * 80% of the limit. A command that would grow the state beyond the limit is rejected with status
   * 507, but commands that shrink the state still succeed.
   *
   * The value is fixed when the group is bootstrapped, and must be the same at every replica.
   * @defaultValue 112 MiB
   */
  readonly stateBytesMax?: number | undefined
}

interface SecretStartOptions extends CommonOptions {
  /**
   * A shared secret with which the replicas authenticate each other and encrypt their traffic. It
   * must have at least 16 characters and no commas. Generate it with `openssl rand -hex 32`.
   *
   * To rotate the secret, perform three rolling restarts: with `"old,new"`, then `"new,old"`, then
   * `"new"`.
   * @defaultValue the environment variable `QUORATE_SECRET`, which also replaces an empty string
   */
  readonly secret?: string | undefined
  readonly tls?: undefined
  readonly security?: undefined
}

interface TlsStartOptions extends CommonOptions {
  /**
   * Enables mutual TLS 1.3 between the replicas, which then reject any peer without a certificate
   * issued by `ca`. To admit remote clients, also set `clientCa`. Renewed files are reloaded
   * without a restart. Set it on all replicas or on none.
   */
  readonly tls?: ReplicaTlsFiles | undefined
  readonly secret?: undefined
  readonly security?: undefined
}

interface PlaintextStartOptions extends CommonOptions {
  /**
   * Allows replicas on different machines to run without `secret` or `tls`. Any client with network
   * access to a replica can then read and change the state.
   */
  readonly security?: "plaintext" | undefined
  readonly secret?: undefined
  readonly tls?: undefined
}

/** The options of `start`, including the one that only the simulator sets. */
export type InternalStartOptions = StartOptions & { readonly platform?: Platform }

/**
 * Fills in the options that the variables of a cluster set. An empty variable counts as unset.
 * @throws TypeError if there is no data directory
 */
export const withEnvironment = (options: StartOptions, environment: NodeJS.ProcessEnv) => {
  const read = (name: string) => environment[`QUORATE_${name}`] || undefined
  const { nodes = read("NODES"), id = read("ID"), dataDir = read("DATA_DIR") } = options
  const { listen = read("LISTEN"), metrics = read("METRICS") } = options
  if (typeof dataDir === "string")
    return { ...options, nodes, id, dataDir, listen, metrics, limits: read("LIMITS") }
  throw new TypeError(
    'missing "dataDir": set it or QUORATE_DATA_DIR to the directory for this replica\'s state'
  )
}

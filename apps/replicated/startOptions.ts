import type { Platform } from "./platform.ts"
import type { ReplicaTlsFiles } from "./tls.ts"

/**
 * The options of `start`. Set `nodes` for a service that tolerates crashes, or `group` and `key`
 * for one that tolerates Byzantine faults.
 */
export type StartOptions = CrashStartOptions | ByzantineStartOptions

/** Starts a replica in crash mode. At most one of `secret`, `tls` and `security` can be set. */
export type CrashStartOptions = SecretStartOptions | TlsStartOptions | PlaintextStartOptions

interface CommonOptions {
  /** The place of this instance in `nodes`, from 1 on. Default: 1. */
  readonly id?: string | number | undefined
  /**
   * `host:port` at which this instance listens, if others reach it at another address, as behind a
   * proxy or in a container. An instance that is alone may take port 0, which is any free one.
   * Default: its address in `nodes`, or in the group file.
   */
  readonly listen?: string | undefined
  /** The folder in which this instance keeps its state. */
  readonly dataDir: string
  /**
   * True: a new group begins once all instances run, and none has a state. False: they also wait
   * for a person, who runs `npx quorate bootstrap` once; with a group file they end. After a power
   * cut they may be an old group that has lost its disks. Default: true where all addresses are on
   * this machine.
   */
  readonly bootstrap?: boolean | undefined
  /**
   * A port of this machine, or `host:port` such as `0.0.0.0:9100`, with `/metrics` for Prometheus
   * and the probes `/healthz` and `/readyz`. Default: none.
   */
  readonly metrics?: string | number | undefined
  /**
   * Receives a warning when the replica has to wait for others, finds corrupt data, truncates its
   * log, meets replicas that `quorate recover` has left behind, or has a certificate that expires
   * or is rejected. It also receives leader and view changes, evidence of equivocation, and
   * throttled peers. Default: `process.emitWarning`.
   */
  readonly onWarning?: ((line: string) => void) | undefined
  /**
   * Cancels the start. `start` then releases the address and the data directory, and rejects with
   * the signal's reason. The signal has no effect once `start` has resolved.
   */
  readonly signal?: AbortSignal | undefined
}

interface CrashOptions extends CommonOptions {
  /**
   * The addresses of all instances: a list, or a text such as `host:port,host:port,host:port`.
   * Default: this instance is the only one.
   */
  readonly nodes?: string | ReadonlyArray<string> | undefined
  /**
   * The maximum size of the state in bytes, from 1 MiB to 2 GiB; default: 112 MiB. Each replica
   * reports a warning at 80% of the limit. A command that would grow the state beyond the limit is
   * rejected with status 507, but commands that shrink the state still succeed.
   *
   * The value is fixed when the group is bootstrapped, and must be the same at every replica. In
   * Byzantine mode, set it in the group file instead.
   */
  readonly stateBytesMax?: number | undefined
  readonly group?: undefined
  readonly key?: undefined
}

interface SecretStartOptions extends CrashOptions {
  /**
   * A text that all instances have, and nobody else: at least 16 characters, without commas. With
   * it they encrypt what they tell each other, and refuse whoever does not know it. `openssl rand
   * -hex 32` makes one. To change it, restart the instances one after the other with "old,new",
   * then with "new,old", then with "new". Default, also for an empty text: QUORATE_SECRET of the
   * environment.
   */
  readonly secret?: string | undefined
  readonly tls?: undefined
  readonly security?: undefined
}

interface TlsStartOptions extends CrashOptions {
  /**
   * The paths of three PEM files: the instances then use TLS 1.3, and refuse whoever shows no
   * certificate of `ca`. Files that are renewed count without a restart. Give it to all instances,
   * or to none. With a group file, write `"security": "encrypted"` there instead.
   */
  readonly tls?: ReplicaTlsFiles | undefined
  readonly secret?: undefined
  readonly security?: undefined
}

interface PlaintextStartOptions extends CrashOptions {
  /**
   * Lets instances on several machines start without `secret` and `tls`. Whoever reaches them can
   * then read and change the state.
   */
  readonly security?: "plaintext" | undefined
  readonly secret?: undefined
  readonly tls?: undefined
}

/**
 * Starts a replica in Byzantine mode. The group file determines the members, the link security and
 * the state size limit.
 */
export interface ByzantineStartOptions extends CommonOptions {
  /**
   * The path of the group file, which `npx quorate keygen` creates. Fewer than a third of the
   * members may be Byzantine.
   */
  readonly group: string
  /** The path of this replica's private key. */
  readonly key: string
  readonly nodes?: undefined
  readonly stateBytesMax?: undefined
  readonly secret?: undefined
  readonly tls?: undefined
  readonly security?: undefined
}

/** The options of `start`, including the one that only the simulator sets. */
export type InternalStartOptions = StartOptions & { readonly platform?: Platform }

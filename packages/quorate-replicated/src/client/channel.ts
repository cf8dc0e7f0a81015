/**
 * Connects a remote client to a group, with standard Connect calls.
 *
 * The client uses one replica at a time. Any replica can serve it, because a follower forwards
 * commands to the leader. The client moves to the leader to save that hop, and after a failure it
 * moves to the first replica that confirms that it can reach a quorum.
 *
 * Invariants:
 * - An attempt is sent only over a connection on which `Describe` has succeeded. A replica that is
 *   down, or that belongs to another service, thus never puts the outcome of a call in doubt.
 * - The client uses only one cluster, which its configured addresses determine on first contact.
 */
import { type Client, type ConnectError, createClient } from "@connectrpc/connect"
import type { Code } from "quorate"
import type { CheckedInput } from "../command.ts"
import { type Failure, RejectedError } from "../errors.ts"
import { type Change, Clients } from "../gen/replicated/v1/clients_pb.ts"
import {
  type DialTls,
  isCredentialFailure,
  mayRequireTls,
  openRpcConnection
} from "../internal/node.ts"
import { CODES } from "../internal/pure.ts"
import type { Versions } from "../versions.ts"
import { StallDetector } from "./stallDetector.ts"

/** The latest committed entry of a group. */
export interface Location {
  readonly index: number
  /** The entry's position in the change feed. */
  readonly position: string
}

/** One attempt of a call. See `ClientCommand` in clients.proto. */
export interface Attempt extends CheckedInput {
  readonly id: string
  readonly idempotencyKey: string | undefined
  readonly name: string
  readonly isQuery: boolean
  readonly sinceIndex: number
  readonly isRetry: boolean
  readonly traceparent: string
}

/** The group's response to an attempt. `index` is the latest index that the response reveals. */
export type Reply = { readonly index?: number } & (
  | { readonly kind: "executed"; readonly result: Uint8Array }
  /** No attempt of the call has any effect. */
  | { readonly kind: "rejected"; readonly failure: Failure }
  | { readonly kind: "unknown"; readonly message: string }
  /** This attempt changed nothing, because the history no longer reaches back to `sinceIndex`. */
  | { readonly kind: "expired" }
  /** This attempt changed nothing, and a later attempt may succeed. */
  | { readonly kind: "unavailable"; readonly problem: string }
)

interface ChannelOptions {
  readonly service: string
  readonly versions: Versions
  readonly addresses: ReadonlyArray<string>
  /** Returns the credential, or `undefined` for plaintext. The same object is updated in place. */
  readonly getTls: () => DialTls | undefined
  /** Only the simulator replaces this function. */
  readonly dial?: Dial | undefined
}

/** The maximum time that a replica spends on one client request. */
export const ATTEMPT_TIMEOUT_MS = 3_000
/** Exceeds the replica's own timeout, so that the client rarely has to cancel a request. */
const TIMEOUT_MS = ATTEMPT_TIMEOUT_MS + 500
const CONNECTION_IDLE_MS = 30_000
/** The minimum interval between attempts to move to the leader, which may be unreachable. */
const FOLLOW_INTERVAL_MS = 1_000

/** Creates a connection, which connects on its first call. */
export type Dial = (
  address: string,
  tls: DialTls | undefined
) => {
  readonly sessions: { readonly connected: boolean; destroy(error?: Error): void }
  readonly client: Client<typeof Clients>
}
type Connection = ReturnType<Dial> & { readonly address: string; readonly stalls: StallDetector }

const dialHttp2: Dial = (address, tls) => {
  const { sessions, transport } = openRpcConnection(address, tls, CONNECTION_IDLE_MS)
  return { sessions, client: createClient(Clients, transport) }
}

/**
 * `locate` and `openFeed` throw `RejectedError` if the client is misconfigured, for example because
 * the group rejects its credential. After any other error, the caller should retry.
 */
export class Channel {
  private readonly options: ChannelOptions
  private readonly connections = new Map<string, Connection>()
  private current: Connection | undefined
  /** The addresses of the members, as a replica last reported them. */
  private members: ReadonlyArray<string> = []
  private cluster: string | undefined
  private followAtMs = 0
  private abandonAtMs = 0
  private isClosed = false

  constructor(options: ChannelOptions) {
    this.options = options
  }

  /** False if `locate` must succeed before the next attempt. */
  get isConnected(): boolean {
    return this.current?.sessions.connected === true
  }

  /** Finds a working replica, and returns a location that covers every acknowledged command. */
  readonly locate = async (): Promise<Location> => (await this.connect()).location

  private async connect() {
    if (this.cluster === undefined) {
      const cluster = await this.chooseCluster()
      this.cluster ??= cluster
    }
    const all = new Set([...this.options.addresses, ...this.members])
    for (const [address, { sessions }] of this.connections)
      if (!all.has(address) && !sessions.connected) this.connections.delete(address)
    const candidates = this.isConnected ? [this.current!.address] : [...all]
    try {
      const first = Promise.any(candidates.map((address) => this.describe(address)))
      const found = await (this.isConnected ? this.current!.stalls.watch(first) : first)
      this.current = found.connection
      return found
    } catch (error) {
      this.current = undefined
      throw toConnectError(
        candidates,
        (error as AggregateError).errors,
        candidates.length === all.size
      )
    }
  }

  /**
   * Returns the cluster of a majority of the addresses, or else the only cluster that responds. The
   * fastest response is not enough, because its address may be stale.
   */
  private async chooseCluster(): Promise<string> {
    const addresses = [...new Set(this.options.addresses)]
    const found = new Map<string, Array<string>>()
    const majority = Promise.withResolvers<never[]>()
    const asked = addresses.map(async (address) => {
      const { cluster } = await this.fetchDescription(address)
      found.set(cluster, [...(found.get(cluster) ?? []), address])
      if (2 * found.get(cluster)!.length > addresses.length) majority.resolve([])
    })
    const results = await Promise.race([majority.promise, Promise.allSettled(asked)])
    const clusters = [...found].sort(([, a], [, b]) => b.length - a.length)
    if (results.length === 0 || clusters.length === 1) return clusters[0]![0]
    const errors = results.flatMap((it) => (it.status === "rejected" ? [it.reason] : []))
    if (clusters.length === 0) throw toConnectError(addresses, errors, true)
    const list = clusters.map(([cluster, at]) => `${cluster} at ${at.join(", ")}`).join("; ")
    throw new Error(`"nodes" leads to different clusters: ${list}`)
  }

  /** @throws RejectedError if the replica belongs to another cluster, or as `fetchDescription` */
  private async describe(address: string) {
    const { connection, cluster, index, position, addresses } = await this.fetchDescription(address)
    if (cluster !== this.cluster) {
      const problem = `wrong cluster: this client uses ${this.cluster}, but found ${cluster}`
      throw new RejectedError(`${problem}; to use that one, connect again`, "failed_precondition")
    }
    this.members = addresses
    return { connection, location: { index: Number(index), position } }
  }

  /** @throws RejectedError if the replica rejects the credential or runs a different service */
  private async fetchDescription(address: string) {
    if (this.isClosed) throw new Error("client is closed")
    const { getTls, dial = dialHttp2 } = this.options
    const tls = getTls()
    const connection = this.connections.get(address) ?? {
      ...dial(address, tls),
      address,
      stalls: this.detectStalls(address)
    }
    this.connections.set(address, connection)
    const { service, ...description } = await connection.client
      .describe({}, { timeoutMs: TIMEOUT_MS })
      .catch((error: ConnectError) => {
        const hint = 'check "clientKey" or "tls"'
        if (getCode(error) === "permission_denied" || isCredentialFailure(error.rawMessage))
          throw new RejectedError(`${error.rawMessage}; ${hint}`, "unauthenticated")
        if (mayRequireTls(error)) throw new Error(`connection closed; ${hint}`)
        throw new Error(getCode(error) === "unimplemented" ? NOT_SERVING : error.rawMessage)
      })
    if (service !== this.options.service) {
      const problem = `wrong service: the group runs "${service}", not "${this.options.service}"`
      throw new RejectedError(`${problem}; check "nodes"`, "failed_precondition")
    }
    return { connection, ...description }
  }

  /** Sends an attempt once. If the promise rejects, the attempt may be executed at any time. */
  readonly execute = async ({ idempotencyKey, ...attempt }: Attempt): Promise<Reply> => {
    const connection = this.current!
    const request = {
      ...attempt,
      ...(idempotencyKey !== undefined && { idempotencyKey }),
      sinceIndex: BigInt(attempt.sinceIndex),
      cluster: this.cluster!,
      ...this.options.versions
    }
    try {
      const response = await connection.stalls.watch(
        connection.client.execute(request, { timeoutMs: TIMEOUT_MS })
      )
      const [{ outcome, leader }, index] = [response, Number(response.index)]
      if (leader !== "") this.follow(leader)
      if (outcome.case === "result") return { kind: "executed", index, result: outcome.value }
      if (outcome.case === "rejection") return { kind: "rejected", index, failure: outcome.value }
      if (outcome.case === "unknown") return { kind: "unknown", index, message: outcome.value }
      if (outcome.case === "expired") return { kind: "expired", index }
      return { kind: "unavailable", problem: this.leave(connection, outcome.value ?? "no outcome") }
    } catch (error) {
      const problem = this.leave(connection, (error as ConnectError).rawMessage)
      // A node applies its quotas before it runs the handler.
      if (getCode(error as ConnectError) === "resource_exhausted")
        return { kind: "unavailable", problem }
      throw new Error(problem)
    }
  }

  private detectStalls(address: string): StallDetector {
    return new StallDetector({
      probe: () => this.describe(address),
      probeOthers: () => {
        const all = [...new Set([...this.options.addresses, ...this.members])]
        return Promise.any(all.filter((it) => it !== address).map((it) => this.describe(it)))
      },
      onStall: () => {
        // On a slow link, a large request also delays the probe. Its retry gets the full timeout.
        if (performance.now() < this.abandonAtMs) return
        this.abandonAtMs = performance.now() + TIMEOUT_MS
        this.connections.get(address)?.sessions.destroy(new Error("replica is unresponsive"))
      }
    })
  }

  /** Stops using a replica after a failure, and returns a description of the failure. */
  private leave(connection: Connection, problem: string): string {
    if (this.current === connection) this.current = undefined
    return `${connection.address}: ${problem}`
  }

  private follow(leader: string): void {
    if (performance.now() < this.followAtMs || leader === this.current?.address) return
    this.followAtMs = performance.now() + FOLLOW_INTERVAL_MS
    this.describe(leader).then(
      ({ connection }) => (this.current = connection),
      () => {}
    )
  }

  /** Streams the feed until `signal` aborts. Without a position, it starts with the state. */
  async *openFeed(after: string | undefined, signal: AbortSignal): AsyncIterable<Change> {
    const { connection } = await this.connect()
    signal.throwIfAborted()
    const request = {
      ...this.options.versions,
      cluster: this.cluster!,
      ...(after !== undefined && { after })
    }
    const changes = connection.client.changes(request, { signal })[Symbol.asyncIterator]()
    try {
      for (;;) {
        // An idle feed looks just like one whose replica is partitioned, until it is probed.
        const { done, value } = await connection.stalls.watch(changes.next())
        if (done) return
        yield value
      }
    } catch (error) {
      if (getCode(error as ConnectError) === "failed_precondition")
        throw new RejectedError((error as ConnectError).rawMessage, 503)
      throw signal.aborted ? error : new Error(this.leave(connection, String(error)))
    }
  }

  readonly close = async (): Promise<void> => {
    this.isClosed = true
    this.current = undefined
    for (const { sessions } of this.connections.values()) sessions.destroy()
  }
}

/** @param isComplete whether every known address has been tried */
const toConnectError = (
  addresses: ReadonlyArray<string>,
  errors: ReadonlyArray<Error>,
  isComplete: boolean
): Error => {
  const message = errors.map(({ message }, i) => `${addresses[i]}: ${message}`).join("; ")
  // One misconfigured replica must not fail calls while the other replicas are restarting.
  if (!isComplete || !errors.every((it) => it instanceof RejectedError)) return new Error(message)
  return new RejectedError(`failed to connect: ${message}`, (errors[0] as RejectedError).code)
}

const getCode = ({ code }: ConnectError): Code | undefined => CODES[code - 1]

const NOT_SERVING = "the server is not a replica, or is waiting to join a group"

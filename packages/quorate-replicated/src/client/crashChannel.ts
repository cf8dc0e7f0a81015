/**
 * Connects a remote client to a group, with standard Connect calls.
 *
 * The client uses one replica at a time. Any replica can serve it, because a follower forwards
 * commands to the leader. The client moves to the leader to save that hop, and after a failure it
 * moves to the first replica that confirms that it can reach a quorum.
 *
 * Invariant: an attempt is sent only over a connection on which `Describe` has succeeded. A replica
 * that is down, or that belongs to another service, thus never puts the outcome of a call in doubt.
 */
import type { ConnectError } from "@connectrpc/connect"
import { Clients } from "../../../../gen/replicated/v1/clients_pb.ts"
import { CODES, type Code } from "../../../../src/base/errorCode.ts"
import { type DialTls, isCredentialFailure } from "../../../../src/platform-node/http2/tls.ts"
import { loadClient } from "../cluster/controlPlane.ts"
import { RejectedError } from "../errors.ts"
import {
  ATTEMPT_TIMEOUT_MS,
  type Attempt,
  type Channel,
  checkService,
  type Location,
  type Reply
} from "./channel.ts"
import { StallDetector } from "./stallDetector.ts"

export interface CrashChannelOptions {
  readonly service: string
  /** The version of the client's definition, or 0 if it has none. */
  readonly version: number
  readonly addresses: ReadonlyArray<string>
  /** Returns the credential, or `undefined` for plaintext. The same object is updated in place. */
  readonly getTls: () => DialTls | undefined
}

/** Exceeds the replica's own timeout, so that the client rarely has to cancel a request. */
const TIMEOUT_MS = ATTEMPT_TIMEOUT_MS + 500
const CONNECTION_IDLE_MS = 30_000
/** The minimum interval between attempts to move to the leader, which may be unreachable. */
const FOLLOW_INTERVAL_MS = 1_000

type Loaded = Awaited<ReturnType<typeof loadClient>>
type Connection = ReturnType<typeof openConnection> & { readonly stalls: StallDetector }

const openConnection = (loaded: Loaded, address: string, tls: DialTls | undefined) => {
  const { sessions, transport } = loaded.openRpcConnection(address, tls, CONNECTION_IDLE_MS)
  return { address, sessions, client: loaded.createClient(Clients, transport) }
}

export class CrashChannel implements Channel {
  private readonly options: CrashChannelOptions
  private readonly connections = new Map<string, Connection>()
  private current: Connection | undefined
  /** The addresses of the members, as a replica last reported them. */
  private members: ReadonlyArray<string> = []
  private followAtMs = 0
  private abandonAtMs = 0
  private isClosed = false

  constructor(options: CrashChannelOptions) {
    this.options = options
  }

  get isConnected(): boolean {
    return this.current?.sessions.connected === true
  }

  readonly locate = async (): Promise<Location> => (await this.connect()).location

  private async connect() {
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
      const errors: ReadonlyArray<Error> = (error as AggregateError).errors
      const message = errors.map(({ message }, i) => `${candidates[i]}: ${message}`).join("; ")
      // One misconfigured replica must not fail calls while the other replicas are restarting.
      const isFinal =
        errors.length === all.size && errors.every((it) => it instanceof RejectedError)
      if (!isFinal) throw new Error(message)
      throw new RejectedError(`failed to connect: ${message}`, (errors[0] as RejectedError).code)
    }
  }

  /** @throws RejectedError if the replica rejects the credential or runs a different service */
  private async describe(address: string) {
    const loaded = await loadClient()
    if (this.isClosed) throw new Error("client is closed")
    const tls = this.options.getTls()
    const connection = this.connections.get(address) ?? {
      ...openConnection(loaded, address, tls),
      stalls: this.detectStalls(address)
    }
    this.connections.set(address, connection)
    const { service, index, position, addresses } = await connection.client
      .describe({}, { timeoutMs: TIMEOUT_MS })
      .catch((error: ConnectError) => {
        const hint = 'check "clientKey" or "tls"'
        if (getCode(error) === "permission_denied" || isCredentialFailure(error.rawMessage))
          throw new RejectedError(`${error.rawMessage}; ${hint}`, "unauthenticated")
        if (loaded.mayRequireTls(error)) throw new Error(`connection closed; ${hint}`)
        throw new Error(getCode(error) === "unimplemented" ? NOT_SERVING : error.rawMessage)
      })
    checkService(service, this.options.service)
    this.members = addresses
    return { connection, location: { index: Number(index), position } }
  }

  readonly execute = async ({ idempotencyKey, ...attempt }: Attempt): Promise<Reply> => {
    const connection = this.current!
    const request = {
      ...attempt,
      ...(idempotencyKey !== undefined && { idempotencyKey }),
      sinceIndex: BigInt(attempt.sinceIndex),
      version: this.options.version
    }
    try {
      const response = await connection.stalls.watch(
        connection.client.execute(request, { timeoutMs: TIMEOUT_MS })
      )
      const [{ outcome, leader }, index] = [response, Number(response.index)]
      if (leader !== "") this.follow(leader)
      if (outcome.case === "result") return { kind: "executed", index, result: outcome.value }
      if (outcome.case === "rejection") return { kind: "rejected", index, failure: outcome.value }
      if (outcome.case === "expired") return { kind: "expired", index }
      return { kind: "unavailable", problem: this.leave(connection, "replica is shutting down") }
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

  async *openFeed(after: string | undefined, signal: AbortSignal) {
    const { connection } = await this.connect()
    signal.throwIfAborted()
    try {
      yield* connection.client.changes(after === undefined ? {} : { after }, { signal })
    } catch (error) {
      throw signal.aborted ? error : new Error(this.leave(connection, String(error)))
    }
  }

  readonly close = async (): Promise<void> => {
    this.isClosed = true
    this.current = undefined
    for (const { sessions } of this.connections.values()) sessions.destroy()
  }
}

const getCode = ({ code }: ConnectError): Code | undefined => CODES[code - 1]

const NOT_SERVING = "the server is not a replica, or is waiting to join a group"

/**
 * The client of the `Inspection` service, from which the `state` and `backup` commands read.
 *
 * It makes standard Connect calls, authenticated by the shared secret or by TLS certificates.
 */

import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect"
import {
  type ExecutedCommand,
  Inspection,
  Role,
  type StateChunk,
  type StateInfo
} from "../gen/replicated/v1/inspection_pb.ts"
import {
  CommandError,
  formatNetworkError,
  formatSystemError,
  makeRpcTransport,
  resolveDialTls,
  type TlsFlags,
  UsageError
} from "../internal/cli.ts"
import { type DialTls, mayRequireTls } from "../internal/node.ts"

export const ENDPOINT_HELP = 'The HOST:PORT of any replica, as it appears in the "nodes" option'

/** @throws UsageError unless `address` is a valid `host:port` */
export const checkAddress = (address: string): void => {
  if (!/^[^\s/]+:\d+$/.test(address) || !URL.canParse(`http://${address}`))
    throw new UsageError(`invalid address "${address}": expected the HOST:PORT of a replica`)
}

export interface StateSnapshot {
  readonly info: StateInfo
  /** The selected part of the state, encoded by `encodeState`. */
  readonly state: AsyncIterable<Uint8Array>
}

interface Selection {
  /** The keys that lead to a part of the state. Default: the whole state. */
  readonly path?: ReadonlyArray<string>
  /** Truncates a collection to its first entries. Default: all entries. */
  readonly entriesMax?: number | undefined
  /** The address of the replica. Default: the address of the source. */
  readonly at?: string
  /** Fails unless a quorum confirms that the replica is up to date. Default: only warns. */
  readonly linearizable?: boolean
}

export class Inspector {
  readonly address: string
  private readonly tls: DialTls | undefined

  /** @throws CommandError */
  constructor(address: string, flags: TlsFlags) {
    checkAddress(address)
    this.address = address
    this.tls = resolveDialTls(flags)
  }

  /** Returns a replica's status and a summary of its state. @throws CommandError */
  describe(at = this.address): Promise<StateInfo> {
    return this.stream({ entriesMax: 0, at }, async ({ info }) => info)
  }

  /**
   * Passes a consistent snapshot to `use` piece by piece, with backpressure. The request is
   * canceled when `use` settles.
   * @throws CommandError
   */
  async stream<A>(
    { path = [], entriesMax, at = this.address, linearizable = false }: Selection,
    use: (snapshot: StateSnapshot) => Promise<A>
  ): Promise<A> {
    const query = { path: [...path], ...(entriesMax !== undefined && { entriesMax }) }
    const request = new AbortController()
    const timer = setTimeout(() => request.abort(TIMEOUT_ERROR), RESPONSE_TIMEOUT_MS)
    const { signal } = request
    const pieces = this.read(at, (connection) => connection.getState(query, { signal }))
    try {
      const { value: first } = await pieces.next().finally(() => clearTimeout(timer))
      const info = first?.info
      if (info === undefined)
        throw new CommandError(`${at} closed the stream before sending its state; try again`)
      if (info.role === Role.PARTITIONED && linearizable)
        throw new CommandError(
          `${at} cannot reach a quorum, so its state may be stale: use another replica`
        )
      if (!info.found) throw new CommandError(await this.describeMissing(path, at))
      if (info.role === Role.PARTITIONED && at === this.address) this.warn(info)
      return await use({ info, state: streamBytes(pieces) })
    } finally {
      request.abort()
      await pieces.return()
    }
  }

  /** Warns once, on standard error, so that the warning is visible even when output is piped. */
  private warn({ address, timeMs }: StateInfo): void {
    if (this.isWarned) return
    this.isWarned = true
    const last = new Date(timeMs).toISOString()
    process.stderr.write(
      `Warning: ${address} cannot reach a quorum, so its state may be stale (last command: ` +
        `${last}); use another replica.\n`
    )
  }
  private isWarned = false

  private async describeMissing(path: ReadonlyArray<string>, at: string): Promise<string> {
    const [name] = path
    const { parts } = await this.describe(at)
    if (parts.some((part) => part.name === name))
      return (
        `key not found in ${name}: ${path.slice(1).join(" ")}; ` +
        `to list the entries, run: quorate-replicated state ${at} ${name}`
      )
    return (
      `unknown state field "${name}": ` +
      `expected one of ${parts.map((part) => part.name).join(", ")}`
    )
  }

  /**
   * Yields each command that is executed from now on.
   * @throws CommandError if the stream fails
   */
  async *follow(): AsyncGenerator<ExecutedCommand, void> {
    const request = new AbortController()
    try {
      yield* this.read(this.address, (connection) =>
        connection.watch({}, { signal: request.signal })
      )
    } finally {
      request.abort()
    }
  }

  private async *read<A>(
    at: string,
    items: (connection: Client<typeof Inspection>) => AsyncIterable<A>
  ): AsyncGenerator<A, void> {
    try {
      yield* items(createClient(Inspection, makeRpcTransport(at, this.tls)))
    } catch (error) {
      throw error instanceof CommandError
        ? error
        : new CommandError(`${at}: ${describeError(error)}`)
    }
  }
}

async function* streamBytes(pieces: AsyncIterable<StateChunk>): AsyncGenerator<Uint8Array, void> {
  for await (const { bytes } of pieces) yield bytes
}

/**
 * A partitioned replica tries to reach a quorum for `STALENESS_MS_MAX` before it responds, so this
 * timeout must be longer than that.
 */
const RESPONSE_TIMEOUT_MS = 10_000
const TIMEOUT_ERROR = new ConnectError("timed out", Code.DeadlineExceeded)

export const describeError = (error: unknown): string => {
  if (!(error instanceof ConnectError)) return formatSystemError(error)
  const { cause, code, rawMessage } = error
  if (code === Code.DeadlineExceeded) return "timed out waiting for a response"
  if (mayRequireTls(error)) return NO_TLS
  if (rawMessage === "Protocol error") return NOT_HTTP2
  return cause === undefined ? rawMessage : formatNetworkError(cause)
}
const NOT_HTTP2 =
  'the server uses HTTP/1; use an address from "nodes", not the address of your web server'
const NO_TLS =
  "the replica closed the connection and may require TLS; " +
  "set QUORATE_SECRET, or pass --ca, --cert and --cert-key"

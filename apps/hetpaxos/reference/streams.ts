/**
 * The reference implementation's transport: a bidirectional gRPC stream over HTTP/2 without TLS.
 * Each side first sends every message that it knows, so reconnecting recovers any lost messages.
 */
import { EventEmitter, once } from "node:events"
import { createServer, type ServerHttp2Session } from "node:http2"
import type { AddressInfo } from "node:net"
import { setTimeout } from "node:timers/promises"
import { Code, ConnectError, type ConnectRouter, createClient } from "@connectrpc/connect"
import { connectNodeAdapter, createGrpcTransport } from "@connectrpc/connect-node"
import { type ConsensusMessage, Acceptor as Service } from "../../../gen/hetpaxosref/messages_pb.ts"
import { makeDialOptions } from "../../../src/platform-node/http2/controlTransport.ts"
import { type Acceptor, Connection, type Entry, MESSAGES_MAX } from "./acceptor.ts"
import type { Address } from "./config.ts"
import { type Message, readMessage } from "./message.ts"

const CONNECTIONS_MAX = 100
/** The size limit lets a message reference every stored message, at 38 bytes per reference. */
const READ_OPTIONS = {
  readMaxBytes: 38 * MESSAGES_MAX + 200,
  binaryOptions: { readUnknownFields: false }
}
/**
 * The time that peers get to observe the end of a stream before its connection is closed. If the
 * connection closed first, a Rust acceptor would spin on the broken stream indefinitely.
 */
const CLOSE_GRACE_MS = 50
/** The time between two attempts to reach an acceptor. */
const REDIAL_MS = 500
/** The longest delay that a Node.js timer supports. */
const TIMER_MS_MAX = 2 ** 31 - 1

type HostPort = Pick<Address, "hostname" | "port">

/** Node.js and the reference write IPv6 addresses differently: `::1` and `[::1]`. */
const getHost = ({ hostname }: HostPort): string => hostname.replace(/^\[(.*)\]$/, "$1")

const waitUntil = async (atMs: number, end: AbortSignal): Promise<void> => {
  while (Date.now() < atMs) {
    const waitMs = Math.min(atMs - Date.now(), TIMER_MS_MAX)
    await setTimeout(waitMs, undefined, { signal: end })
  }
}

export class Streams {
  private readonly acceptor: Acceptor
  private readonly events = new EventEmitter().setMaxListeners(0)
  private readonly stop: AbortSignal
  /** Closes the connections shortly after `stop` has ended their streams. */
  private readonly forceClose: AbortSignal

  /** @param stop ends all streams */
  constructor(acceptor: Acceptor, stop: AbortSignal) {
    this.acceptor = acceptor
    this.stop = stop
    const cut = new AbortController()
    this.forceClose = cut.signal
    stop.addEventListener("abort", () => {
      // Wake the readers of `messages`, so that they end.
      this.events.emit("news")
      void setTimeout(CLOSE_GRACE_MS).then(() => cut.abort())
    })
  }

  /** The known messages, in causal order. */
  get known(): ReadonlyArray<Entry> {
    return this.acceptor.known
  }

  /** Delivers a local or remote message. Returns false if the connection's buffer is full. */
  receive(message: Message, from = new Connection()): boolean {
    const hasRoom = this.acceptor.receive(message, from)
    this.events.emit("news")
    return hasRoom
  }

  /** Yields all known messages and then each new message, until `end` or `stop` is aborted. */
  async *messages(end = this.stop): AsyncGenerator<Entry> {
    for (let next = 0; !this.stop.aborted && !end.aborted;) {
      const entry = this.known[next]
      if (entry === undefined) await once(this.events, "news", { signal: end }).catch(() => {})
      else {
        next++
        yield entry
      }
    }
  }

  /** Listens on the address and returns the bound port. */
  async listen(address: HostPort): Promise<number> {
    const routes = (router: ConnectRouter): unknown =>
      router.service(Service, {
        streamConsensusMessages: (bodies, { signal }) => {
          if (this.acceptor.connections.size >= CONNECTIONS_MAX)
            throw new ConnectError("too many connections", Code.ResourceExhausted)
          const ended = new AbortController()
          if (signal.aborted) ended.abort()
          signal.addEventListener("abort", () => ended.abort())
          // A learner half-closes its stream immediately and continues to read.
          this.receiveAll(bodies, signal).catch(() => ended.abort())
          return this.sendAll(ended.signal)
        }
      })
    const server = createServer(connectNodeAdapter({ routes, ...READ_OPTIONS }))
    server.listen(address.port, getHost(address))
    await once(server, "listening")
    const sessions = new Set<ServerHttp2Session>()
    server.on("session", (session) => {
      sessions.add(session)
      session.once("close", () => sessions.delete(session))
    })
    this.stop.addEventListener("abort", () => server.close())
    this.forceClose.addEventListener("abort", () => {
      for (const session of sessions) session.destroy()
    })
    return (server.address() as AddressInfo).port
  }

  /** Maintains a stream to an acceptor, redialing until `stop` is aborted. */
  async dial(address: HostPort): Promise<void> {
    // The reference implementation rejects the `:authority` that Node.js sends for IPv6 addresses.
    const baseUrl = `http://localhost:${address.port}`
    const transport = createGrpcTransport({
      ...makeDialOptions(`${address.hostname}:${address.port}`, undefined, baseUrl),
      ...READ_OPTIONS
    })
    const client = createClient(Service, transport)
    while (!this.stop.aborted) {
      const broken = new AbortController()
      const bodies = client.streamConsensusMessages(this.sendAll(broken.signal), {
        signal: this.forceClose
      })
      await this.receiveAll(bodies, this.stop).catch(() => {})
      broken.abort()
      await setTimeout(REDIAL_MS, undefined, { signal: this.stop }).catch(() => {})
    }
  }

  private async *sendAll(end: AbortSignal): AsyncGenerator<ConsensusMessage> {
    for await (const { message } of this.messages(end)) yield message.body
  }

  /** Delivers a stream's messages. Fails if the stream breaks or its buffer overflows. */
  private async receiveAll(
    bodies: AsyncIterable<ConsensusMessage>,
    end: AbortSignal
  ): Promise<void> {
    const connection = new Connection()
    this.acceptor.connections.add(connection)
    try {
      for await (const body of bodies) {
        const message = readMessage(body)
        if (message === undefined) continue
        // A future-dated proposal blocks only the stream on which it arrived.
        if (message.ballot !== undefined) await waitUntil(message.ballot.atMs, end)
        if (!this.receive(message, connection))
          throw new Error("too many messages are waiting for their dependencies")
      }
    } finally {
      this.acceptor.connections.delete(connection)
    }
  }
}

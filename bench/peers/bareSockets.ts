/**
 * A hand-written Paxos that exchanges the messages of the `paxos` benchmark over bare TCP sockets.
 * It omits recovery, sessions, elections and typed messages, so it shows how far Quorate is from
 * the best that Node.js can achieve on this machine.
 *
 * A frame consists of its total length (4 bytes), its kind (1 byte), a call or batch number
 * (4 bytes) and a body.
 */
import { constants, openSync, write } from "node:fs"
import { connect, createServer, type Socket } from "node:net"
import { setTimeout as sleep } from "node:timers/promises"
import { defineSystem } from "quorate/bench"
import type { Placement } from "../harness/experiment.ts"

const HEADER_BYTES = 9
/** The maximum number of batches that the leader keeps in flight, as in apps/paxos. */
const INFLIGHT_MAX = 8
const KEYS = 1000
/** At this size, a replica wraps around to the start of its file, in place of log compaction. */
const FILE_BYTES_MAX = 2 ** 26

const REQUEST = 0
const REPLY = 1
const PROPOSAL = 2
const VOTE = 3

type FrameHandler = (kind: number, number: number, body: Buffer) => void

const encodeFrame = (kind: number, number: number, body: Uint8Array): Buffer => {
  const bytes = Buffer.allocUnsafe(HEADER_BYTES + body.length)
  bytes.writeUInt32LE(bytes.length, 0)
  bytes[4] = kind
  bytes.writeUInt32LE(number, 5)
  bytes.set(body, HEADER_BYTES)
  return bytes
}
const EMPTY = new Uint8Array(0)

/** Calls `onFrame` for each complete frame, and `afterChunk` once per chunk from the socket. */
const readFrames = (socket: Socket, onFrame: FrameHandler, afterChunk: () => void): Socket => {
  let rest: Buffer = Buffer.alloc(0)
  socket.on("error", () => {})
  socket.on("data", (chunk: Buffer) => {
    const bytes = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    let offset = 0
    while (bytes.length - offset >= HEADER_BYTES) {
      const end = offset + bytes.readUInt32LE(offset)
      if (end > bytes.length) break
      onFrame(
        bytes[offset + 4]!,
        bytes.readUInt32LE(offset + 5),
        bytes.subarray(offset + HEADER_BYTES, end)
      )
      offset = end
    }
    rest = bytes.subarray(offset)
    afterChunk()
  })
  return socket
}

const parseAddress = (address: string) => {
  const { hostname, port } = new URL(`tcp://${address}`)
  return { host: hostname, port: Number(port) }
}

const listen = (address: string, accept: (socket: Socket) => void): Promise<void> =>
  new Promise((resolve) => {
    createServer({ noDelay: true }, accept).listen(parseAddress(address), resolve)
  })

/**
 * Retries until the other process is listening. `noDelay` disables Nagle's algorithm, which could
 * otherwise hold a message for 40 ms until the previous segment is acknowledged.
 */
const dial = async (address: string): Promise<Socket> => {
  for (;;) {
    const socket = connect({ ...parseAddress(address), noDelay: true })
    const isOpen = await new Promise<boolean>((resolve) => {
      socket.once("connect", () => resolve(true))
      socket.once("error", () => resolve(false))
    })
    if (isOpen) return socket
    await sleep(20)
  }
}

/** Buffers frames so that each flush needs only one write per socket. */
class Outbox {
  private frames: Array<Buffer> = []

  add(kind: number, number: number, body: Uint8Array = EMPTY): void {
    this.frames.push(encodeFrame(kind, number, body))
  }
  flush(sockets: Iterable<Socket>): void {
    if (this.frames.length === 0) return
    const bytes = this.frames.length === 1 ? this.frames[0]! : Buffer.concat(this.frames)
    this.frames = []
    for (const socket of sockets) socket.write(bytes)
  }
}

/** Creates a client that sends each request to all nodes and waits for the first reply. */
const connectClient = async ({ addresses, payloadBytes }: Placement) => {
  const body = Buffer.alloc(1 + payloadBytes, "a")
  const waiting = new Map<number, (failed: boolean) => void>()
  const outbox = new Outbox()
  let lastCall = 0
  const sockets = await Promise.all(addresses.map(dial))
  const flush = (): void => outbox.flush(sockets)
  const onReply: FrameHandler = (_, number) => {
    const done = waiting.get(number)
    waiting.delete(number)
    done?.(false)
  }
  for (const socket of sockets) readFrames(socket, onReply, flush)
  const operation = (done: (failed: boolean) => void): void => {
    waiting.set(++lastCall, done)
    outbox.add(REQUEST, lastCall, body)
    process.nextTick(flush)
  }
  await new Promise<void>((resolve) => operation(() => resolve()))
  return operation
}

/**
 * A replica of a key-value map, with node 1 as the permanent leader. A vote for a batch also counts
 * for all earlier batches, so each node broadcasts the number of the last batch that it has
 * persisted.
 */
class Replica {
  readonly peers: Array<Socket> = []
  private readonly id: number
  private readonly isLeader: boolean
  private readonly quorum: number
  private readonly disk: number
  private readonly map = new Map<number, string>()
  private client: Socket | undefined
  private readonly outbox = new Outbox()
  private readonly replies = new Outbox()
  /** The encoded requests that the leader has not proposed yet. */
  private unproposed: Array<Buffer> = []
  private readonly batches = new Map<number, Buffer>()
  private proposed = 0
  private applied = 0
  /** The last batch that each node has voted for. */
  private readonly votes: Array<number>
  private toWrite: Array<Buffer> = []
  /** The number of the last batch that was queued for writing. */
  private lastQueued = 0
  private isWriting = false
  private writtenTo = 0

  constructor({ addresses, directory }: Placement, id: number) {
    const { O_WRONLY, O_CREAT, O_DSYNC = 0 } = constants
    this.disk = openSync(`${directory}/baseline-${id}`, O_WRONLY | O_CREAT | O_DSYNC)
    this.id = id
    this.isLeader = id === 1
    this.quorum = Math.floor(addresses.length / 2) + 1
    this.votes = addresses.map(() => 0)
  }

  accept(socket: Socket): void {
    const onFrame: FrameHandler = (kind, number, body) => {
      if (kind === REQUEST) {
        this.client = socket
        if (this.isLeader) this.unproposed.push(encodeFrame(REQUEST, number, body))
      } else if (kind === PROPOSAL) this.storeBatch(number, body)
      else this.votes[body[0]! - 1] = number
    }
    readFrames(socket, onFrame, () => this.turn())
  }

  private storeBatch(number: number, batch: Buffer): void {
    this.batches.set(number, batch)
    this.toWrite.push(batch)
    this.lastQueued = number
  }

  private turn(): void {
    this.apply(this.votes.toSorted((a, b) => b - a)[this.quorum - 1]!)
    if (
      this.isLeader &&
      this.unproposed.length > 0 &&
      this.proposed - this.applied < INFLIGHT_MAX
    ) {
      const batch = Buffer.concat(this.unproposed)
      this.unproposed = []
      this.outbox.add(PROPOSAL, ++this.proposed, batch)
      this.storeBatch(this.proposed, batch)
    }
    this.outbox.flush(this.peers)
    this.write()
  }

  private write(): void {
    if (this.isWriting || this.toWrite.length === 0) return
    this.isWriting = true
    const upTo = this.lastQueued
    const bytes = Buffer.concat(this.toWrite)
    this.toWrite = []
    const from = this.writtenTo < FILE_BYTES_MAX ? this.writtenTo : 0
    this.writtenTo = from + bytes.length
    write(this.disk, bytes, 0, bytes.length, from, (error) => {
      if (error !== null) throw error
      this.isWriting = false
      this.votes[this.id - 1] = upTo
      this.outbox.add(VOTE, upTo, Uint8Array.of(this.id))
      this.turn()
    })
  }

  private apply(decided: number): void {
    while (this.applied < decided) {
      const batch = this.batches.get(this.applied + 1)
      if (batch === undefined) break
      this.batches.delete(++this.applied)
      for (let at = 0; at < batch.length; at += batch.readUInt32LE(at)) {
        const number = batch.readUInt32LE(at + 5)
        const end = at + batch.readUInt32LE(at)
        this.map.set(number % KEYS, batch.toString("latin1", at + HEADER_BYTES, end))
        this.replies.add(REPLY, number)
      }
    }
    if (this.client !== undefined) this.replies.flush([this.client])
  }
}

export const baselinePaxos = defineSystem({
  serve: async (settings) => {
    const { id } = settings
    const replica = new Replica(settings, id)
    await listen(settings.listen, (socket) => replica.accept(socket))
    replica.peers.push(...(await Promise.all(settings.addresses.toSpliced(id - 1, 1).map(dial))))
  },
  connect: connectClient
})

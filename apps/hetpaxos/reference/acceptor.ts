/** An acceptor among those of the reference, without its network. */
import type { Message } from "./message.ts"
import {
  deriveFacts,
  type Facts,
  type KnownMessage,
  type Learners,
  makeProposalFacts
} from "./predicates.ts"

/**
 * A process takes no more messages than these, and the reference any number. Each keeps the set of
 * all before it: about 130 MB. A ballot of four acceptors has 13 messages.
 */
export const MESSAGES_MAX = 3_000
/** The most hashes in the waiting messages of one connection: about 10 MB. */
const WAITING_REFS_MAX = 60_000

/** The messages of one connection that name others which have not come. */
export class Connection {
  /** By the hash of a message that has not come. */
  private readonly waiting = new Map<string, Array<Message>>()
  private refs = 0

  /** Returns false if the connection has too many waiting messages already. */
  wait(missing: string, message: Message): boolean {
    if (this.refs + message.refs.length > WAITING_REFS_MAX) return false
    this.refs += message.refs.length
    const others = this.waiting.get(missing)
    if (others === undefined) this.waiting.set(missing, [message])
    else others.push(message)
    return true
  }

  /** Returns the messages that waited for this one. */
  release(hash: string): ReadonlyArray<Message> {
    const messages = this.waiting.get(hash) ?? []
    this.waiting.delete(hash)
    for (const { refs } of messages) this.refs -= refs.length
    return messages
  }
}

export interface AcceptorOptions {
  readonly learners: Learners
  /** Returns the rank of the acceptor that signed a message, or -1. */
  readonly findSigner: (message: Message) => number
  /** Absent: the process only listens, as learners and proposers do. */
  readonly signer?: {
    readonly rank: number
    readonly sign: (refs: ReadonlyArray<string>) => Message
  }
}

export interface Entry extends KnownMessage {
  readonly message: Message
}

export class Acceptor {
  /** In causal order: each message comes after those that it names. */
  readonly known: Array<Entry> = []
  readonly connections = new Set<Connection>()
  private readonly options: AcceptorOptions
  private readonly byHash = new Map<string, Entry>()
  /** The next own message names these: the last one, and all that came after it. */
  private readonly recent = new Set<Entry>()

  constructor(options: AcceptorOptions) {
    this.options = options
  }

  /**
   * Takes a message, or keeps it until all that it names has come. Drops it if it is not
   * well-formed. Returns false if too many messages of this connection wait: it must be closed. The
   * next connection to the same peer brings all messages again.
   */
  receive(message: Message, from: Connection): boolean {
    let next = this.known.length
    const hasRoom = this.process(message, from)
    // Others may have waited for what is new.
    for (; next < this.known.length; next++) {
      for (const connection of this.connections) {
        for (const one of connection.release(this.known[next]!.hash)) this.process(one, connection)
      }
    }
    return hasRoom
  }

  private process(message: Message, from: Connection): boolean {
    const { hash, ballot, refs } = message
    if (this.byHash.has(hash) || this.known.length >= MESSAGES_MAX) return true
    if (ballot !== undefined) {
      this.add(message, makeProposalFacts(ballot))
      return true
    }
    const missing = refs.find((ref) => !this.byHash.has(ref))
    if (missing !== undefined) return from.wait(missing, message)
    const { learners, findSigner } = this.options
    const signer = findSigner(message)
    const named = new Set(refs.map((ref) => this.byHash.get(ref)!))
    const findings = signer < 0 ? undefined : deriveFacts(learners, signer, named)
    if (findings !== undefined) this.add(message, findings)
    return true
  }

  private add(message: Message, findings: Facts): void {
    const entry = { ...findings, hash: message.hash, message }
    this.known.push(entry)
    this.byHash.set(message.hash, entry)
    const { learners, signer } = this.options
    if (signer === undefined) return
    this.recent.add(entry)
    // The acceptor signs what is new as soon as that makes a message.
    const own = deriveFacts(learners, signer.rank, this.recent)
    if (own === undefined) return
    const refs = Array.from(this.recent, ({ hash }) => hash)
    this.recent.clear()
    this.add(signer.sign(refs), own)
  }
}

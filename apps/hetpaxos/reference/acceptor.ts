/**
 * An acceptor that is compatible with the Rust reference implementation, without networking. It
 * buffers each message until its references have arrived, adds it to the DAG if it is well-formed,
 * and signs a new message whenever its recent messages form a well-formed 1b or 2a.
 */
import type { Message } from "./message.ts"
import {
  deriveFacts,
  type Facts,
  type KnownMessage,
  type Learners,
  makeProposalFacts
} from "./predicates.ts"

/**
 * The maximum number of stored messages; the reference implementation has no limit. Each message
 * stores its entire causal past, which adds up to about 130 MB. One ballot with four acceptors
 * produces 13 messages.
 */
export const MESSAGES_MAX = 3_000
/** The maximum number of references in one connection's buffered messages: about 10 MB. */
const WAITING_REFS_MAX = 60_000

/** Buffers the messages of one connection whose references have not all arrived. */
export class Connection {
  /** The buffered messages, keyed by the hash of a missing reference. */
  private readonly waiting = new Map<string, Array<Message>>()
  private refs = 0

  /** Buffers a message until `missing` arrives. Returns false if the buffer is full. */
  wait(missing: string, message: Message): boolean {
    if (this.refs + message.refs.length > WAITING_REFS_MAX) return false
    this.refs += message.refs.length
    const others = this.waiting.get(missing)
    if (others === undefined) this.waiting.set(missing, [message])
    else others.push(message)
    return true
  }

  /** Removes and returns the messages that were waiting for this hash. */
  release(hash: string): ReadonlyArray<Message> {
    const messages = this.waiting.get(hash) ?? []
    this.waiting.delete(hash)
    for (const { refs } of messages) this.refs -= refs.length
    return messages
  }
}

export interface AcceptorOptions {
  readonly learners: Learners
  /** Returns the rank of the message's signer, or -1 if unknown. */
  readonly findSigner: (message: Message) => number
  /** Absent for learners and proposers, which never sign messages. */
  readonly signer?: {
    readonly rank: number
    readonly sign: (refs: ReadonlyArray<string>) => Message
  }
}

export interface Entry extends KnownMessage {
  readonly message: Message
}

export class Acceptor {
  /** The well-formed messages in causal order: each message follows its references. */
  readonly known: Array<Entry> = []
  readonly connections = new Set<Connection>()
  private readonly options: AcceptorOptions
  private readonly byHash = new Map<string, Entry>()
  /** The references for this acceptor's next message: its last message and all later arrivals. */
  private readonly recent = new Set<Entry>()

  constructor(options: AcceptorOptions) {
    this.options = options
  }

  /**
   * Processes a message, or buffers it until its references have arrived. A message that is not
   * well-formed is dropped. Returns false if the connection's buffer is full, in which case the
   * caller must close the connection. The peer resends all messages on the next connection.
   */
  receive(message: Message, from: Connection): boolean {
    let next = this.known.length
    const hasRoom = this.process(message, from)
    // Each new message may unblock buffered messages on any connection.
    for (; next < this.known.length; next++) {
      for (const connection of this.connections) {
        for (const ready of connection.release(this.known[next]!.hash))
          this.process(ready, connection)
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
    const parents = new Set(refs.map((ref) => this.byHash.get(ref)!))
    const facts = signer < 0 ? undefined : deriveFacts(learners, signer, parents)
    if (facts !== undefined) this.add(message, facts)
    return true
  }

  private add(message: Message, facts: Facts): void {
    const entry = { ...facts, hash: message.hash, message }
    this.known.push(entry)
    this.byHash.set(message.hash, entry)
    const { learners, signer } = this.options
    if (signer === undefined) return
    this.recent.add(entry)
    // Sign the recent messages as soon as they form a well-formed message.
    const nextFacts = deriveFacts(learners, signer.rank, this.recent)
    if (nextFacts === undefined) return
    const refs = Array.from(this.recent, ({ hash }) => hash)
    this.recent.clear()
    this.add(signer.sign(refs), nextFacts)
  }
}

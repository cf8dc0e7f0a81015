/**
 * Verifies the signatures of incoming messages, and of the proofs nested in them, before they reach
 * the engine.
 *
 * Verification may be asynchronous, so each sender has a queue that preserves the order of its
 * messages. Each sender's signatures form a separate batch, so that one sender cannot hold up
 * another. A message with an invalid signature is still delivered, but is marked `forged` so that
 * the engine can reject it.
 *
 * A threshold certificate takes about 50 times as long to verify as an Ed25519 signature. Each
 * member therefore has only one in flight, and so do all clients together, whose accounts take
 * turns. No number of clients can then put more than one verification ahead of this node's coins.
 *
 * Invariant: a member's message is never dropped while its link is open, because the member would
 * not send it again. The queue is instead bounded by withholding flow-control credit.
 */

import { assert } from "../../base/assert.ts"
import { DECODED } from "../../base/binary.ts"
import { Fifo } from "../../base/fifo.ts"
import type { Limits } from "../../base/limits.ts"
import { type Memory, OVERHEAD } from "../../base/memory.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { VerifyJob } from "../../base/ports.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import { toRootJob } from "../../wire/merkleBatch.ts"
import type { ClientMessage, MethodId } from "../../wire/messages/message.ts"
import type { ProofVerifier } from "../../wire/messages/signedMessage.ts"
import {
  type GroupKeys,
  isThresholdSignature,
  type Keyring,
  makePhaseJob,
  makeProofJobs,
  makeRequestJobs
} from "../../wire/signedBytes.ts"
import { WORK } from "../accounts.ts"
import type { Position } from "../engine/types/directive.ts"
import { getInputBytes, type IncomingInput, type Route } from "../engine/types/input.ts"
import { collectProofs, SIGNATURES_PER_MESSAGE_MAX } from "../engine/types/nestedProofs.ts"
import { fitsMethod, type MethodSpec } from "../engine/types/protocol.ts"
import { isSameJob, SessionOwnerCache, VerifiedCache } from "./verifiedCache.ts"

interface PendingMessage {
  readonly input: IncomingInput
  readonly bytes: number
  /** The number of signatures that have not been verified yet. */
  remaining: number
  forged: boolean
}
interface PendingJob {
  readonly waiting: PendingMessage
  readonly job: VerifyJob
}
interface Sender {
  /** The account that pays for the queue, unless the sender is a member. */
  readonly client: string | undefined
  readonly queue: Fifo<PendingMessage>
  bytes: number
  /** The signatures to verify in the next batch. */
  due: Array<PendingJob>
}
interface ThresholdJob extends PendingJob {
  readonly from: number
  readonly sender: Sender
}
/** The threshold signatures of the senders that share one verification in flight. */
interface Turns {
  /** By account, in the order of their turns. A client gains nothing from more connections. */
  readonly queues: Map<string | undefined, Fifo<ThresholdJob>>
  isBusy: boolean
}

/** The estimated overhead of a member's queued message. */
const EXTRA_BYTES = 64
const NO_JOBS: ReadonlyArray<VerifyJob> = []

export interface BatchVerifierOptions {
  readonly limits: Limits
  readonly memory: Memory
  readonly keyring: Keyring
  readonly system: QuorumSystem
  readonly methods: ReadonlyMap<MethodId, MethodSpec>
  /**
   * Receives each sender's messages in order. Those with invalid signatures are marked `forged`.
   */
  readonly deliver: (input: IncomingInput) => void
}

export class BatchVerifier {
  /** The number of queued messages. */
  waiting = 0
  /** See {@link takeWork}. */
  private work = 0
  private readonly options: BatchVerifierOptions
  private readonly senders = new Map<number, Sender>()
  /** Keyed by member ID, or 0 for all clients. An entry is kept when its sender reconnects. */
  private readonly turns = new Map<NodeId, Turns>()
  private readonly verified: VerifiedCache
  private readonly keys: GroupKeys

  constructor(options: BatchVerifierOptions) {
    this.options = options
    this.verified = new VerifiedCache(options.limits.verifiedBytesMax)
    const { scope, keys, threshold, isListed } = options.keyring
    const { ownsSession } = new SessionOwnerCache(scope, isListed)
    this.keys = { scope, keys, ownsSession, thresholdKeys: threshold?.keys, system: options.system }
  }

  /**
   * Queues a message. It is delivered immediately if it needs no verification and no earlier
   * message from the same sender is queued.
   *
   * @param from a member's node ID, or the negated route of a client
   * @param client the client's account
   * @returns false if that account is full
   */
  enqueue(from: number, input: IncomingInput, client?: string): boolean {
    const { varints } = DECODED
    const signed = this.collectJobs(input)
    this.work += WORK.varint * (DECODED.varints - varints)
    const forged = signed === undefined
    let sender = this.senders.get(from)
    const overhead =
      client === undefined ? EXTRA_BYTES : OVERHEAD.message * (1 + (signed?.length ?? 0))
    const bytes = overhead + getInputBytes(input)
    // Check the capacity first, so that a rejected message costs no hashing.
    const mayWait = sender !== undefined || (!forged && signed.length > 0)
    if (mayWait && client !== undefined && !this.options.memory.admit(client, "message", bytes))
      return false
    const jobs = this.findUnverified(signed ?? NO_JOBS)
    if (sender === undefined && jobs.length === 0) {
      this.options.deliver(forged ? markForged(input) : input)
      return true
    }
    if (sender === undefined) {
      sender = { client, queue: new Fifo(), bytes: 0, due: [] }
      this.senders.set(from, sender)
    }
    const waiting = { input, bytes, remaining: jobs.length, forged }
    sender.queue.push(waiting)
    this.charge(sender, 1, bytes)
    for (const job of jobs) {
      const previous = sender.due.at(-1)
      if (previous === undefined || !isSameJob(previous.job, job)) this.work += WORK.signature
      if (isThresholdSignature(job.signature)) this.queueThreshold({ from, sender, waiting, job })
      else sender.due.push({ waiting, job })
    }
    return true
  }

  /** Returns the work that has been done since the last call, in the units of accounts.ts. */
  takeWork(): number {
    const { work } = this
    this.work = 0
    return work
  }

  /** Verifies proofs that a handler has decoded itself, blocking until it is done. */
  readonly verifySync: ProofVerifier = (proofs, isShallow) => {
    const { verifier, threshold } = this.options.keyring
    const jobs = this.proofJobs({ proofs: () => proofs }, proofs, isShallow)
    if (jobs === undefined) return false
    return jobs.every((job) => {
      const root = toRootJob(job)
      this.work += WORK.hash
      if (this.verified.has(root)) return true
      this.work += WORK.signature
      const scheme = isThresholdSignature(root.signature) ? threshold!.scheme : verifier
      const isValid = scheme.verifySync(root)
      if (isValid) this.verified.add(root)
      return isValid
    })
  }

  /** Replaces each job with its signed Merkle root, and omits the roots that are known valid. */
  private findUnverified(jobs: ReadonlyArray<VerifyJob>): ReadonlyArray<VerifyJob> {
    const roots: Array<VerifyJob> = []
    this.work += WORK.hash * jobs.length
    for (const job of jobs) {
      const root = toRootJob(job)
      if (!this.verified.has(root)) roots.push(root)
    }
    return roots
  }

  private queueThreshold(pending: ThresholdJob): void {
    const { from, sender } = pending
    const turns = this.turns.get(Math.max(from, 0)) ?? { queues: new Map(), isBusy: false }
    this.turns.set(Math.max(from, 0), turns)
    const jobs = turns.queues.get(sender.client) ?? new Fifo<ThresholdJob>()
    jobs.push(pending)
    turns.queues.set(sender.client, jobs)
    this.verifyThreshold(turns)
  }

  /** Verifies one threshold signature of each account in turn, until none is left. */
  private verifyThreshold(turns: Turns): void {
    // A scheme may complete synchronously. Looping instead of recursing keeps the stack shallow.
    for (const [account, jobs] of turns.queues) {
      if (turns.isBusy) return
      turns.isBusy = true
      const { from, sender, waiting, job } = jobs.shift()!
      const isDropped = () => this.senders.get(from) !== sender
      let hasReturned = false
      const done = (isValid: boolean): void => {
        turns.isBusy = false
        turns.queues.delete(account)
        if (jobs.length > 0) turns.queues.set(account, jobs)
        waiting.remaining--
        if (isValid) this.verified.add(job)
        else waiting.forged = true
        if (!isDropped()) this.release(from, sender)
        if (hasReturned) this.verifyThreshold(turns)
      }
      // A message can hold thousands of certificates, so skip those that cannot change the result.
      if (waiting.forged || isDropped()) done(false)
      else if (this.verified.has(job)) done(true)
      else this.options.keyring.threshold!.scheme.verify(job, done)
      hasReturned = true
    }
  }

  /** Whether the member has queued so much that it must be granted no further credit. */
  isBacklogged(member: NodeId): boolean {
    return (this.senders.get(member)?.bytes ?? 0) > this.options.limits.peerInFlightBytesMax
  }

  /** Drops the waiting messages of a member whose connection has ended. */
  dropSender(from: number): void {
    const sender = this.senders.get(from)
    if (sender === undefined) return
    this.charge(sender, -sender.queue.length, -sender.bytes)
    this.senders.delete(from)
  }

  /** Starts verifying the messages that have arrived since the last call. */
  flush(): void {
    const batches = []
    for (const [from, sender] of this.senders) {
      if (sender.due.length === 0) continue
      batches.push({ from, sender, roots: groupByRoot(sender.due) })
      sender.due = []
    }
    const turnJobs = batches.reduce((sum, { roots }) => sum + roots.length, 0)
    for (const { from, sender, roots } of batches) {
      const done = (valid: ReadonlyArray<boolean>): void => {
        for (const [i, { root, due }] of roots.entries()) {
          const isValid = valid[i] === true
          if (isValid) this.verified.add(root)
          for (const { waiting } of due) {
            waiting.remaining--
            waiting.forged ||= !isValid
          }
        }
        if (this.senders.get(from) === sender) this.release(from, sender)
      }
      const jobs = roots.map(({ root }) => root)
      this.options.keyring.verifier.verify(jobs, done, turnJobs, sender.client ?? from)
    }
  }

  private charge(sender: Sender, count: number, bytes: number): void {
    sender.bytes += bytes
    this.waiting += count
    assert(sender.bytes >= 0 && this.waiting >= 0, "a released message must have been queued")
    if (sender.client !== undefined) this.options.memory.charge(sender.client, "messages", bytes)
  }

  private release(from: number, sender: Sender): void {
    const { queue } = sender
    for (let next = queue.peek(); next?.remaining === 0; next = queue.peek()) {
      queue.shift()
      this.charge(sender, -1, -next.bytes)
      this.options.deliver(next.forged ? markForged(next.input) : next.input)
    }
    if (queue.length === 0) this.senders.delete(from)
  }

  /** Returns the signatures to verify, or `undefined` if the message is certainly forged. */
  private collectJobs(input: IncomingInput): ReadonlyArray<VerifyJob> | undefined {
    if (input.kind === "cancel") return NO_JOBS
    const message = input.kind === "request" ? input.request : input.message
    const method = "method" in message ? this.options.methods.get(message.method) : undefined
    // The engine counts an oversized message as malformed.
    if (method === undefined || !("body" in message) || !fitsMethod(method, message.body))
      return NO_JOBS
    const outer = method.signed === true ? this.ownJobs(method, input) : NO_JOBS
    if (outer === undefined || method.proofs === undefined) return outer
    // The engine rejects any other kind of message for a phase.
    if (method.nested !== undefined && message.kind !== "phase") return outer
    const nested = this.nestedJobs(
      method,
      message.body,
      message.kind === "phase" ? message : undefined
    )
    return nested && (outer.length === 0 ? nested : [...outer, ...nested])
  }

  /** Returns the jobs that verify the message's own signature. */
  private ownJobs(method: MethodSpec, input: IncomingInput): ReadonlyArray<VerifyJob> | undefined {
    const { keys } = this
    if (input.kind === "message" && input.message.kind === "phase") {
      const { author = input.from, signature } = input.message
      if (signature === undefined) return undefined
      // thresholdSigner.ts verifies a share only if it has spoiled a combination.
      if (method.isThreshold === true) return isThresholdSignature(signature) ? NO_JOBS : undefined
      const job = makePhaseJob(keys, { ...input.message, author, signature })
      return job && [job]
    }
    if (input.kind !== "request" || input.request.proof === undefined) return undefined
    return makeRequestJobs(keys, input.request.session, input.request, input.request.proof)
  }

  /** Returns the jobs that verify the proofs nested in the message. */
  private nestedJobs(
    method: MethodSpec,
    body: Uint8Array,
    at: Position | undefined
  ): ReadonlyArray<VerifyJob> | undefined {
    let message: object
    try {
      message = method.input.decode(body)
    } catch {
      // The engine counts it as malformed.
      return NO_JOBS
    }
    return this.proofJobs(method, message, false, at)
  }

  private proofJobs(
    method: Pick<MethodSpec, "proofs">,
    message: object,
    isShallow = false,
    at?: Position
  ): ReadonlyArray<VerifyJob> | undefined {
    const { methods } = this.options
    const proofs = collectProofs(
      (id) => (isShallow ? undefined : methods.get(id)),
      method,
      message,
      SIGNATURES_PER_MESSAGE_MAX,
      at
    )
    if (proofs === undefined) return undefined
    const jobs: Array<VerifyJob> = []
    for (const proof of proofs) {
      const proofJobs = makeProofJobs(this.keys, proof)
      if (proofJobs === undefined) return undefined
      for (const job of proofJobs) jobs.push(job)
    }
    // `collectProofs` has counted each stop sign as only one signature.
    return jobs.length <= SIGNATURES_PER_MESSAGE_MAX ? jobs : undefined
  }
}

/** Groups consecutive identical jobs, so that each Merkle root is verified only once. */
const groupByRoot = (due: ReadonlyArray<PendingJob>) => {
  const roots: Array<{ readonly root: VerifyJob; readonly due: Array<PendingJob> }> = []
  for (const pending of due) {
    const root = pending.job
    const last = roots.at(-1)
    if (last !== undefined && isSameJob(last.root, root)) last.due.push(pending)
    else roots.push({ root, due: [pending] })
  }
  return roots
}

export const toIncomingInput = (
  atMs: number,
  route: Route,
  message: ClientMessage,
  client: string
): Exclude<IncomingInput, { kind: "message" }> => {
  switch (message.kind) {
    case "request":
      return { kind: "request", atMs, route, request: message, client }
    case "oneWay":
      return { kind: "oneWay", atMs, route, message, client }
    case "cancel": {
      const { session, index } = message
      return { kind: "cancel", atMs, route, session, index }
    }
  }
}

const markForged = (input: IncomingInput): IncomingInput => {
  if (input.kind === "cancel") return input
  return input.kind === "request"
    ? { ...input, request: { ...input.request, forged: true } }
    : ({ ...input, message: { ...input.message, forged: true } } as IncomingInput)
}

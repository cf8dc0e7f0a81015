/**
 * Collects everything that the engine produces while it processes one input.
 *
 * The engine performs no I/O. Its modules append WAL entries, messages, replies and reports here,
 * and `Engine.step` returns them to the host as plain data.
 *
 * Invariants:
 * - A step's WAL entries form one record, which precedes all of the step's other outputs.
 * - Effects and durability barriers draw their tokens from one increasing sequence.
 */

import { NO_BYTES } from "../../base/bytes.ts"
import { formatThrown } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { PeerMessage } from "../../wire/messages/message.ts"
import type { Evidence } from "../../wire/messages/signedMessage.ts"
import { InvalidStepError } from "./handlers/directives.ts"
import type { Fault, Output, ReportKind, ReportSubject } from "./types/output.ts"
import type { FinalReply } from "./types/reply.ts"
import type { WalEntry } from "./types/walRecord.ts"

// Each reason of an `ignore` directive becomes a metric label. A handler may build the reason from
// a peer's message, so without these limits a peer could create any number of labels.
const IGNORE_REASONS_MAX = 64
const IGNORE_REASON_LENGTH_MAX = 100

const NO_OUTPUTS: ReadonlyArray<Output> = []

export class Outbox {
  /** The number of dropped or rejected messages, by reason. */
  readonly counters: { [reason: string]: number } = {}
  /** A halted engine ignores all further inputs. */
  halted = false
  /** Whether any WAL entry has been added in this turn. `logHeard` resets it. */
  logged = false
  /** Whether this step has withdrawn a sent message. See `replacesSent` in {@link Output}. */
  replacesSent = false
  private readonly ignoreReasons = new Set<string>()
  private token = 0
  private entries: Array<WalEntry> = []
  private outputs: Array<Output> | undefined

  log(entry: WalEntry): void {
    this.logged = true
    this.entries.push(entry)
  }

  emit(output: Output): void {
    // Most steps have one output, and pushing onto an empty array would allocate room for 17.
    if (this.outputs === undefined) this.outputs = [output]
    else this.outputs.push(output)
  }

  send(peer: { readonly node: NodeId }, message: PeerMessage): void {
    this.emit({ kind: "send", to: peer.node, message })
  }

  /** Removes and returns the step's outputs, preceded by a `store` output if it logged entries. */
  takeOutputs(): ReadonlyArray<Output> {
    const { entries, outputs = NO_OUTPUTS, replacesSent } = this
    this.outputs = undefined
    this.replacesSent = false
    if (entries.length === 0) return outputs
    this.entries = []
    const record = { entries }
    const store: Output = replacesSent
      ? { kind: "store", record, replacesSent }
      : { kind: "store", record }
    return [store, ...outputs]
  }

  count(reason: string, times = 1): void {
    if (times > 0) this.counters[reason] = (this.counters[reason] ?? 0) + times
  }

  /** Counts an `ignore` directive under its reason, or under "ignored" if there are too many. */
  countIgnored(reason: string): void {
    const { ignoreReasons } = this
    const label = `ignored: ${reason.slice(0, IGNORE_REASON_LENGTH_MAX)}`
    if (ignoreReasons.size < IGNORE_REASONS_MAX) ignoreReasons.add(label)
    this.count(ignoreReasons.has(label) ? label : "ignored")
  }

  report(type: ReportKind, detail: string, about?: ReportSubject, thrown?: unknown): void {
    this.count(type)
    const cause = thrown !== undefined && { thrown }
    this.emit({ kind: "report", type, detail, ...(about && { about }), ...cause })
  }

  /**
   * Reports an exception from application code, and returns the reply for the call that it ends.
   * An exception's text may contain secrets, such as a connection string, so only the log receives
   * it. The caller does receive the text of an `InvalidStepError`, which the engine wrote.
   *
   * @param source the name of the handler or function that threw
   */
  reportThrow(source: string, thrown: unknown, about?: ReportSubject): FinalReply {
    const code = "handler_threw"
    if (thrown instanceof InvalidStepError) {
      const detail = `${source} ${thrown.message}`
      this.report(code, detail, about)
      return { code, detail, body: NO_BYTES }
    }
    this.report(code, `${source} threw: ${formatThrown(thrown)}`, about, thrown)
    return { code, detail: "internal error", body: NO_BYTES }
  }

  reportFault(of: NodeId, fault: Fault, evidence?: Evidence): void {
    this.emit({ kind: "fault", of, fault, ...(evidence && { evidence }) })
  }

  /** Stops the engine permanently, for example because the state machine or `evolve` threw. */
  halt(reason: string, thrown?: unknown): void {
    if (this.halted) return
    this.halted = true
    this.emit({ kind: "halt", reason, ...(thrown !== undefined && { thrown }) })
  }

  /** Returns a new token, which identifies the host's answer to an output. */
  nextToken(): number {
    return ++this.token
  }

  /** Asks the host to run an Effect, and returns the token that its `effectResult` will carry. */
  runEffect(effect: unknown): number {
    const token = this.nextToken()
    this.emit({ kind: "run", token, effect })
    return token
  }

  /**
   * Asks the host for a `durable` input once everything that has been logged so far is durable.
   * Returns the token that the input will carry.
   */
  barrier(): number {
    const token = this.nextToken()
    this.emit({ kind: "barrier", token })
    return token
  }
}

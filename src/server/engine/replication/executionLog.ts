/**
 * Keeps a replay faithful to history after the application's code has changed.
 *
 * A restart executes the logged commands again. If a bug has been fixed in the meantime, a command
 * that threw would now succeed, and could take what a later, acknowledged command was given. The
 * node therefore logs each failure, and at every tick how far it has executed.
 *
 * Invariants, for the indexes that the log marks as executed:
 * - A command that failed receives that failure again, and its method does not run.
 * - A write that succeeded does not fail. If the new code fails it, the node does not start.
 * - The log lists the methods and tables that the state has used, because a replay with older code
 *   would not notice that it has left a table out.
 *
 * See docs/decisions/0094-replicated-services.md.
 */
import { formatThrown } from "../../../base/errorMessage.ts"
import { BUNDLE_OPERATIONS_MAX } from "../../../base/limits.ts"
import type { MethodId } from "../../../wire/messages/message.ts"
import type { ExecutedEntry } from "../types/walRecord.ts"

/** The reply of a command that has failed, and whose method has left the state unchanged. */
export class FailedResult {
  readonly content: Uint8Array
  readonly method: { readonly name: string; readonly isRead: boolean }
  /** The exception, unless the application threw it on purpose. */
  readonly bug: { readonly thrown: unknown } | undefined

  constructor(content: Uint8Array, method: FailedResult["method"], bug?: FailedResult["bug"]) {
    this.content = content
    this.method = method
    this.bug = bug
  }
}

/** The reply of a command that contains several operations, any of which may have failed. */
export class BundleResult {
  readonly content: Uint8Array
  readonly parts: ReadonlyArray<unknown>

  constructor(content: Uint8Array, parts: ReadonlyArray<unknown>) {
    this.content = content
    this.parts = parts
  }
}

/** Numbers the operations of a batch, given their command's place in it and theirs in a bundle. */
export const toPosition = (item: number, part: number): number =>
  item * BUNDLE_OPERATIONS_MAX + part

export class ExecutionLog {
  private readonly protocol: MethodId
  /**
   * The failures that a replay may meet, by index and then by position in the batch. Indexes are
   * added in ascending order, and remain while their batches do.
   */
  private readonly failures = new Map<number, Map<number, Uint8Array>>()
  /** The indexes in `failures` that have no entry in the log yet. */
  private readonly unlogged = new Set<number>()
  /** The features that the log lists as used. */
  private readonly features = new Set<string>()
  /** The index of the last installed snapshot. Earlier commands may not have executed here. */
  private installedIndex = 0
  /** The last index that the log marks as executed. */
  loggedIndex = 0

  constructor(protocol: MethodId) {
    this.protocol = protocol
  }

  /** Returns `ApplyContext.getPastFailure` for one command of a batch. */
  getFailures(index: number, item: number) {
    const failed = this.failures.get(index)
    return failed && ((part: number) => failed.get(toPosition(item, part)))
  }

  get hasUnloggedFailures(): boolean {
    return this.unlogged.size > 0
  }

  /**
   * Returns false if the failure is already known.
   * @throws Error if a write succeeded before a restart
   */
  addFailure(index: number, position: number, { content, method, bug }: FailedResult): boolean {
    if (this.failures.get(index)?.has(position) === true) return false
    if (!method.isRead && index > this.installedIndex && index <= this.loggedIndex) {
      const reason = bug === undefined ? "" : `: ${formatThrown(bug.thrown)}`
      throw new Error(
        `a call that succeeded before the restart now fails in ${method.name}${reason}`
      )
    }
    this.set(index, position, content)
    this.unlogged.add(index)
    return true
  }

  private set(index: number, position: number, content: Uint8Array): void {
    this.failures.set(index, (this.failures.get(index) ?? new Map()).set(position, content))
  }

  skipTo(index: number): void {
    this.installedIndex = Math.max(this.installedIndex, index)
  }

  /** Returns the entries that bring the log up to date. */
  takeEntries(applied: number, used: ReadonlyArray<string>): ReadonlyArray<ExecutedEntry> {
    const features = used.filter((it) => !this.features.has(it))
    const entries = this.toEntries(applied, this.unlogged, features)
    for (const feature of features) this.features.add(feature)
    this.unlogged.clear()
    this.loggedIndex = Math.max(applied, this.loggedIndex)
    return entries
  }

  /** Returns the entries for a checkpoint, or only those for some failures and features. */
  toEntries(
    applied: number,
    indexes: Iterable<number> = this.failures.keys(),
    used: ReadonlyArray<string> = [...this.features]
  ) {
    const { protocol, installedIndex: after } = this
    return [...new Set(indexes).add(Math.max(applied, this.loggedIndex))].map(
      (index, at): ExecutedEntry => {
        const failed = this.failures.get(index) ?? []
        const failures = Array.from(failed, ([position, content]) => ({ position, content }))
        const features = at === 0 ? used : []
        return { kind: "executed", protocol, after, index, failures, features }
      }
    )
  }

  /** Forgets the oldest failures, up to the first index that a checkpoint could still contain. */
  compact(isNeeded: (index: number) => boolean): void {
    for (const index of this.failures.keys()) {
      if (isNeeded(index)) return
      this.failures.delete(index)
    }
  }

  restore({ after, index, failures, features }: ExecutedEntry): void {
    for (const feature of features) this.features.add(feature)
    this.skipTo(after)
    this.loggedIndex = Math.max(this.loggedIndex, index)
    for (const { position, content } of failures) this.set(index, position, content)
  }
}

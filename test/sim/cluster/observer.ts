/**
 * Checks that everything that replicas and clients observe fits one log that is never undone.
 *
 * Invariants that it checks:
 * - A position never has two different entries, even across restarts.
 * - No write executes twice, and a write that has failed never appears.
 * - An acknowledged write has the position that it returned, which was free when the write began.
 * - A read reflects every entry that was observed before the read began.
 *
 * The only exception is a disaster recovery, which may undo what its survivor had not executed.
 * Entries are unique, so these invariants imply linearizability.
 */
import type { Scheduler, SimProcess } from "./scheduler.ts"

export class Observer {
  /** The number of disaster recoveries so far. A call that spans one has no guarantees. */
  disasters = 0
  private readonly scheduler: Scheduler
  /** The longest log that any replica has had, and who observed each entry first. */
  private readonly log: Array<{ readonly text: string; readonly by: string }> = []
  private readonly positions = new Map<string, number>()
  private readonly failed = new Set<string>()
  private readonly lengths = new WeakMap<SimProcess, number>()

  constructor(scheduler: Scheduler) {
    this.scheduler = scheduler
  }

  /** The highest position that any replica has observed. */
  get newest(): number {
    return this.log.length
  }

  /** Returns the number of entries in the state that the process has reported last. */
  getLength(process: SimProcess): number | undefined {
    return this.lengths.get(process)
  }

  /** Checks the state of a replica. */
  observe(process: SimProcess, entries: ReadonlyArray<string>): void {
    const { scheduler, log } = this
    const by = scheduler.stamp(process.name)
    this.lengths.set(process, entries.length)
    for (const [i, text] of entries.entries()) {
      const first = log[i]
      if (first === undefined) this.extend(text, by)
      else if (first.text !== text)
        scheduler.fail(
          `conflict at position ${i + 1}: "${first.text}" (${first.by}) and "${text}" (${by})`
        )
    }
  }

  /** Records a disaster recovery, after which the first `length` entries must remain. */
  truncate(length: number): void {
    this.disasters++
    for (const { text } of this.log.splice(length)) this.positions.delete(text)
    // A write that has failed may be proposed again, at a position where it succeeds.
    this.failed.clear()
  }

  /** Checks a write's result. `after` is {@link newest} from before the first attempt. */
  acknowledge(text: string, position: number, after: number): void {
    if (position <= after || this.positions.get(text) !== position)
      this.scheduler.fail(
        `lost write: "${text}" began after position ${after} and returned position ${position}, ` +
          `but its position is ${this.positions.get(text) ?? "unknown"}`
      )
  }

  /** Records that a write has failed without any effect, according to its caller. */
  reject(text: string): void {
    this.failed.add(text)
    this.checkAbsent(text)
  }

  /** Checks a read that returned `length`. `after` is {@link newest} from before the read. */
  read(length: number, after: number): void {
    if (length < after)
      this.scheduler.fail(`stale read: it returned ${length} after position ${after} was observed`)
  }

  private extend(text: string, by: string): void {
    const position = this.log.push({ text, by })
    const earlier = this.positions.get(text)
    if (earlier !== undefined)
      this.scheduler.fail(`duplicate execution: "${text}" has positions ${earlier} and ${position}`)
    this.positions.set(text, position)
    if (this.failed.has(text)) this.checkAbsent(text)
  }

  private checkAbsent(text: string): void {
    const position = this.positions.get(text)
    if (position !== undefined)
      this.scheduler.fail(`failed write took effect: "${text}" has position ${position}`)
  }
}

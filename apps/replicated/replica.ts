/**
 * One instance of a service. It answers its own callers, and runs the commands of all instances
 * while it leads.
 */
import { errorText } from "../../src/base/errorMessage.ts"
import { decodePlain } from "../../src/state/stateCodec.ts"
import { errorOf, Forgotten, OutcomeUnknown, Refused } from "./errors.ts"
import { KEY_TTL_MS_DEFAULT, keyedCall } from "./idempotency.ts"
import { sourceDigest } from "./inputFields.ts"
import { indexAt, positionAt } from "./position.ts"
import {
  answerOf,
  ENTRY_BYTES_MAX,
  type Entry,
  indexOf,
  type Machine,
  makeMachine,
  placeOf,
  remembersAfter,
  stateOf
} from "./stateMachine.ts"
import { Term } from "./term.ts"
import {
  checkVersion,
  commandIn,
  commandOf,
  inputFor,
  mayKnowMore,
  type Program,
  stateFor,
  watched
} from "./versions.ts"

/** A command, as one instance asks another one to run it. */
export interface Order {
  /** Names the command, for ever. */
  readonly call: string
  readonly name: string
  /** As `encodePlain` makes it. */
  readonly input: Uint8Array
  /** The command belongs to the job of this term; 0: to none. See {@link Instance.whileLeader}. */
  readonly fence: number
  /** An instance that was asked before has not answered. Perhaps the command never ends. */
  readonly again: boolean
  /**
   * An index by which the call had not been executed. The group executes the call only while its
   * history reaches back to this index, so that no retry or delayed duplicate can run twice.
   */
  readonly since: number
  /** How long the group keeps the call's idempotency key, if the call has a key. */
  readonly keyTtlMs: number
  /** The version of the caller's program. */
  readonly version: number
  /** A checksum of the caller's command, which reveals changed code under the same version. */
  readonly sourceDigest: number
}

/** How an order ended at the instance that leads. */
export type Outcome =
  | { readonly kind: "ran"; readonly index: number }
  /** The command threw, and changed nothing. */
  | { readonly kind: "failed"; readonly error: unknown }
  /** Another instance leads, or soon will. */
  | { readonly kind: "elsewhere" }
  /** The command may have run: the group has forgotten what ran at that time. */
  | { readonly kind: "forgotten" }

/** Stands for the leader where instances may lie: each runs the commands of all. */
export const EVERYBODY = -1

/** The group, as an instance sees it. A rejected promise tells nothing but that time has passed. */
export interface GroupPort {
  readonly self: number
  /** The limit that this replica enforces on the state while it is the leader. */
  readonly stateBytesMax: number
  /** Returns the instance that leads; 0: none does. {@link EVERYBODY}: each runs all commands. */
  readonly leader: () => number
  /** Puts an entry into the log. Resolves with the number of the last entry that counted then. */
  readonly submit: (entry: Entry) => Promise<number>
  /** Finds the number of the last entry that the group has decided. */
  readonly newest: () => Promise<number>
  /** Asks another instance. */
  readonly ask: (instance: number, order: Order) => Promise<Outcome>
  /** Finds the versions of the programs of the other instances, of those that answer. */
  readonly versions: () => Promise<ReadonlyMap<number, number>>
  /** Orders another instance to lead. */
  readonly makeLeader: (instance: number) => Promise<void>
  /** Runs a command, and throws if it takes too long. See `limited` in cpuLimit.ts. */
  readonly limited: <A>(name: string, run: () => A, mayBeEndless: boolean) => A
  /** The time of the group, as far as this instance knows. */
  readonly now: () => number
  /** Asks others for their time. One clock that is wrong then does not count. */
  readonly setClock: () => Promise<void>
  readonly makeName: () => string
  /** Returns the name in the log of a call that has no idempotency key. */
  readonly nameOf: (id: string, name: string, input: Uint8Array) => string
  /** Resolves after a short while. */
  readonly pause: () => Promise<void>
  /** Calls `late` after so many milliseconds, unless the function that it returns is called. */
  readonly after: (ms: number, late: () => void) => () => void
}

export interface CallOptions {
  /**
   * An idempotency key of 1 to 255 characters, such as a request ID. A retry with the same command,
   * key and input returns the first result, at any replica, and does not execute the command again.
   * The group keeps the key for at least `idempotencyKeyTtlMs`.
   *
   * The call is rejected with `Refused` if the key is invalid (status 400), if the key was used
   * with a different input to the same command (422), or if the group cannot store another key
   * until older keys expire (503).
   */
  readonly once?: string | undefined
  /** Default: 10 seconds. */
  readonly timeoutMs?: number | undefined
  /** The fence of the job that calls. The command is refused once another job has begun. */
  readonly fence?: number | undefined
}
const TIMEOUT_MS = 10_000
/** An instance that stops waits so long for the calls that it has taken. */
const FINISH_MS_MAX = 5_000

/** A command that has run, or the state where the group has forgotten what came before it. */
export type Happened<State> = { readonly index: number; readonly position: string } & (
  | { readonly command: string; readonly answer: unknown }
  | { readonly reset: State }
)

/** An order to lead has taken effect within so many pauses, or failed. */
const YIELD_PAUSES = 50

/** An instance that has heard too few others for so long is not ready, and ends its job. */
export const STALE_MS_MAX = 3_000

/** Commands that run here at once, for all instances. Callers above that ask again. */
const UNDER_WAY_MAX = 4_096

interface Waiting {
  readonly index: number
  readonly go: () => void
  readonly fail: (why: Error) => void
}

export class Instance<State> {
  private readonly group: GroupPort
  private readonly program: Program<State>
  private machine: Machine<State> = makeMachine()
  /** The machine's state in the version of this program. Nobody can write into it. */
  private view: { readonly of: State; readonly state: State } | undefined
  private term: Term<State> | undefined
  /** Whoever waits for the end of a command that runs here, by its name. */
  private readonly outcomes = new Map<string, Array<(outcome: Outcome) => void>>()
  /** Whoever waits until this instance has taken an entry. */
  private waiting: Array<Waiting> = []
  private move: PromiseWithResolvers<void> | undefined
  /** Ends an open call. */
  private readonly open = new Set<(why: Error) => void>()
  /** Why this instance answers no more. */
  private closed: Error | undefined

  constructor(program: Program<State>, group: GroupPort) {
    this.program = program
    this.group = group
  }

  /** The number of the last entry that this instance has taken. */
  get index(): number {
    return this.machine.index
  }

  /** The change-feed position of the last entry that this replica has applied. */
  get position(): string {
    return positionAt(this.machine.lineage, this.machine.index)
  }

  /** @throws Refused if the group has a newer state than this program knows */
  get state(): State {
    const state = stateOf(this.machine)
    // Not each time: what looks like news would wake all who follow the state.
    if (this.view === undefined || this.view.of !== state)
      this.view = { of: state, state: stateFor(this.program, this.machine) }
    return this.view.state
  }

  /** Takes what the group has decided. Call it whenever the machine has taken entries. */
  follow(machine: Machine<State>): void {
    // The machine of an epoch that has ended stands still.
    if (machine.index < this.machine.index) return
    this.machine = machine
    const { index } = machine
    const ready = this.waiting.filter((one) => one.index <= index)
    if (ready.length > 0) this.waiting = this.waiting.filter((one) => one.index > index)
    for (const { go } of ready) go()
    for (const call of this.outcomes.keys()) {
      const ran = indexOf(machine, call)
      if (ran !== undefined) this.end(call, { kind: "ran", index: ran })
    }
    this.term?.moved()
    this.stir()
  }

  /** Resolves when this instance has taken the entry with the number. */
  reach(index: number): Promise<void> {
    if (index <= this.machine.index) return Promise.resolve()
    if (this.closed !== undefined) return Promise.reject(this.closed)
    const reached = new Promise<void>((go, fail) => void this.waiting.push({ index, go, fail }))
    if (this.waiting.length === 1) void this.look()
    return reached
  }

  /** A node that gets a whole state takes no entry, and shows the state only when it is asked. */
  private async look(): Promise<void> {
    for (let last = this.machine.index; this.waiting.length > 0; last = this.machine.index) {
      if (this.closed !== undefined) return
      await this.group.pause()
      if (last === this.machine.index) await this.group.newest().catch(() => {})
    }
  }

  /** Resolves when this instance has all that the group had decided before the call. */
  async catchUp(): Promise<void> {
    await this.reach(await this.newest())
  }

  /**
   * Resolves once the local state may be used for a linearizable read.
   * @throws OutcomeUnknown if no quorum responds in time, or if the replica has stopped
   */
  async confirmRead(): Promise<void> {
    if (await this.isNewestWithin(TIMEOUT_MS)) return
    if (this.closed instanceof OutcomeUnknown) throw this.closed
    const why = this.closed?.message ?? "timed out waiting for a quorum of replicas"
    throw new OutcomeUnknown(`read failed: ${why}`)
  }

  /** Returns false if no majority tells within this time how far the group is. */
  async isNewestWithin(ms: number): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>()
    const cancel = this.group.after(ms, () => resolve(false))
    this.catchUp().then(
      () => resolve(true),
      () => resolve(false)
    )
    return promise.finally(cancel)
  }

  /** All that ask while the group is asked already share the next question. */
  private newest(): Promise<number> {
    const ask = (): Promise<number> => {
      this.asked = this.asking
      this.asking = undefined
      return this.group.newest()
    }
    this.asking ??= Promise.resolve(this.asked).then(ask, ask)
    return this.asking
  }
  private asked: Promise<number> | undefined
  private asking: Promise<number> | undefined

  /** Resolves once the group has a state. Rejects if this program cannot take it. */
  async ready(): Promise<void> {
    await this.catchUp()
    while (this.machine.version === 0) {
      if (this.closed !== undefined) throw this.closed
      if (this.group.leader() === this.group.self && (await this.mayLead())) this.leading()
      await this.group.pause()
    }
    stateFor(this.program, this.machine)
  }

  /**
   * Executes a command at most once, and resolves with its result when this replica has applied it.
   *
   * @param id identifies a call that has no idempotency key. Calls with the same ID are
   * deduplicated only while the first call is in the group's history.
   */
  async call(
    name: string,
    input: Uint8Array,
    options: CallOptions = {},
    id?: string
  ): Promise<unknown> {
    const { once, timeoutMs = TIMEOUT_MS, fence = 0 } = options
    if (this.closed !== undefined || this.finishing)
      throw new Refused(`this instance has ended, and did not run "${name}"`, 503)
    const call =
      once === undefined
        ? this.group.nameOf(id ?? this.group.makeName(), name, input)
        : keyedCall(name, once, input)
    const { promise, resolve, reject } = Promise.withResolvers<unknown>()
    const over = new AbortController()
    const end = (why: Error): void => {
      over.abort()
      reject(why)
    }
    const cancel = this.group.after(timeoutMs, () =>
      end(new OutcomeUnknown(`${name}: no answer within ${timeoutMs} ms; it may have run`))
    )
    this.open.add(end)
    const order = {
      call,
      name,
      input,
      fence,
      again: false,
      since: this.machine.index,
      keyTtlMs: this.program.keyTtlMs ?? KEY_TTL_MS_DEFAULT,
      version: this.program.version,
      sourceDigest: sourceDigest(commandIn(this.program, name))
    }
    this.answer(order, over.signal).then(resolve, reject)
    return promise.finally(() => {
      cancel()
      this.open.delete(end)
    })
  }

  /** Refuses new calls. Resolves once those that it has taken have ended, or take too long. */
  async finish(): Promise<void> {
    this.finishing = true
    let isLate = false
    const cancel = this.group.after(FINISH_MS_MAX, () => (isLate = true))
    while (this.open.size > 0 && this.closed === undefined && !isLate) await this.group.pause()
    cancel()
  }
  private finishing = false

  /** Ends all open calls, and refuses each later one. */
  close(why: Error): void {
    this.closed ??= why
    for (const end of this.open) end(why)
    for (const { fail } of this.waiting.splice(0)) fail(why)
    for (const call of this.outcomes.keys()) this.end(call, { kind: "elsewhere" })
    this.stir()
  }

  private async answer(first: Order, over: AbortSignal): Promise<unknown> {
    let order = first
    while (!over.aborted) {
      // The caller would not understand the answer.
      checkVersion(this.program, this.machine)
      // Advancing `since` keeps a call that waits for a leader from outliving the history.
      const { machine } = this
      if (remembersAfter(machine, order.since) && !machine.calls.has(order.call))
        order = { ...order, since: machine.index }
      const outcome = await this.ask(order).catch(() => {
        order = { ...order, again: true }
      })
      if (outcome?.kind === "failed") throw outcome.error
      if (outcome === undefined || outcome.kind === "elsewhere") {
        await this.group.pause()
        continue
      }
      if (outcome.kind === "ran") await this.reach(outcome.index)
      const kept = answerOf(this.machine, order.call)
      // Asked again, the group could run the command a second time.
      if (kept === undefined)
        throw new OutcomeUnknown(`${order.name}: the group has forgotten whether it ran`)
      if (kept.failure !== undefined) throw errorOf(kept.failure)
      return kept.answer
    }
    return undefined
  }

  private async ask(order: Order): Promise<Outcome> {
    const leader = this.group.leader()
    const ran = indexOf(this.machine, order.call)
    if (ran !== undefined) return { kind: "ran", index: ran }
    if (leader === 0) return { kind: "elsewhere" }
    if (leader === this.group.self) return this.lead(order)
    // The entry often comes before the answer of the one who made it.
    const { promise, resolve } = Promise.withResolvers<Outcome>()
    this.hear(order.call, resolve)
    return Promise.race([promise, this.group.ask(leader, order)]).finally(() => {
      const others = this.outcomes.get(order.call)?.filter((tell) => tell !== resolve) ?? []
      if (others.length > 0) this.outcomes.set(order.call, others)
      else this.outcomes.delete(order.call)
    })
  }

  /** Tells how a command ends here. */
  private hear(call: string, tell: (outcome: Outcome) => void): void {
    this.outcomes.set(call, [...(this.outcomes.get(call) ?? []), tell])
  }

  /** Runs a command for any instance, if this one leads. */
  async lead(order: Order): Promise<Outcome> {
    const validating = inputFor(this.program, order)
    const readInput = validating instanceof Promise ? await validating : validating
    if (!this.isLeading && !(await this.mayLead())) return { kind: "elsewhere" }
    const known = this.known(order)
    if (known !== undefined) return known
    let term: Term<State>
    try {
      term = this.leading()
    } catch (error) {
      const what = `the state cannot move to version ${this.program.version}`
      return { kind: "failed", error: new Error(`${what}: ${errorText(error)}`) }
    }
    return new Promise((tell) => {
      this.hear(order.call, tell)
      let isNew = order.again
      let check = () => {}
      const run = (draft: State) => {
        if (order.fence !== 0 && order.fence !== term.fence)
          throw new Refused("another instance does this job now")
        // A command may use its input up, and runs again if its entry is lost.
        let input = readInput()
        if (mayKnowMore(order, this.program)) ({ input, check } = watched(input, order.name))
        return commandOf(this.program, { name: order.name, input })(draft)
      }
      const limited = <A>(run: () => A): A => {
        // One run tells. A thousand at once would keep the leader busy until others replace it.
        const mayBeEndless = isNew
        isNew = false
        return (this.program.guard ?? this.group.limited)(order.name, run, mayBeEndless)
      }
      const { call, name, since, keyTtlMs } = order
      term.run({ call, name, since, keyTtlMs, run, limited, check: () => check() })
    })
  }

  /** Returns the outcome of an order that need not run here, or may not. */
  private known({ call }: Order): Outcome | undefined {
    const ran = indexOf(this.machine, call)
    if (ran !== undefined) return { kind: "ran", index: ran }
    if (this.outcomes.size >= UNDER_WAY_MAX || this.closed !== undefined)
      return { kind: "elsewhere" }
    return undefined
  }

  /**
   * Runs a job at one instance: the one that runs the commands. `job` starts whenever this instance
   * becomes that one. The signal aborts when another one takes over, or when this one is cut off.
   * A job that does not end at once may meet the next one. So its commands name its `fence`, which
   * rises from job to job. A job that ends earlier does not begin again here.
   * @param isCutOff this instance has heard too few others for {@link STALE_MS_MAX}
   * @returns a promise that rejects with the job's error
   */
  async whileLeader(
    job: (signal: AbortSignal, fence: number) => Promise<unknown>,
    over: AbortSignal,
    isCutOff: () => boolean
  ): Promise<void> {
    let waited = 0
    while (!over.aborted) {
      const mayWork = !isCutOff() && (this.isLeading || (await this.mayLead()))
      const fence = mayWork ? this.leading().fence : undefined
      if (fence === undefined) {
        await this.group.pause()
        continue
      }
      if (fence > 1 && waited !== fence) {
        // The instance before may be cut off, and notices that only then.
        await new Promise<void>((go) => void this.group.after(STALE_MS_MAX, go))
        waited = fence
        continue
      }
      const ended = new AbortController()
      const running = job(AbortSignal.any([over, ended.signal]), fence)
      let failed = false
      running.catch(() => (failed = true))
      while (!failed && !over.aborted && !isCutOff() && this.machine.term === fence)
        await this.group.pause()
      ended.abort()
      await running
    }
  }

  private get isLeading(): boolean {
    return this.term?.isOver === false && this.group.leader() === this.group.self
  }

  /**
   * Finds whether this instance may begin to run commands. While a service is updated, instances
   * with the old program go first: as long as there are any, they could go back to it.
   */
  private async mayLead(): Promise<boolean> {
    const { group, machine, program } = this
    if (group.leader() !== group.self) return false
    await group.setClock()
    if (machine.version === 0 || machine.version === program.version) return true
    this.yielding ??= this.yield().finally(() => (this.yielding = undefined))
    return this.yielding
  }
  private yielding: Promise<boolean> | undefined

  /** Lets an instance lead whose program is the oldest that fits. Returns true if there is none. */
  private async yield(): Promise<boolean> {
    const { group, machine, program } = this
    const isNewer = program.version > machine.version
    const others = [...(await group.versions())].sort(([, a], [, b]) => a - b)
    const fitting = others.find(([, version]) => version >= machine.version)
    if (fitting === undefined || (isNewer && fitting[1] >= program.version)) return isNewer
    await group.makeLeader(fitting[0]).catch(() => {})
    // Another order so soon would undo this one.
    for (let i = 0; i < YIELD_PAUSES && group.leader() === group.self; i++) await group.pause()
    return false
  }

  /** The term of this instance. It begins if there is none. */
  private leading(): Term<State> {
    if (this.term === undefined || this.term.isOver) this.term = this.begin()
    return this.term
  }

  /** The state now, and after each change. Who is slow misses states in between, never the last. */
  async *states(): AsyncGenerator<State, void> {
    while (this.closed === undefined) {
      const { state } = this
      yield state
      while (state === this.state && this.closed === undefined) await this.moved()
    }
  }

  /** Yields the commands after a position, or a reset if this group cannot continue from there. */
  async *changes(after: string): AsyncGenerator<Happened<State>, void> {
    const known = indexAt(this.machine.lineage, after)
    // The position may come from a replica that is ahead of this replica.
    if (known === undefined || known > this.machine.index) await this.catchUp()
    for (let position = after; this.closed === undefined; ) {
      const { machine } = this
      const seen = indexAt(machine.lineage, position)
      if (seen === machine.index) await this.moved()
      else if (seen === undefined || seen > machine.index || !remembersAfter(machine, seen)) {
        position = this.position
        yield { index: machine.index, position, reset: this.state }
      } else {
        const index = seen + 1
        position = positionAt(machine.lineage, index)
        const { name, answer } = machine.history.get(placeOf(index))!
        if (name !== undefined)
          yield { index, position, command: name, answer: decodePlain(answer) }
      }
    }
  }

  /** Each instance runs all commands. */
  get isEverywhere(): boolean {
    return this.group.leader() === EVERYBODY
  }
  /** True while this instance runs the commands of all. */
  get runsCommands(): boolean {
    return this.isEverywhere || this.group.leader() === this.group.self
  }
  /** The time of the group, as far as this instance knows. */
  get now(): number {
    return Math.max(this.group.now(), this.lastMs)
  }
  /** The time of the last command in the state. */
  get lastMs(): number {
    return this.machine.timeMs
  }
  /** Resolves when this instance has taken more entries, or after so many milliseconds. */
  async movedWithin(ms: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const cancel = this.group.after(ms, resolve)
    await Promise.race([promise, this.moved()])
    cancel()
  }

  /** Resolves when this instance has taken more entries, or has closed. */
  private moved(): Promise<void> {
    this.move ??= Promise.withResolvers()
    return this.move.promise
  }
  private stir(): void {
    this.move?.resolve()
    this.move = undefined
  }

  private end(call: string, outcome: Outcome): void {
    const told = this.outcomes.get(call)
    this.outcomes.delete(call)
    for (const tell of told ?? []) tell(outcome)
  }

  private begin(): Term<State> {
    const { group } = this
    const instance = this
    const term: Term<State> = new Term({
      get machine() {
        return instance.machine
      },
      program: this.program,
      partBytes: ENTRY_BYTES_MAX / 2,
      now: group.now,
      stateBytesMax: group.stateBytesMax,
      makeName: group.makeName,
      propose: (entry) => {
        const settled = group.submit(entry).then((index) => this.reach(index))
        const look = () => {
          if (!this.machine.calls.has(entry.call) && this.closed === undefined) term.lost(entry)
        }
        // An entry that fails at once would fail at once again.
        settled.then(look, () => group.pause().then(look))
      },
      catchUp: async (number) => {
        while (!term.isOver && this.closed === undefined) {
          const isDone = await this.catchUp().then(
            () => true,
            () => group.pause()
          )
          if (isDone) return term.confirm(number)
        }
      },
      failed: (call, error) =>
        this.end(
          call,
          error instanceof Forgotten ? { kind: "forgotten" } : { kind: "failed", error }
        ),
      ended: (calls) => {
        for (const call of calls) this.end(call, { kind: "elsewhere" })
      }
    })
    return term
  }
}

/**
 * Checks a service on several instances, in one process and without a network. The order of all
 * messages comes from a seed. Instances die, start again from a copy of their state, and are
 * updated. The log itself is taken for granted: the simulator checks the protocol that keeps it.
 */
import { bytesEqual } from "../../src/base/bytes.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { decodePlain, encodePlain } from "../../src/base/plainData.ts"
import { Prng } from "../../src/base/prng.ts"
import { Table } from "../../src/base/Table.ts"
import { agreed } from "./agreed.ts"
import { freeze, run } from "./draft.ts"
import { OutcomeUnknown, Refused } from "./errors.ts"
import { type GroupPort, Instance } from "./instance.ts"
import { limited, TooLong } from "./limited.ts"
import { answerOf, type Entry, type Machine, makeMachine, stateOf, take } from "./machine.ts"
import { duesOf } from "./timed.ts"
import { commandOf, type Program, type ProgramWith } from "./versions.ts"

/** Draws one of the items. */
type Draw = <const Item>(...items: ReadonlyArray<Item>) => Item

export interface CheckOptions<State> {
  /** Returns false, or throws, for a state that must never be. */
  readonly invariant?: (state: State) => unknown
  /** The version of the service that runs now. Each run updates its instances one by one. */
  readonly before?: { readonly program: ProgramWith<any, any> }
  /** `byzantine`: also checks that each command does the same on every machine. */
  readonly faults?: "crash" | "byzantine"
  /** Default: 100. */
  readonly runs?: number
  /** The seed of the first run. Default: 1. */
  readonly seed?: number
}

/** Draws the input of each command. A command that is absent never runs. */
type Inputs<Commands> = {
  readonly [Name in keyof Commands]?: Commands[Name] extends (
    state: never,
    input: infer Input
  ) => unknown
    ? (draw: Draw) => Input
    : never
}

/**
 * So many commands may never end, and are found. To guard one takes a thread, and on a busy machine
 * a millisecond: a check runs thousands.
 */
const GUARDED_MAX = 500
interface Budget {
  guarded: number
}

const SIZE = 3
const STEPS = 120
/** All calls end within so many turns once nothing fails any more. */
const TURNS_MAX = 200

/**
 * Runs the service with random commands on three instances. They fail, restart and are updated.
 * Rejects with the first run in which the invariant breaks, a command takes too long or throws
 * another error than `Refused`, the instances end with different states, or a caller gets another
 * answer than the group keeps.
 */
export const checkReplicated = async <State, Commands>(
  service: { readonly program: ProgramWith<State, Commands> },
  inputs: Inputs<Commands>,
  options: CheckOptions<State> = {}
): Promise<void> => {
  const { runs = 100, seed: first = 1, faults } = options
  const budget = { guarded: GUARDED_MAX }
  const program = service.program as Program<any>
  const draws = inputs as Inputs<any>
  if (faults === "byzantine") checkAlike(program, draws, first, budget)
  for (let seed = first; seed < first + runs; seed++) {
    const run = new Run(seed, program, draws, options, budget)
    // The seed alone gives the length, so that it repeats the run. Short runs come first.
    const problem = await run.play(SIZE + Math.min(STEPS, Math.abs(seed)))
    if (problem !== undefined) throw new Error(run.describe(problem))
  }
}

/** Runs each command twice, as two machines would. */
const checkAlike = (
  program: Program<any>,
  inputs: Inputs<any>,
  seed: number,
  budget: Budget
): void => {
  const random = new Prng(seed)
  const draws = Object.entries(inputs) as ReadonlyArray<[string, (draw: Draw) => unknown]>
  const states = [0, 1].map(() => freeze(agreed(0, "", program.initial)))
  if (!bytesEqual(encodePlain(states[0]), encodePlain(states[1])))
    throw new Error("the first state differs: in a Byzantine group all machines need the same")
  let state: unknown = states[0]
  for (let i = 0; i < ALIKE_RUNS; i++) {
    const [name, draw] = random.pick(draws)
    const input = draw((...items) => random.pick(items))
    const [one, other] = [0, 1].map(() => {
      try {
        const command = () => run(state, commandOf(program, { name, input }))
        // Each try gets the same clock. One that is ended from outside does not give back its own.
        const again = () => agreed(i, `${i}`, command)
        return agreed(i, "", () => limited(name, again, budget.guarded-- > 0))
      } catch (error) {
        if (error instanceof TooLong) throw error
        return { state, answer: String(error) }
      }
    })
    if (!bytesEqual(encodePlain(one), encodePlain(other))) {
      const what = `${name}(${textOf(input)}) gives ${textOf(one)} and ${textOf(other)}`
      throw new Error(`${what}: in a Byzantine group it must do the same on every machine`)
    }
    state = one!.state
  }
}
const ALIKE_RUNS = 100

const START_MS = Date.UTC(2030, 0)
const PASSING_MS = [1_000, 60_000, 3_600_000, 86_400_000]

interface Submitted {
  readonly bytes: Uint8Array
  readonly decided: PromiseWithResolvers<number>
}
interface Call {
  readonly text: string
  /** In the log. */
  readonly name: string
  end?: { readonly answer: unknown } | { readonly error: unknown }
}

class Run<State> {
  private readonly budget: Budget
  private readonly random: Prng
  private readonly seed: number
  private readonly program: Program<State>
  private readonly inputs: ReadonlyArray<readonly [string, (draw: Draw) => unknown]>
  private readonly options: CheckOptions<State>
  private readonly log: Array<Uint8Array> = []
  private readonly submitted: Array<Submitted> = []
  /** The machine of an instance that has taken the whole log. */
  private readonly machine = makeMachine<State>()
  private readonly calls: Array<Call> = []
  private pauses: Array<() => void> = []
  private names = 0
  private leader = 1
  private timeMs = START_MS
  private tooLong: string | undefined
  private readonly nodes: Array<Simulated<State>>

  constructor(
    seed: number,
    program: Program<State>,
    inputs: Inputs<any>,
    options: CheckOptions<State>,
    budget: Budget
  ) {
    this.budget = budget
    this.random = new Prng(seed)
    this.seed = seed
    this.program = program
    this.inputs = Object.entries(inputs) as typeof this.inputs
    this.options = options
    const before = (options.before?.program ?? program) as Program<State>
    this.nodes = Array.from({ length: SIZE }, (_, i) => this.start(i + 1, before, makeMachine(), 0))
  }

  async play(steps: number): Promise<string | undefined> {
    // Each instance restarts once, and gets the new program.
    const restarts = this.random.shuffled(this.nodes.map((_, i) => i))
    for (let step = 0; step < steps; step++) {
      const isRestart = step % Math.ceil(steps / SIZE) === 0
      if (isRestart && restarts.length > 0) this.restart(restarts.pop()!)
      this.step()
      const problem = await this.look()
      if (problem !== undefined) return problem
    }
    for (const at of restarts) this.restart(at)
    for (let turn = 0; this.calls.some(({ end }) => end === undefined); turn++) {
      if (turn === TURNS_MAX) return "a command never ends"
      this.leader = 1
      while (this.submitted.length > 0) this.decide(0)
      for (const node of this.nodes) this.deliver(node, this.log.length)
      const problem = await this.look()
      if (problem !== undefined) return problem
    }
    for (const node of this.nodes) this.deliver(node, this.log.length)
    return this.differenceOf(this.nodes.map(({ machine }) => machine)) ?? this.wrongAnswer()
  }

  describe(problem: string): string {
    const calls = this.calls.map(({ text, end }) => {
      if (end === undefined) return `${text}: no answer yet`
      return "answer" in end ? `${text} → ${textOf(end.answer)}` : `${text}: ${String(end.error)}`
    })
    const again = `Repeat it with { seed: ${this.seed}, runs: 1 }`
    return [problem, "The commands, in the order of their callers:", ...calls, again].join("\n  ")
  }

  private step(): void {
    const { random, nodes, submitted } = this
    const node = random.pick(nodes)
    const kind = random.below(10)
    if (kind < 3) this.callAny(node)
    else if (kind < 6) this.decide(random.below(Math.max(1, submitted.length)))
    else if (kind < 8) this.deliver(node, random.below(4) + 1)
    else if (kind < 9) this.leader = random.below(SIZE) + 1
    else if (random.chance(500)) this.passTime(node)
    else submitted.splice(0, 1)[0]?.decided.reject(new Error("it was lost"))
  }

  private callAny({ instance }: Simulated<State>): void {
    const [name, input] = this.random.pick(this.inputs)
    this.call(
      instance,
      name,
      input((...items) => this.random.pick(items))
    )
  }
  private call(instance: Instance<State>, name: string, given: unknown): void {
    const id = this.makeName()
    const call: Call = { text: `${name}(${textOf(given)})`, name: id }
    this.calls.push(call)
    instance.call(name, encodePlain(given), {}, id).then(
      (answer) => (call.end = { answer }),
      (error) => (call.end = { error })
    )
  }

  /** Time passes, by a second or a day. An instance calls what is due. */
  private passTime({ instance }: Simulated<State>): void {
    this.timeMs += this.random.pick(PASSING_MS)
    const { timed = {} } = this.program
    const isUpdated = this.machine.version === this.program.version
    const dues = isUpdated ? duesOf(timed, stateOf(this.machine)) : []
    for (const { name, atMs } of dues) if (atMs <= this.timeMs) this.call(instance, name, undefined)
  }

  private decide(which: number): void {
    const [one] = this.submitted.splice(which, 1)
    if (one === undefined) return
    this.log.push(one.bytes)
    take(this.machine, decodePlain(one.bytes) as Entry)
    one.decided.resolve(this.machine.index)
  }

  private deliver(node: Simulated<State>, count: number): void {
    for (const bytes of this.log.slice(node.taken, node.taken + count)) {
      node.taken++
      take(node.machine, decodePlain(bytes) as Entry)
    }
    node.instance.follow(node.machine)
  }

  /** The instance begins again with a copy of what it had, as from its disk. */
  private restart(at: number): void {
    const { machine, instance, taken } = this.nodes[at]!
    const copy = decodePlain(encodePlain(machine)) as Machine<State>
    this.nodes[at] = this.start(at + 1, this.program, copy, taken)
    instance.close(new OutcomeUnknown("the instance has died; the command may have run"))
  }

  private start(
    self: number,
    program: Program<State>,
    machine: Machine<State>,
    taken: number
  ): Simulated<State> {
    const port: GroupPort = {
      self,
      leader: () => this.leader,
      submit: (entry) => {
        const decided = Promise.withResolvers<number>()
        this.submitted.push({ bytes: encodePlain(entry), decided })
        return decided.promise
      },
      newest: async () => this.machine.index,
      ask: (node, order) => this.nodes[node - 1]!.instance.lead(order),
      versions: async () =>
        new Map(this.nodes.flatMap((node, i) => (i + 1 === self ? [] : [[i + 1, node.version]]))),
      makeLeader: async (node) => void (this.leader = node),
      limited: (name, run) => {
        try {
          return limited(name, run, this.budget.guarded-- > 0)
        } catch (error) {
          if (error instanceof TooLong) this.tooLong = error.message
          throw error
        }
      },
      now: () => this.timeMs,
      setClock: async () => {},
      stateBytesMax: LIMITS.stateBytesMax,
      makeName: () => this.makeName(),
      nameOf: (id) => id,
      pause: () => new Promise((go) => void this.pauses.push(go)),
      after: () => () => {}
    }
    const instance = new Instance(program, port)
    instance.follow(machine)
    return { instance, machine, taken, version: program.version }
  }

  private makeName(): string {
    return `name ${++this.names}`
  }

  /** Lets all promises go on, then looks at the state. */
  private async look(): Promise<string | undefined> {
    for (const go of this.pauses.splice(0)) go()
    await new Promise((go) => setImmediate(go))
    // Each further run of such a command would take as long again.
    if (this.tooLong !== undefined) return this.tooLong
    const { invariant } = this.options
    if (invariant === undefined || this.machine.version !== this.program.version) return undefined
    try {
      if (invariant(stateOf(this.machine)) !== false) return undefined
    } catch (error) {
      return `the invariant throws ${String(error)} for ${textOf(stateOf(this.machine))}`
    }
    return `the invariant is false for ${textOf(stateOf(this.machine))}`
  }

  private differenceOf(machines: ReadonlyArray<Machine<State>>): string | undefined {
    const [first, ...others] = machines.map((machine) => textOf(stateOf(machine)))
    const other = others.find((text) => text !== first)
    return other === undefined ? undefined : `two instances differ: ${first} and ${other}`
  }

  private wrongAnswer(): string | undefined {
    for (const { text, name, end } of this.calls) {
      const kept = answerOf(this.machine, name)
      const error = "error" in end! ? end.error : undefined
      const isExpected = error instanceof Refused || error instanceof OutcomeUnknown
      if (error !== undefined && !isExpected) return `${text} throws ${String(error)}`
      if ("answer" in end! && textOf(end.answer) !== textOf(kept?.answer))
        return `${text} was answered ${textOf(end.answer)}, and the group keeps another answer`
    }
    return undefined
  }
}

interface Simulated<State> {
  readonly instance: Instance<State>
  readonly machine: Machine<State>
  readonly version: number
  taken: number
}

const textOf = (value: unknown): string => JSON.stringify(value, plainOf) ?? "undefined"
const plainOf = (_: string, part: unknown): unknown => {
  if (part instanceof Table) return Object.fromEntries(part.entries())
  return typeof part === "bigint" ? `${part}n` : part
}

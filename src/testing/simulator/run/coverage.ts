/** Adds up what runs without a failure have shown. Too little of it is a failure too. */
import type { ProtocolSpec } from "../../../server/types/protocol.ts"
import type { CheckedRun } from "./checkRun.ts"
import type { Faults, SimulateOptions } from "./simulateOptions.ts"

type Wanted = Partial<Pick<SimulateOptions, "faults" | "recovery">>

export class Evidence {
  runs = 0
  answered = 0
  steps = 0
  private readonly faults: Faults
  private readonly hasProperty: boolean
  private seen = 0
  /** The options ask for bounded recovery, and no run has crashed a leader yet. */
  private lacksFailover: boolean
  private readonly multiparty: ReadonlySet<string>
  /** Answers of multiparty calls: Quorate itself checks that correct nodes agree on them. */
  private compared = 0
  /** The first error with which a client ended. */
  private error: string | undefined
  /** Faults that happened, by kind. */
  private readonly happened = new Set<string>()

  constructor(spec: ProtocolSpec, { faults = "all", recovery }: Wanted, hasProperty: boolean) {
    const multiparty = spec.methods.filter(({ call }) => call === "multiparty")
    this.multiparty = new Set(multiparty.map(({ name }) => name))
    this.faults = faults
    this.lacksFailover = recovery !== undefined
    this.hasProperty = hasProperty
  }

  add({ run, seen }: CheckedRun): void {
    this.runs++
    this.answered += run.answered
    this.steps += run.steps
    this.seen += seen
    if (run.recovery?.wasLeader === true) this.lacksFailover = false
    this.error ??= run.errors[0]
    for (const { name, outcome } of run.calls) {
      if (outcome.kind === "answered" && this.multiparty.has(name)) this.compared++
    }
    for (const { kind, atMs } of run.faults) if (atMs < run.virtualMs) this.happened.add(kind)
  }

  /** Returns why the runs prove nothing, if so. */
  missing(): string | undefined {
    const runs = this.runs === 1 ? "1 run" : `${this.runs} runs`
    const vain = `The check proves nothing. In ${runs}`
    if (this.answered === 0) {
      const error = this.error === undefined ? "" : ` The first error of a client:\n${this.error}`
      return `${vain} no call was answered.${error}`
    }
    if (this.hasProperty && this.seen === 0) return `${vain} the property saw no answer.`
    if (!this.hasProperty && this.compared === 0) {
      const remedy = "Add a property, for example `linearizable`"
      return `${vain} nobody checked an answer: nodes answer these calls on their own. ${remedy}.`
    }
    if (this.lacksFailover) {
      const remedy = "Ask for more runs, or for fewer Byzantine nodes"
      return `${vain} the fault budget never allowed the leader to crash. ${remedy}.`
    }
    if (this.faults === "none") return undefined
    if (this.happened.size === 0) return `${vain} no fault happened.`
    const wanted = this.faults === "all" ? [] : Object.entries(this.faults)
    const absent = wanted.flatMap(([kind, isWanted]) =>
      isWanted && !this.happened.has(kind) ? [kind] : []
    )
    if (absent.length === 0) return undefined
    return `${vain} these faults did not happen: ${absent.join(", ")}. Ask for more runs.`
  }
}

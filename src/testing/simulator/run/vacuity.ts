/**
 * Detects checks that pass without testing anything. No property can fail in a run in which no call
 * completes or no result is inspected, and a run without faults says nothing about fault tolerance.
 * `Simulation.check` therefore tallies its passing runs here, and fails if they were all vacuous.
 * The model checker applies the first two conditions to its states.
 */

import { formatCount } from "../../../base/formatCount.ts"
import type { ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import { type Faults, getFaultKind } from "../adversary/strategies.ts"
import type { CheckedRun } from "./checkRun.ts"
import type { SimulateOptions } from "./simulateOptions.ts"

type CoverageOptions = Partial<
  Pick<SimulateOptions, "faults" | "recovery"> & { repliesMayDiffer: boolean }
>

/**
 * Returns the reason why a check has tested nothing, or `undefined`.
 * @param resultsSeen the number of results that the property read, or else the default check
 */
export const findVacuity = (completed: number, resultsSeen: number, hasProperty: boolean) => {
  if (completed === 0) return "no call completed."
  if (resultsSeen > 0) return undefined
  if (hasProperty) return "the property never inspected a reply or a completed operation."
  const cause = "only multiparty calls are checked by default, unless `repliesMayDiffer` is set"
  return `no result was checked: ${cause}. Add a property, for example \`linearizable\`.`
}

const NO_LATE_OPERATIONS =
  "Warning: no operation began after `faultsEndMs`. To check liveness, let the clients run longer."

export class VacuityCheck {
  private readonly faults: Faults
  private readonly hasProperty: boolean
  private resultsSeen = 0
  private readsFaultsEnd = false
  private hasLateOperations = false
  /** True if bounded recovery is being checked, but no run has crashed a leader yet. */
  private needsFailover: boolean
  private readonly multiparty: ReadonlySet<string>
  /** The number of successful multiparty calls, for which agreement is checked by default. */
  private compared = 0
  /** The first error with which a client ended. */
  private error: string | undefined
  /** The kinds of faults that have occurred. */
  private readonly faultKinds = new Set<string>()

  constructor(
    spec: ProtocolSpec,
    { faults = "all", recovery, repliesMayDiffer = false }: CoverageOptions,
    hasProperty: boolean
  ) {
    const multiparty = spec.methods.filter(({ call }) => call === "multiparty" && !repliesMayDiffer)
    this.multiparty = new Set(multiparty.map(({ name }) => name))
    this.faults = faults
    this.needsFailover = recovery !== undefined
    this.hasProperty = hasProperty
  }

  /** Gaps in what the runs have tested, which do not make the whole check vacuous. */
  get warnings(): ReadonlyArray<string> {
    return this.readsFaultsEnd && !this.hasLateOperations ? [NO_LATE_OPERATIONS] : []
  }

  add({ run, resultsSeen, readsFaultsEnd }: CheckedRun): void {
    const history = run.operations.length > 0 ? run.operations : run.calls
    this.hasLateOperations ||= history.some(({ beganMs }) => beganMs >= run.faultsEndMs)
    this.readsFaultsEnd ||= readsFaultsEnd
    this.resultsSeen += resultsSeen
    if (run.recovery?.wasLeader === true) this.needsFailover = false
    this.error ??= run.errors[0]
    for (const { name, outcome } of run.calls) {
      if (outcome.kind === "ok" && this.multiparty.has(name)) this.compared++
    }
    for (const { strategy } of run.faults) this.faultKinds.add(getFaultKind(strategy) ?? strategy)
  }

  /** Returns the reason why the runs were vacuous, or `undefined` if they were not. */
  findVacuityReason(totals: {
    readonly runs: number
    readonly completed: number
  }): string | undefined {
    const runs = formatCount(totals.runs, "run")
    const lead = `vacuous check: in ${runs},`
    const { hasProperty, resultsSeen, compared } = this
    const reason = findVacuity(totals.completed, hasProperty ? resultsSeen : compared, hasProperty)
    if (reason !== undefined) {
      const hasFailed = totals.completed === 0 && this.error !== undefined
      return `${lead} ${reason}${hasFailed ? ` The first client error was:\n${this.error}` : ""}`
    }
    if (this.needsFailover) {
      const hint = "Increase `runs`, or reduce the number of Byzantine nodes"
      return `${lead} the fault budget never allowed the leader to crash. ${hint}.`
    }
    if (this.faults === "none") return undefined
    if (this.faultKinds.size === 0) return `${lead} no fault was injected.`
    const wanted = this.faults === "all" ? [] : Object.entries(this.faults)
    const absent = wanted.flatMap(([kind, isWanted]) =>
      isWanted && !this.faultKinds.has(kind) ? [kind] : []
    )
    if (absent.length === 0) return undefined
    const hint = "Increase `runs`, unless the protocol, transport or fault budget rules them out"
    return `${lead} these faults were never injected: ${absent.join(", ")}. ${hint}.`
  }
}

import type {
  AnyHandler,
  HandlerFunction,
  PhaseSpec,
  Rules,
  RulesByQuorum
} from "../types/protocol.ts"

/**
 * One function of a phase, and its trigger. If the function returns `wait`, `WaitingRules` runs it
 * again whenever something that it read has changed.
 */
export interface Rule {
  /** Identifies the rule within its phase, as in "agreed.quorum" or "agreed.quorum[1]". */
  readonly name: string
  readonly trigger: "each" | "agreed" | "heard" | "fetched"
  readonly quorum: string
  readonly run: HandlerFunction
}
const TRIGGERS = ["each", "agreed", "heard", "fetched"] as const

/** Flattens a phase's `each`, `agreed`, `heard` and `fetched` options into a list of rules. */
export const getRules = (handler: AnyHandler): ReadonlyArray<Rule> => {
  const phaseSpec: PhaseSpec = typeof handler === "function" ? { each: handler } : handler
  return TRIGGERS.flatMap((trigger) => {
    const rules = phaseSpec[trigger] ?? []
    const byQuorum = isByQuorum(rules) ? rules : { quorum: rules }
    return Object.entries(byQuorum).flatMap(([quorum, handlers]) =>
      [handlers ?? []].flat().map((run, i) => {
        const path = trigger === "agreed" || trigger === "heard" ? `${trigger}.${quorum}` : trigger
        return { name: i === 0 ? path : `${path}[${i}]`, trigger, quorum, run }
      })
    )
  })
}

const isByQuorum = (rules: RulesByQuorum): rules is Exclude<RulesByQuorum, Rules> =>
  typeof rules !== "function" && !Array.isArray(rules)

/** @param wrap receives each function and a label for its trigger, such as "agreed oneCorrect" */
export const wrapRules = (
  handler: AnyHandler,
  wrap: (run: HandlerFunction, rule: string) => HandlerFunction
): AnyHandler => {
  const wrapped = <T extends RulesByQuorum>(rules: T, rule: string): T =>
    (typeof rules === "function"
      ? wrap(rules, rule)
      : Array.isArray(rules)
        ? rules.map((run, i) => wrapped(run, `${rule} ${i}`))
        : Object.fromEntries(
            Object.entries(rules).map(([name, handlers]) => [
              name,
              wrapped(handlers!, `${rule} ${name}`)
            ])
          )) as T
  if (typeof handler === "function") return wrapped(handler, "each")
  const present = TRIGGERS.filter((trigger) => handler[trigger] !== undefined)
  return {
    ...handler,
    ...Object.fromEntries(present.map((trigger) => [trigger, wrapped(handler[trigger]!, trigger)]))
  }
}

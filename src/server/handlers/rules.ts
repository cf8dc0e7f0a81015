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
  readonly upon: "each" | "agreed" | "heard"
  readonly quorum: string
  readonly run: HandlerFunction
}
const TRIGGERS = ["each", "agreed", "heard"] as const

export const getRules = (handler: AnyHandler): ReadonlyArray<Rule> => {
  const keyed: PhaseSpec = typeof handler === "function" ? { each: handler } : handler
  return TRIGGERS.flatMap((upon) => {
    const acts = keyed[upon] ?? []
    const byQuorum = isByQuorum(acts) ? acts : { quorum: acts }
    return Object.entries(byQuorum).flatMap(([quorum, some]) =>
      [some].flat().map((run) => ({ upon, quorum, run }))
    )
  })
}

const isByQuorum = (acts: RulesByQuorum): acts is Exclude<RulesByQuorum, Rules> =>
  typeof acts !== "function" && !Array.isArray(acts)

/** @param wrap also gets the place of the function in the handler, such as "agreed oneCorrect" */
export const wrapRules = (
  handler: AnyHandler,
  wrap: (run: HandlerFunction, rule: string) => HandlerFunction
): AnyHandler => {
  const wrapped = <T extends RulesByQuorum>(acts: T, rule: string): T =>
    (typeof acts === "function"
      ? wrap(acts, rule)
      : Array.isArray(acts)
        ? acts.map((run, i) => wrapped(run, `${rule} ${i}`))
        : Object.fromEntries(
            Object.entries(acts).map(([name, some]) => [name, wrapped(some, `${rule} ${name}`)])
          )) as T
  if (typeof handler === "function") return wrapped(handler, "each")
  const present = TRIGGERS.filter((upon) => handler[upon] !== undefined)
  return {
    ...handler,
    ...Object.fromEntries(present.map((upon) => [upon, wrapped(handler[upon]!, upon)]))
  }
}

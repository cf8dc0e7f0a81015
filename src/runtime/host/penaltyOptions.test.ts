/** Tests the validation of the `penalties` option. */
import { describe, expect, it } from "vitest"
import { type PenaltyConfig, validatePenalties } from "./penaltyOptions.ts"

const problem = (penalties: object): string | undefined => {
  const found = validatePenalties(penalties as PenaltyConfig)
  return found && `${found.reason}; ${found.hint}`
}

describe("validatePenalties", () => {
  it("accepts every documented value", () => {
    expect(problem({})).toBeUndefined()
    expect(problem({ onSpam: "throttle", onFault: "disconnect" })).toBeUndefined()
    expect(problem({ onSpam: "disconnect", onFault: "report" })).toBeUndefined()
  })

  it.each([
    [{ onSpam: "ban" }, 'onSpam value "ban"; expected "report" or "throttle" or "disconnect"'],
    [{ onFault: true }, 'onFault value true; expected "report" or "disconnect"']
  ])("rejects %o and lists the valid values", (penalties, text) => {
    expect(problem(penalties)).toBe(`invalid penalties.${text}`)
  })
})

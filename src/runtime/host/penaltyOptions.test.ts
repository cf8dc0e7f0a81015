/** Tests the `penalties` option. */
import { expect, it } from "vitest"
import { type PenaltyConfig, toPenaltyOptions, validatePenalties } from "./penaltyOptions.ts"

it("validatePenalties accepts every documented value, and lists them for any other", () => {
  for (const valid of [{}, { onFault: "report" }, { onFault: "disconnect" }] as const)
    expect(validatePenalties(valid)).toBeUndefined()
  expect(validatePenalties({ onFault: true } as unknown as PenaltyConfig)).toEqual({
    reason: "invalid penalties.onFault value true",
    hint: 'expected "report" or "disconnect"'
  })
})

it("faults are only reported on unauthenticated links", () => {
  const getPolicy = (isAuthenticated: boolean) =>
    toPenaltyOptions({ onFault: "disconnect" }, isAuthenticated).onFault
  expect([getPolicy(true), getPolicy(false)]).toEqual(["disconnect", "report"])
})

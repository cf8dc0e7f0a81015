import { describe, expect, it } from "vitest"
import type { MemberOutcome } from "../callTypes.ts"
import { CallError } from "./CallError.ts"
import { except, withoutFailed } from "./Configuration.ts"

describe("Configuration", () => {
  it("except returns a new array without duplicates, in the order of the first argument", () => {
    expect(except(Object.freeze([4, 3, 1, 4]), [1])).toEqual([4, 3])
    expect(except([1], [1])).toEqual([])
  })

  const failed = (code: "unavailable" | "deadline_exceeded") => {
    const outcomes: ReadonlyArray<MemberOutcome> = [
      { node: 1, outcome: "replied", ran: "yes" },
      { node: 2, outcome: "failed", code: "internal", ran: "maybe" },
      { node: 3, outcome: "pending", ran: "maybe" },
      { node: 4, outcome: "disagreed", ran: "yes" }
    ]
    return new CallError({ code, reason: code, method: "a.B/C", needed: 3, received: 1, outcomes })
  }
  it("withoutFailed removes failed nodes, and also pending nodes after a timeout", () => {
    expect(withoutFailed([5, 4, 3, 2, 1], failed("unavailable"))).toEqual([5, 4, 3, 1])
    expect(withoutFailed([5, 4, 3, 2, 1], failed("deadline_exceeded"))).toEqual([5, 4, 1])
  })
})

import { describe, expect, it } from "vitest"
import type { MemberOutcome } from "../callTypes.ts"
import { CallError } from "./CallError.ts"
import * as Configuration from "./Configuration.ts"

const { union, intersect, except, equals, withoutFailed } = Configuration

describe("Configuration", () => {
  it("provides set operations that preserve the order of the first argument", () => {
    expect(union([3, 1], [2, 3, 2])).toEqual([3, 1, 2])
    expect(intersect([4, 3, 1, 3], [1, 3])).toEqual([3, 1])
    expect(except([4, 3, 1, 4], [1])).toEqual([4, 3])
    expect(except([1], [1])).toEqual([])
    expect(union([], [])).toEqual([])
  })

  it("compares nodes regardless of order and duplicates", () => {
    expect(equals([1, 2, 3], [3, 2, 1, 1])).toBe(true)
    expect(equals([1, 2], [1, 2, 3])).toBe(false)
    expect(equals([1, 2, 3], [1, 2])).toBe(false)
    expect(equals([], [])).toBe(true)
  })

  it("never mutates its arguments", () => {
    const nodes = Object.freeze([2, 1])
    for (const change of [union, intersect, except]) expect(change(nodes, [2])).not.toBe(nodes)
    expect(nodes).toEqual([2, 1])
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

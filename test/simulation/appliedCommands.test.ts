import { describe, expect, it } from "vitest"
import type { DecidedEntry } from "../../src/server/engine/types/walRecord.ts"
import { toCallKey } from "../../src/testing/invariants/callKey.ts"
import { DecisionChecker } from "../../src/testing/invariants/checkDecisions.ts"
import { formatReason } from "../../src/testing/linearizability/propertyViolation.ts"
import { makeLedger } from "../support/protocols/ledger.ts"
import { jsonCodec } from "../support/stepped/jsonProtocol.ts"

const AT = { lane: "slots", index: 1 }
const CONTEXT = { ...AT, call: undefined, stateBytesMax: 0, bodyBytesMax: 0, tentative: false }
const decided = (value: string): DecidedEntry => ({
  kind: "decided",
  protocol: 1,
  ...AT,
  items: [{ command: jsonCodec.encode({ value }) }]
})
const makeChecker = () => {
  const failures: Array<string> = []
  const spec = makeLedger(() => [])
  return { failures, checker: new DecisionChecker((it) => failures.push(formatReason(it)), spec) }
}

describe("DecisionChecker", () => {
  it("accepts a command that is applied before any log has persisted its decision", () => {
    const { checker, failures } = makeChecker()
    checker.onApplied(1, { value: "a" }, CONTEXT)
    checker.onLogged(2, decided("a"))
    expect([failures, checker.checkLiveness([2])]).toEqual([[], undefined])
  })

  it.each(["before", "after"])("reports a command applied %s a different decision", (when) => {
    const { checker, failures } = makeChecker()
    if (when === "after") checker.onLogged(2, decided("b"))
    checker.onApplied(1, { value: "a" }, CONTEXT)
    if (when === "before") checker.onLogged(2, decided("b"))
    expect(failures).toEqual([expect.stringContaining("durability: at slots/1, node 1 applied")])
  })

  it("counts a call as executed by a snapshot that covers the lower of its two indexes", () => {
    const { checker } = makeChecker()
    const call = { session: "s", index: 1, method: "submit" }
    const items = decided("a").items.map((item) => ({ ...item, call }))
    for (const index of [5, 3]) checker.onLogged(2, { ...decided("a"), index, items })
    const state = { kind: "installed", protocol: 1, lane: "slots", body: new Uint8Array() } as const
    checker.onInstalled(1, { ...state, index: 2 })
    expect(checker.hasExecuted(1, toCallKey("s", 1))).toBe(false)
    checker.onInstalled(1, { ...state, index: 4 })
    expect(checker.hasExecuted(1, toCallKey("s", 1))).toBe(true)
  })

  it("reports a command applied at an index that the group never decides", () => {
    const { checker } = makeChecker()
    checker.onApplied(1, { value: "a" }, CONTEXT)
    expect(checker.checkLiveness([1])?.detail).toMatch(
      /node 1 applied slots\/1, which the group never decided/
    )
  })
})

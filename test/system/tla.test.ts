/**
 * Tests the traces that `npm run tool -- tla` passes to TLC. The TLA+ specifications themselves are
 * not in this repository.
 */
import { expect, it } from "vitest"
import { hpaxos } from "../tla/hpaxos.ts"
import { paxos } from "../tla/paxos.ts"

it.each([
  ["Paxos", paxos, ["1a", "1b", "2a", "2b", "answer"]],
  ["HPaxos", hpaxos, ["proposal", "promise", "vote", "decision"]]
])(
  "%s traces are deterministic, cover all message types and reflect an injected bug",
  (_, specified, types) => {
    const recorded = specified.recorded([1, 2], false)
    for (const type of types) expect(recorded).toContain(`[type |-> "${type}"`)
    expect(specified.recorded([1, 2], false)).toBe(recorded)
    expect(specified.recorded([1, 2], true)).not.toBe(recorded)
  }
)

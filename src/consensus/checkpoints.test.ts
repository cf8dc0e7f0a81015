import { expect, it } from "vitest"
import { assessLag } from "./checkpoints.ts"

it("a transfer does not count as closing in, but the slots applied after it do", () => {
  const offered = { index: 260, length: 0 }
  const before = assessLag({ applied: 0, fetching: 220, window: 128 }, offered)
  const isClosingIn = (applied: number) =>
    assessLag({ applied, fetching: 0, window: 128 }, offered, before).isClosingIn
  expect([220, 221].map(isClosingIn)).toEqual([false, true])
})

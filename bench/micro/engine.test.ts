import { expect, it, vi } from "vitest"
import { Group, measureSteps } from "./engine.ts"

it("the engine benchmark reports a time only if every broadcast has a reply", () => {
  // A duration of zero runs one block of broadcasts.
  expect(measureSteps(new Group(4), 0)).toBeGreaterThan(0)
  const group = new Group(4)
  const step = group.engine.step.bind(group.engine)
  vi.spyOn(group.engine, "step").mockImplementation((input) =>
    step(input).filter(({ kind }) => kind !== "reply")
  )
  expect(() => measureSteps(group, 0)).toThrow("64 broadcasts had no reply")
})

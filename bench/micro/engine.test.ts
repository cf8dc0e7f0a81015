import { expect, it, vi } from "vitest"
import { Group, StepLoop } from "./engine.ts"

it("the engine benchmark counts missing replies as errors only after the warm-up", () => {
  const group = new Group({ nodes: 4, payloadBytes: 16 })
  const step = group.engine.step.bind(group.engine)
  vi.spyOn(group.engine, "step").mockImplementation((input) =>
    step(input).filter(({ kind }) => kind !== "reply")
  )
  const steps = new StepLoop(group, 3)
  // A duration of zero runs one block of three broadcasts.
  steps.runFor(0)
  steps.forget()
  steps.runFor(0)
  expect(steps.measured()).toMatchObject({ errors: 3, extraMetrics: { instances: 3 } })
})

import { expect, it, onTestFinished, vi } from "vitest"
import { TurnScheduler } from "../../../src/runtime/transport/turn.ts"

const eventLoopRound = (): Promise<void> => new Promise((done) => setImmediate(done))

it("work runs once for all that woke it, before the event loop goes on", async () => {
  let turns = 0
  const turn = new TurnScheduler(() => turns++)
  const round = eventLoopRound()
  turn.wake()
  turn.wake()
  expect(turns).toBe(0)
  await round
  expect(turns).toBe(1)
})

it("work that wakes itself lets the event loop go round", async () => {
  let isBusy = true
  const turn = new TurnScheduler(() => {
    if (isBusy) turn.wake()
  })
  turn.wake()
  await eventLoopRound()
  isBusy = false
})

it("what comes right after a turn shares the next one", async () => {
  vi.spyOn(performance, "now").mockReturnValue(1)
  onTestFinished(() => void vi.restoreAllMocks())
  let turns = 0
  const turn = new TurnScheduler(() => turns++)
  // Node runs what waits for the next tick after each socket that it has read.
  for (let socket = 0; socket < 100; socket++) {
    turn.wake()
    await new Promise((done) => process.nextTick(done))
  }
  await eventLoopRound()
  expect(turns).toBe(2)
})

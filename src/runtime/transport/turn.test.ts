import { expect, it, onTestFinished, vi } from "vitest"
import { TurnScheduler } from "./turn.ts"

const eventLoopRound = (): Promise<void> => new Promise((done) => setImmediate(done))

it("TurnScheduler coalesces wakeups into one turn before the next setImmediate", async () => {
  let turns = 0
  const turn = new TurnScheduler(() => turns++)
  const round = eventLoopRound()
  turn.wake()
  turn.wake()
  expect(turns).toBe(0)
  await round
  expect(turns).toBe(1)
})

it("TurnScheduler yields to the event loop when a turn keeps waking itself", async () => {
  let isBusy = true
  const turn = new TurnScheduler(() => {
    if (isBusy) turn.wake()
  })
  turn.wake()
  await eventLoopRound()
  isBusy = false
})

it("TurnScheduler batches the wakeups that closely follow a turn into one more turn", async () => {
  vi.spyOn(performance, "now").mockReturnValue(1)
  onTestFinished(() => void vi.restoreAllMocks())
  let turns = 0
  const turn = new TurnScheduler(() => turns++)
  // Node.js runs the nextTick queue after each socket that it reads.
  for (let socket = 0; socket < 100; socket++) {
    turn.wake()
    await new Promise((done) => process.nextTick(done))
  }
  await eventLoopRound()
  expect(turns).toBe(2)
})

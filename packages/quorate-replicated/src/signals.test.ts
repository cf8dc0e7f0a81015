import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { describe, expect, it } from "vitest"
import { FakeConsensus } from "../test/support/fakeConsensus.ts"
import { OutcomeUnknownError, replicated } from "./index.ts"
import { anySignal, makeCancelable, shareNextCall } from "./signals.ts"

const counter = replicated({
  name: "counter",
  state: () => ({ count: 0 }),
  commands: { add: (state) => ++state.count }
})

const nextTurn = () => new Promise((resolve) => setImmediate(resolve))

describe("an idle replica", () => {
  it("forgets the iterators that have ended, and the waits that have timed out", async () => {
    const group = new FakeConsensus(counter)
    await group.call(1, "add", undefined)
    const { instance } = group.replica(2)
    const controller = new AbortController()
    const states = instance.states()
    await states.next()
    const pending = [states.next(), instance.changes(instance.position, controller.signal).next()]
    await instance.waitForApplyWithin(1)
    expect(instance["applyWaiters"].size).toBe(2)
    controller.abort()
    await Promise.all([...pending, states.return()])
    expect(instance["applyWaiters"].size).toBe(0)
  })

  it("retries a read until its timeout", async () => {
    const group = new FakeConsensus(counter)
    const { instance } = group.replica(2)
    let attempts = 0
    const readIndex = async () => (++attempts === 2 ? 0 : Promise.reject(new Error("no quorum")))
    Object.assign(instance.group, { readIndex })
    await instance.confirmRead({ timeoutMs: 300_000 })
    await expect(instance.confirmRead({ timeoutMs: 1 })).rejects.toThrow(OutcomeUnknownError)
  })
})

it("shareNextCall never shares a call that was already in flight", async () => {
  const calls: Array<(result: number) => void> = []
  const read = shareNextCall(() => new Promise<number>((resolve) => calls.push(resolve)))
  const early = [read(), read()]
  await nextTurn()
  const late = [read(), read()]
  for (const result of [1, 2]) {
    calls.shift()!(result)
    await nextTurn()
  }
  expect([await Promise.all([...early, ...late]), calls]).toEqual([[1, 1, 2, 2], []])
})

it("makeCancelable passes on the errors of its generator and of its consumer", async () => {
  const error = new Error("no")
  const make = () =>
    makeCancelable(undefined, async function* () {
      yield 1
      throw error
    })
  const [failing, canceled] = [make(), make()]
  await Promise.all([failing.next(), canceled.next()])
  await expect(failing.next()).rejects.toBe(error)
  await expect(canceled.throw(error)).rejects.toBe(error)
})

it("anySignal reports the abort of a source that has since been garbage-collected", async () => {
  const abortOneSource = (): AbortSignal => {
    const source = new AbortController()
    const signal = anySignal([source.signal, new AbortController().signal])
    source.abort("done")
    return signal
  }
  const signal = abortOneSource()
  // A weak reference keeps its target alive until the current task ends.
  await nextTurn()
  setFlagsFromString("--expose-gc")
  runInNewContext("gc()")
  expect(signal.reason).toBe("done")
})

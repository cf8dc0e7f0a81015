import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import type { CommandRequest, Outcome } from "../replica.ts"
import { BatchReceiver, BatchSender, RESEND_MS, RUNNING_BYTES_MAX } from "./forwarding.ts"

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const EXECUTED: Outcome = { kind: "executed", index: 7 }
const REFUSED: Outcome = { kind: "refused", failure: { message: "taken", statusCode: 409 } }

/** Sends a batch of one command. The test delivers the one-way messages and ends the executions. */
const forward = (inputBytes = 0) => {
  const messages: Array<() => void> = []
  const executions: Array<PromiseWithResolvers<Outcome>> = []
  const receiver = new BatchReceiver(() => {
    executions.push(Promise.withResolvers())
    return executions.at(-1)!.promise
  })
  const sender: BatchSender = new BatchSender("follower", {
    sendOneWay: (_, batch) =>
      messages.push(() =>
        receiver.receive(batch, (it) => messages.push(() => sender.onResponse(batch, it)))
      ),
    execute: (_, batch) => receiver.execute(batch)
  })
  const request = { call: "a", name: "book", input: new Uint8Array(inputBytes) } as CommandRequest
  const send = () => sender.send(1, [request])
  const deliver = () => {
    messages.shift()!()
    return vi.advanceTimersByTimeAsync(0)
  }
  const finish = (outcome: Outcome) => {
    executions.at(-1)!.resolve(outcome)
    return vi.advanceTimersByTimeAsync(0)
  }
  return { outcomes: send(), send, sender, messages, executions, deliver, finish }
}
const waitForResend = () => vi.advanceTimersByTimeAsync(RESEND_MS)

describe("command forwarding", () => {
  it("takes one message if the command is executed", async () => {
    const { outcomes, sender, messages, executions, deliver, finish } = forward()
    await deliver()
    await finish(EXECUTED)
    sender.onApplied(() => undefined)
    sender.onApplied(() => 7)
    await waitForResend()
    expect([await outcomes, messages.length, executions.length]).toEqual([[EXECUTED], 0, 1])
  })

  it("reports a refusal at once, and ignores a response to an earlier process", async () => {
    const { outcomes, sender, deliver, finish } = forward()
    sender.onResponse({ sender: "before the restart", sequence: 1 }, [EXECUTED])
    await deliver()
    await finish(REFUSED)
    await deliver()
    expect(await outcomes).toEqual([REFUSED])
  })

  it("ignores a delayed refusal while the resent copy can execute", async () => {
    const { outcomes, deliver, finish } = forward()
    await deliver()
    await finish(REFUSED)
    await waitForResend()
    await deliver()
    await finish(EXECUTED)
    expect(await outcomes).toEqual([EXECUTED])
  })

  it("accepts no one-way batch at capacity, and frees capacity after an exception", async () => {
    const { send, executions, deliver } = forward(RUNNING_BYTES_MAX)
    await deliver()
    void send()
    await deliver()
    expect(executions).toHaveLength(1)
    executions[0]!.reject(new Error("no initial state"))
    await vi.advanceTimersByTimeAsync(0)
    void send()
    await deliver()
    expect(executions).toHaveLength(2)
  })

  it("reports an unknown outcome when the leader changes", async () => {
    const { outcomes, sender } = forward()
    sender.onLeaderChange()
    await expect(outcomes).rejects.toThrow("leader changed")
    expect(vi.getTimerCount()).toBe(0)
  })
})

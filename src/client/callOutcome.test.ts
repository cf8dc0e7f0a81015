/** Tests what a failed call reports about whether it took effect and whether it can be retried. */
import { describe, expect, it } from "vitest"
import { TestClient } from "../../test/support/harnesses/callTable.ts"
import { CODES, ERROR_CODES, type ErrorCode } from "../base/errorCode.ts"
import { encodeStatus } from "../wire/status.ts"
import { describeEffect, isRetryableFailure, tookEffect } from "./callOutcome.ts"

const UNCLEAR = "; the call may have taken effect or may still do so"
const NONE = "; the call had no effect"

/** Calls node 1, simulates the node's behavior with `play`, and lets the deadline pass. */
const getOutcome = (client: TestClient, play: (client: TestClient) => void) => {
  const call = client.call({ targets: [1] })
  play(client)
  client.pass(5_000)
  if (call.result?.ok !== false) throw new Error("the call fails")
  const { outcomes } = call.result
  return { tookEffect: tookEffect(outcomes), text: describeEffect(outcomes) }
}

const rejectWith = (code: ErrorCode) => (client: TestClient) =>
  client.fail(client.asked()[0]!, code)

describe("a failed call", () => {
  it("had no effect if it was never sent to a node", () => {
    expect(getOutcome(new TestClient(), () => {})).toEqual({ tookEffect: "no", text: NONE })
  })

  it("may have taken effect if it was sent to a node that did not reply", () => {
    const unclear = { tookEffect: "maybe", text: UNCLEAR }
    expect(getOutcome(new TestClient().up(1), () => {})).toEqual(unclear)
    expect(getOutcome(new TestClient().up(1), (client) => client.down(1))).toEqual(unclear)
    // A rejection of the second attempt does not show whether the first attempt ran.
    const again = (client: TestClient): void => {
      client.asked()
      client.down(1)
      client.up(1)
      rejectWith("unimplemented")(client)
    }
    expect(getOutcome(new TestClient().up(1), again)).toEqual(unclear)
  })

  it("had no effect only for specific error codes, which are not trusted in Byzantine mode", () => {
    const codes = Object.keys(ERROR_CODES) as Array<ErrorCode>
    const certain = codes.filter(
      (code) =>
        getOutcome(new TestClient().up(1), (client) => {
          rejectWith(code)(client)
          // Disconnect to prevent a retry.
          client.down(1)
        }).tookEffect === "no"
    )
    expect(certain).toEqual([
      "unimplemented",
      "too_early",
      "redirect",
      "window_full",
      "epoch_ended",
      "bad_signature"
    ])
    for (const code of certain) {
      const byzantineClient = new TestClient({ nodes: 4, model: "byzantine" }).up(1)
      expect(getOutcome(byzantineClient, rejectWith(code)).tookEffect).toBe("maybe")
    }
  })

  it("adds no remark about its effect to the message if a handler failed it", () => {
    const answered = { tookEffect: "maybe", text: "" }
    expect(getOutcome(new TestClient().up(1), rejectWith("handler_failed"))).toEqual(answered)
  })
})

describe("the retryability of a failed call", () => {
  /** Calls the targets, runs `play`, and lets the deadline pass. */
  const classify = (client: TestClient, play = (_: TestClient) => {}, targets = [1]) => {
    const call = client.call({ targets })
    play(client)
    client.pass(5_000)
    if (call.result?.ok !== false) throw new Error("expected the call to fail")
    const { code, outcomes } = call.result
    const nodeCodes = outcomes.map((it) => it.code)
    return { code, isRetryable: isRetryableFailure(code, nodeCodes), effect: tookEffect(outcomes) }
  }
  const connect = () => new TestClient({ nodes: 3 }).up(1, 2, 3)
  const failAll = (code: ErrorCode) => (client: TestClient) => {
    for (const attempt of client.asked()) client.fail(attempt, code)
  }

  it("is independent of whether the call took effect", () => {
    expect([
      classify(new TestClient({ nodes: 3 })),
      classify(connect()),
      classify(connect(), failAll("unimplemented")),
      classify(connect(), failAll("aborted"))
    ]).toEqual([
      { code: "deadline_exceeded", isRetryable: true, effect: "no" },
      { code: "deadline_exceeded", isRetryable: true, effect: "maybe" },
      { code: "unimplemented", isRetryable: false, effect: "no" },
      { code: "aborted", isRetryable: false, effect: "maybe" }
    ])
  })

  it.each(CODES)("is false, and no attempt follows, after handlers fail with %s", (code) => {
    const client = connect()
    const status = encodeStatus({ code })
    const play = () => client.fail(client.asked()[0]!, "handler_failed", { status })
    expect(classify(client, play)).toMatchObject({ code: "handler_failed", isRetryable: false })
    expect(client.asked()).toEqual([])
  })

  it("depends on the outcome at each node when the code is unavailable", () => {
    const failWith = (codes: ReadonlyArray<ErrorCode>) =>
      classify(
        connect(),
        (client) => client.asked().forEach((attempt, i) => client.fail(attempt, codes[i]!)),
        [1, 2, 3]
      )
    expect([
      failWith(["malformed", "canceled", "canceled"]),
      failWith(["handler_threw", "canceled", "canceled"])
    ]).toMatchObject([
      { code: "unavailable", isRetryable: true },
      { code: "unavailable", isRetryable: false }
    ])
  })
})

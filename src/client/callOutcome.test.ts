/** What a failed call says about its effect. */
import { describe, expect, it } from "vitest"
import { TestClient } from "../../test/support/testClient.ts"
import { ERROR_CODES, type ErrorCode } from "../base/errorCode.ts"
import { describeEffect, tookEffect } from "./callOutcome.ts"

const UNCLEAR = "; it may have taken effect, or may still do so"
const NONE = "; it had no effect"

/** Calls node 1, plays its part with `play`, and lets the deadline pass. */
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

describe("a call that failed", () => {
  it("had no effect if no node got it", () => {
    expect(getOutcome(new TestClient(), () => {})).toEqual({ tookEffect: "no", text: NONE })
  })

  it("may have taken effect if a node got it and did not answer", () => {
    const unclear = { tookEffect: "maybe", text: UNCLEAR }
    expect(getOutcome(new TestClient().up(1), () => {})).toEqual(unclear)
    expect(getOutcome(new TestClient().up(1), (client) => client.down(1))).toEqual(unclear)
    // A refusal of the second attempt says nothing about the first one.
    const again = (client: TestClient): void => {
      client.asked()
      client.down(1)
      client.up(1)
      rejectWith("unimplemented")(client)
    }
    expect(getOutcome(new TestClient().up(1), again)).toEqual(unclear)
  })

  it("had none for certain after few codes, and after none of a node that may lie", () => {
    const codes = Object.keys(ERROR_CODES) as Array<ErrorCode>
    const certain = codes.filter(
      (code) =>
        getOutcome(new TestClient().up(1), (client) => {
          rejectWith(code)(client)
          // No further attempt.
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
      const liar = new TestClient({ nodes: 4, model: "byzantine" }).up(1)
      expect(getOutcome(liar, rejectWith(code)).tookEffect).toBe("maybe")
    }
  })

  it("leaves it to the answers of the nodes where handlers failed it", () => {
    const answered = { tookEffect: "maybe", text: "" }
    expect(getOutcome(new TestClient().up(1), rejectWith("invalid_argument"))).toEqual(answered)
  })
})

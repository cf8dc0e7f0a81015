/** Tests `calls`, the list of open calls that the handlers of a protocol with lanes can read. */
import { expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

/**
 * `ask` accepts or rejects a call. `list` returns the open calls after the first `after` of them.
 */
const queue = makeProtocol(
  "q",
  {
    ask: [
      "multiparty",
      ({ message, refuse, reply, wait }) =>
        message.refuse ? refuse.overloaded() : message.reply ? reply({}) : wait
    ],
    list: [
      "rpc",
      ({ message, calls, reply }) =>
        reply({
          oldest: calls.oldest?.message.text,
          after: [...calls.after([...calls.after(0)][message.after - 1]?.cursor ?? 0)].map(
            ({ number, message }) => [number, message.text]
          )
        })
    ]
  },
  { lanes: { any: { rounds: "latest" } } }
)

it("calls lists open calls in arrival order and omits answered and rejected calls", () => {
  const nodes = new SteppedGroup(queue, 1, "crash")
  const ask = (index: number, message: object) =>
    nodes.call(1, makeRequest("q", "ask", message, { index }))
  const list = (index: number, after = 0) => {
    nodes.call(1, makeRequest("q", "list", { after }, { index: 100 + index }))
    return jsonCodec.decode(nodes.replies.at(-1)!.reply.body)
  }
  ask(1, { text: "a" })
  ask(2, { text: "b", reply: true })
  ask(3, { text: "c", refuse: true })
  ask(4, { text: "d" })
  expect(list(1)).toEqual({
    oldest: "a",
    after: [
      [1, "a"],
      [2, "d"]
    ]
  })
  expect(list(2, 1)).toEqual({ oldest: "a", after: [[2, "d"]] })
  // The client retries the first call, which keeps its position.
  ask(1, { text: "a" })
  expect(list(3, 0)).toEqual({
    oldest: "a",
    after: [
      [1, "a"],
      [2, "d"]
    ]
  })
  nodes.boot(1)
  expect(list(4)).toEqual({ after: [] })
})

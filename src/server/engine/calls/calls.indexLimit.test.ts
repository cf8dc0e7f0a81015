/** Clients choose their own call indexes, but every index must fit in a `CallId` message. */
import { expect, it } from "vitest"
import { makeSingleEngine } from "../../../../test/support/stepped/engineHelpers.ts"
import { makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"

it("P15: the engine rejects a call index that overflows CallId before running the handler", () => {
  const ran: Array<number> = []
  const spec = makeProtocol("far", {
    ask: ["multiparty", ({ call, reply, message }) => [ran.push(call.index), reply(message)][1]]
  })
  const { codes, call } = makeSingleEngine(spec)
  const far = 2 ** 32
  expect(codes(call("ask", far - 1, { ackedBelow: far - 1 }))).toEqual(["answer"])
  expect(codes(call("ask", far, { ackedBelow: far - 1 }))).toEqual(["window_full"])
  expect(codes(call("ask", 2 ** 40, { ackedBelow: 2 ** 40 }))).toEqual(["window_full"])
  expect(ran).toEqual([far - 1])
})

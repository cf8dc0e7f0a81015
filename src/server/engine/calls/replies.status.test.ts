/** Every attempt of a call receives the same status, whatever happens to the node in between. */
import { StringValueSchema } from "@bufbuild/protobuf/wkt"
import { describe, expect, it } from "vitest"
import { ask, makeLedger, put } from "../../../../test/support/protocols/ledger.ts"
import { makeProtocol, makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { Request } from "../../../wire/messages/message.ts"
import { encodeDetail, encodeStatus, readStatus } from "../../../wire/status.ts"

const makeDetails = (value: string) => [encodeDetail({ desc: StringValueSchema, value: { value } })]
const status = encodeStatus({ code: "already_exists", details: makeDetails("A1") })
const FAILURE = { code: "handler_failed", detail: "taken", status }

const attempt = (group: SteppedGroup, node: number, request: Request) => {
  group.forgetAnswers()
  group.call(node, request)
  group.settle()
  return group.replies.find(({ from }) => from === node)?.reply
}

describe("a handler's failure", () => {
  let runs = 0
  const shop = makeProtocol("shop", {
    book: [
      "multiparty",
      ({ message, fail }) => {
        runs++
        return fail("already_exists", "taken", makeDetails(message.seat))
      }
    ]
  })

  it("is repeated after a restart and after a checkpoint, without running the handler", () => {
    const group = new SteppedGroup(shop, 1, "crash")
    const request = makeRequest("shop", "book", { seat: "A1" })
    runs = 0
    expect(attempt(group, 1, request)).toMatchObject(FAILURE)
    group.restart(1)
    expect(attempt(group, 1, request)).toMatchObject(FAILURE)
    group.compact(1)
    group.restart(1)
    expect(attempt(group, 1, request)).toMatchObject(FAILURE)
    expect(runs).toBe(1)
  })

  it("counts as an exception if its details are too large", () => {
    const group = new SteppedGroup(shop, 1, "crash")
    const request = makeRequest("shop", "book", { seat: "A".repeat(5_000) })
    expect(attempt(group, 1, request)?.code).toBe("handler_threw")
    expect(group.reports(1).join()).toMatch(
      /details that are too large: 5\d+ bytes \(limit: 4096\)/
    )
  })
})

describe("a state machine's oversized result fails only its own call, and is logged", () => {
  const tooLarge = expect.stringMatching(/returned a result that is too large: \d+ bytes/)
  const script = ({ message, apply, read }: any) =>
    message.slot === undefined
      ? read({}, { after: 0 })
      : apply({}, { call: { session: message.session, index: message.call, method: "put" } })

  it.each([
    ["apply", put(1, { slot: 1 })],
    ["read", ask(1, {})]
  ])("%s", (name, request) => {
    const ledger = makeLedger(script, { [name]: () => ({ text: "A".repeat(500) }) })
    const group = new SteppedGroup(ledger, 1, "crash", { bodyBytesMax: 500 })
    expect(attempt(group, 1, request)).toMatchObject({ code: "handler_threw", detail: tooLarge })
    expect(group.reports(1)).toEqual([tooLarge])
    expect(group.hasHalted).toBe(false)
  })
})

it("only RPC and QUORUM handlers receive a response and a timeout", () => {
  const seen: Array<unknown> = []
  const note = ({ call, response, wait }: any) => {
    seen.push([call.timeoutMs, response !== undefined])
    return wait
  }
  const kinds = { a: ["rpc", note], b: ["quorum", note], c: ["multiparty", note] } as const
  const group = new SteppedGroup(makeProtocol("all", kinds), 1, "crash")
  for (const [i, [method, deadlineMs]] of (
    [
      ["a", 700],
      ["b", 0],
      ["c", 700]
    ] as const
  ).entries())
    group.call(1, makeRequest("all", method, {}, { index: i + 1, deadlineMs }))
  expect(seen).toEqual([
    [700, true],
    [undefined, true],
    [undefined, false]
  ])
})

it("a refused attempt's headers are not sent with the next attempt's reply", () => {
  let runs = 0
  const get = ({ response, refuse, reply }: any) => {
    response.header("x-run", `${++runs}`)
    return runs === 1 ? refuse.overloaded() : reply({})
  }
  const group = new SteppedGroup(makeProtocol("kv", { get: ["rpc", get] }), 1, "crash")
  const send = () => readStatus(attempt(group, 1, makeRequest("kv", "get", {}))?.status).headers
  expect([send(), send(), send()]).toEqual([[], [["x-run", "2"]], [["x-run", "2"]]])
})

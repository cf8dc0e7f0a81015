/** Tests what the engine logs and emits when it evicts a session (P7). */
import { beforeEach, describe, expect, it } from "vitest"
import {
  broadcastRequest,
  makeSingleEngine
} from "../../../../test/support/stepped/engineHelpers.ts"
import { bracha, makeProtocol, makeSession } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const TIGHT = { sessionsMax: 2 }
const opened = (n: number): string => makeSession(n, n * 1_000)

it("evicting a session interrupts its Effects and ignores their directives", () => {
  const asks = makeProtocol("e", { ask: ["rpc", () => ({ effect: true })] })
  const { step, call } = makeSingleEngine(asks, TIGHT)
  const ask = (n: number) =>
    step({ atMs: 20_000, ...call("ask", 1, { session: opened(n) }) }).map(({ kind }) => kind)
  expect([ask(1), ask(2)]).toEqual([["run"], ["run"]])
  expect(ask(3)).toEqual(["store", "expiryWatermark", "interrupt", "reply", "run"])
  expect(step({ kind: "effectResult", token: 1, result: [] })).toEqual([])
})

describe("the expiry watermark", () => {
  let nodes: SteppedGroup
  beforeEach(() => {
    nodes = new SteppedGroup(bracha, 4, "byzantine", TIGHT)
    nodes.atMs = 20_000
    for (const n of [1, 2, 3]) {
      for (const id of nodes.ids) nodes.call(id, broadcastRequest(1, { session: opened(n) }))
      nodes.settle()
    }
  })

  it("is the first entry of its WAL record", () => {
    const record = nodes.logs.get(1)!.find(({ entries }) => entries[0]!.kind === "expiryWatermark")!
    expect(record.entries.map(({ kind }) => kind)).toEqual(["expiryWatermark", "phase", "voted"])
  })

  it("never decreases, even if the node starts with a lower value", () => {
    nodes.boot(1, 2_000)
    nodes.replies.length = 0
    for (const n of [2, 3]) nodes.call(1, broadcastRequest(1, { session: opened(n) }))
    const codes = nodes.replies.map(({ reply }) => reply.code ?? "answer")
    expect(codes).toEqual(["session_expired", "answer"])
  })

  it("is emitted after its WAL record when it changes", () => {
    const kinds = nodes.outputs.filter(({ from }) => from === 1).map(({ output }) => output.kind)
    const at = kinds.lastIndexOf("expiryWatermark")
    expect(kinds.slice(at - 1, at + 1)).toEqual(["store", "expiryWatermark"])
  })
})

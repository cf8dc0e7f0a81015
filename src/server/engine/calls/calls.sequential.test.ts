/** Tests Effects that run sequentially for each client (src/protocol/Sequential.ts). */
import { describe, expect, it } from "vitest"
import { makeSingleEngine } from "../../../../test/support/stepped/engineHelpers.ts"
import {
  latin1Bytes,
  makeProtocol,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { ANONYMOUS_CLIENTS, LOCAL_CLIENT } from "../../../base/clientNames.ts"
import { getMethodId } from "../../../wire/messages/message.ts"
import type { Output } from "../types/output.ts"
import { PER_CLIENT, RELEASED } from "../types/protocol.ts"

const queued = { effect: true, [PER_CLIENT]: true }
const protocol = makeProtocol("q", {
  write: ["rpc", () => queued],
  tell: ["unicast", () => queued],
  free: ["rpc", () => ({ effect: true })],
  now: ["rpc", ({ reply }) => reply({})]
})

const effectEvents = (outputs: ReadonlyArray<Output>): ReadonlyArray<string> =>
  outputs.flatMap((it) =>
    it.kind === "run" || it.kind === "interrupt" ? [`${it.kind} ${it.token}`] : []
  )

const client = (limits = {}) => {
  const { engine, step, call, codes } = makeSingleEngine(protocol, limits)
  const make = (method: string, index: number, name = "a", deadlineMs = 0) =>
    step({
      ...call(method, index, {
        session: makeSession(name === "a" ? 1 : name.charCodeAt(0)),
        deadlineMs
      }),
      client: name
    })
  const ran = (token: number, result: unknown = []) =>
    effectEvents(step({ kind: "effectResult", token, result }))
  const cancel = (index: number) =>
    effectEvents(step({ kind: "cancel", route: 1, session: makeSession(1), index }))
  return { engine, step, codes, call, make, ran, cancel }
}

describe("sequential handlers", () => {
  it("run one at a time per client without blocking other methods or clients", () => {
    const { engine, make, ran } = client()
    expect([1, 2, 3].map((index) => effectEvents(make("write", index)))).toEqual([
      ["run 1"],
      [],
      []
    ])
    expect(effectEvents(make("free", 4))).toEqual(["run 4"])
    expect(make("now", 5)).toMatchObject([{ kind: "reply" }])
    expect(effectEvents(make("write", 1, "b"))).toEqual(["run 5"])
    expect(ran(1)).toEqual(["run 2"])
    expect(ran(2, { failure: "it threw" })).toEqual(["run 3"])
    for (const token of [3, 4, 5]) expect(ran(token)).toEqual([])
    expect(engine.status.size()).toMatchObject({ effects: 0 })
    expect(effectEvents(make("write", 6))).toEqual(["run 6"])
  })

  it("start the next Effect exactly once when the current Effect calls `release`", () => {
    const { make, ran } = client()
    for (const index of [1, 2, 3]) make("write", index)
    expect(ran(1, RELEASED)).toEqual(["run 2"])
    expect(ran(1, RELEASED)).toEqual([])
    expect(ran(1)).toEqual([])
    expect(ran(2)).toEqual(["run 3"])
  })

  it("interrupt a hanging Effect at its deadline and start the next Effect", () => {
    const { make, step } = client()
    make("write", 1, "a", 500)
    make("write", 2)
    expect(effectEvents(step({ kind: "tick", atMs: 2_499 }))).toEqual([])
    expect(effectEvents(step({ kind: "tick", atMs: 2_500 }))).toEqual(["interrupt 1", "run 2"])
  })

  it("remove a canceled call from the queue, whether it is running or waiting", () => {
    const { engine, make, ran, cancel } = client()
    for (const index of [1, 2, 3, 4]) make("write", index)
    expect(cancel(2)).toEqual(["interrupt 2"])
    expect(cancel(1)).toEqual(["interrupt 1", "run 3"])
    expect(ran(3)).toEqual(["run 4"])
    expect(ran(4)).toEqual([])
    expect(engine.status.size()).toMatchObject({ effects: 0 })
  })

  it("queue one-way messages with calls, unless the client is unidentified", () => {
    const { make, step, ran } = client()
    make("write", 1)
    const tell = (name?: string) => {
      const message = { kind: "oneWay", method: getMethodId("q/tell"), body: latin1Bytes("{}") }
      return effectEvents(step({ kind: "oneWay", route: 1, message, client: name }))
    }
    expect([tell("a"), tell("b"), tell(), tell()]).toEqual([[], ["run 3"], ["run 4"], ["run 5"]])
    expect(ran(1)).toEqual(["run 2"])
  })

  it.each([LOCAL_CLIENT, ANONYMOUS_CLIENTS])(
    "never queue calls from %s, because those calls may be nested",
    (name) => {
      const { make } = client()
      expect(effectEvents(make("write", 1, name))).toEqual(["run 1"])
      expect(effectEvents(make("write", 2, name))).toEqual(["run 2"])
    }
  )

  it("count queued Effects toward the client's account", () => {
    const { make } = client({ clientsBytesMax: 400_000 })
    make("write", 1)
    make("write", 2)
    expect(make("write", 3)).toMatchObject([
      { kind: "reply", reply: { code: "resource_exhausted" } }
    ])
    expect(effectEvents(make("write", 1, "b"))).toEqual(["run 3"])
  })
})

import { describe, expect, it } from "vitest"
import { withMutationCheck } from "../../src/server/engine/handlers/wrapHandlers.ts"
import { bracha, latin1Bytes, makeProtocol } from "../support/stepped/jsonProtocol.ts"

it("withMutationCheck throws if a handler mutates a message at any depth", () => {
  const { decode } = withMutationCheck(bracha).methods[0]!.input
  const message = decode(latin1Bytes('{"text":"a","deep":{"list":[{"n":1}]}}')) as {
    text: string
    deep: { list: Array<{ n: number }> }
  }
  expect(() => (message.text = "b")).toThrow(TypeError)
  expect(() => message.deep.list.push({ n: 2 })).toThrow(TypeError)
  expect(() => (message.deep.list[0]!.n = 2)).toThrow(TypeError)
  expect(message).toEqual({ text: "a", deep: { list: [{ n: 1 }] } })
})

it("withMutationCheck leaves the byte fields of a message unchanged", () => {
  const { decode } = withMutationCheck(bracha).methods[0]!.input
  expect(decode(latin1Bytes('{"session":{"hex":"ab"}}'))).toEqual({ session: latin1Bytes("ab") })
})

describe("withMutationCheck on protocol state", () => {
  const initial = () => ({
    left: 0,
    at: new Date(7),
    list: [1],
    seen: new Map([["a", { n: 1 }]]),
    all: new Set([1])
  })
  const runs = (
    write: (state: any) => unknown,
    call: "multiparty" | "rpc" = "multiparty"
  ): unknown => {
    const state = initial()
    const spec = makeProtocol("w", { call: [call, ({ state: it }) => write(it) as never] })
    const { handler } = withMutationCheck(spec).methods[0]!
    const result = (handler as (context: object) => unknown)({ state })
    expect(state).toEqual(initial())
    return result
  }

  it.each<[string, (state: any) => unknown]>([
    ["assigns", (it) => (it.left = 1)],
    ["assigns to a nested element", (it) => (it.list[0] = 2)],
    ["changes a date", (it) => it.at.setTime(8)],
    ["pushes", (it) => it.list.push(2)],
    ["deletes", (it) => delete it.left],
    ["sets", (it) => it.seen.set("b", {})],
    ["clears", (it) => it.seen.clear()],
    ["adds", (it) => it.all.add(2)],
    ["mutates a value returned by Map.get", (it) => (it.seen.get("a").n = 2)],
    ["mutates a value returned by Map.values", (it) => it.seen.values().next().value.n++],
    [
      "mutates a value while iterating over a map",
      (it) => [...it.seen].map(([, value]) => value.n++)
    ],
    ["mutates a value in Map.forEach", (it) => it.seen.forEach((value: any) => value.n++)]
  ])("throws if a handler %s", (_, write) => {
    expect(() => runs(write)).toThrow("state is read-only in handlers")
    expect(() => runs(write, "rpc")).toThrow("state is read-only in handlers")
  })

  it("lets a handler read the state", () => {
    expect(runs((it) => [it.at.getTime(), +it.at])).toEqual([7, 7])
    expect(
      runs((it) => [it.left, ...it.list, ...it.seen.keys(), it.seen.size, [...it.all]])
    ).toEqual([0, 1, "a", 1, [1]])
    expect(runs((it) => it.list.map((n: number) => n + 1).concat(it.seen.get("a").n))).toEqual([
      2, 1
    ])
  })
})

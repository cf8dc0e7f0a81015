/** Calls between replicas whose commands differ, although their version number is the same. */
import { create } from "@bufbuild/protobuf"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import { NO_BYTES } from "../../../src/base/bytes.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { awaitStatus, FakeConsensus } from "../test/support/fakeConsensus.ts"
import { makeLogMachine } from "./cluster/protocol.ts"
import { checkInput } from "./command.ts"
import { EntriesSchema } from "./gen/replicated/v1/replicated_pb.ts"
import { command, replicated } from "./index.ts"
import { getState } from "./stateMachine.ts"

interface Outbox {
  readonly sent: Array<unknown>
}
type Send = (state: Outbox, input: any) => number | boolean
const state = (): Outbox => ({ sent: [] })
const makeService = (send: Send) => replicated({ name: "mail", state, commands: { send } })
const store: Send = ({ sent }, input) => sent.push(input)
const storing = (fields: Record<string, Schema.Codec<any>>) =>
  command(Schema.toStandardSchemaV1(Schema.Struct(fields)), store)

const ABOUT = {
  call: "",
  clientKey: NO_BYTES,
  isOperator: false,
  timeMs: 0,
  stateBytesMax: 2 ** 20
}

describe.each<{ added: string; old: Send; next: Send; input: object; reason: RegExp }>([
  {
    added: "field",
    old: ({ sent }, { to }) => sent.push(to),
    next: ({ sent }, { to, dryRun }) => dryRun || sent.push(to),
    input: { to: "ann", dryRun: true },
    reason: /"dryRun"/
  },
  {
    added: "field in a list item",
    old: ({ sent }, { list }) => sent.push(list[0].to),
    next: ({ sent }, { list }) => list[0].dryRun || sent.push(list[0].to),
    input: { list: [{ to: "ann", dryRun: true }] },
    reason: /dryRun"/
  },
  {
    added: "nested schema field",
    old: storing({ mail: Schema.Struct({ to: Schema.String }) }),
    next: storing({ mail: Schema.Struct({ to: Schema.String, cc: Schema.String }) }),
    input: { mail: { to: "ann", cc: "bob" } },
    reason: /unknown field "mail.cc"/
  },
  {
    added: "schema literal",
    old: storing({ by: Schema.Literals(["mail"]) }),
    next: storing({ by: Schema.Literals(["mail", "fax"]) }),
    input: { by: "fax" },
    reason: /by: Expected/
  }
])("a call with a new $added", ({ input, reason, ...sends }) => {
  const [old, next] = [makeService(sends.old), makeService(sends.next)]

  it("is rejected by an old leader, and accepted once the leader is upgraded", async () => {
    const group = new FakeConsensus(old)
    group.restart(2, next)
    await expect(group.call(2, "send", input)).rejects.toMatchObject({
      statusCode: 503,
      message: expect.stringMatching(reason)
    })
    expect(group.replica(2).instance.state).toEqual({ sent: [] })
    group.restart(1, next)
    expect(await awaitStatus(group.call(2, "send", input))).toBe("ok")
  })
})

describe("a group whose replicas run the same code", () => {
  it("accepts a field that the command reads only sometimes", async () => {
    const service = makeService(({ sent }, input) => input.isDraft || sent.push(input.to))
    const input = { isDraft: true, to: "ann" }
    expect(await new FakeConsensus(service).call(2, "send", input)).toBe(true)
  })

  it("treats inputs that differ only in key order as equal under one idempotency key", async () => {
    const group = new FakeConsensus(makeService(store))
    expect(
      await group.call(1, "send", { a: 1, b: { c: 2, d: 3 } }, { idempotencyKey: "key" })
    ).toBe(1)
    expect(
      await group.call(2, "send", { b: { d: 3, c: 2 }, a: 1 }, { idempotencyKey: "key" })
    ).toBe(1)
  })

  it("applies a schema's transformation exactly once", async () => {
    const group = new FakeConsensus(makeService(storing({ count: Schema.FiniteFromString })))
    await group.call(2, "send", { count: "7" })
    expect(group.replica(3).instance.state).toEqual({ sent: [{ count: 7 }] })
  })
})

describe("checkInput", () => {
  const send = storing({ to: Schema.String, data: Schema.Unknown })

  it("rejects a field that the schema drops", () => {
    const message = expect.stringContaining('unknown field "cc"')
    expect(() => checkInput([send], { to: "ann", data: 1, cc: "bob" })).toThrow(
      expect.objectContaining({ statusCode: 400, message })
    )
  })

  it("accepts undefined fields, and fields that the schema passes through", () => {
    const input = { to: "ann", data: { any: [{ thing: 1 }] }, cc: undefined }
    expect(checkInput([send], input).input).toEqual(encodeState(input))
  })
})

describe("the log", () => {
  const { validate, initial, apply, comparable } = makeLogMachine<unknown>(() => {})
  const entry = { id: "a", parent: "", timeMs: 0, call: "a", result: 0 }
  const operationOf = (more: object) =>
    create(EntriesSchema, { entries: [encodeState({ ...entry, ...more })] })

  it.each([
    ["field", { patches: [], priority: 1 }],
    ["kind of change", { patches: [{ move: ["state"], to: ["other"] }] }]
  ])("rejects an entry with an unknown %s, and halts if it commits anyway", (_, more) => {
    const operation = operationOf(more)
    expect(validate!(operation, false)).toMatch(/^invalid log entry/)
    expect(() => apply(initial(), operation, ABOUT)).toThrow("cannot interpret a committed")
  })

  it("compares equal whether or not a reader has applied the pending changes", () => {
    const [read, unread] = [initial(), initial()]
    const operation = operationOf({ patches: [{ set: ["state"], value: { a: 1 } }] })
    for (const machine of [read, unread]) apply(machine, operation, ABOUT)
    getState(read)
    expect(encodeState(read)).not.toEqual(encodeState(unread))
    expect(encodeState(comparable!(read))).toEqual(encodeState(comparable!(unread)))
  })
})

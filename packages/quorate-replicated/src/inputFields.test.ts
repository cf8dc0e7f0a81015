/** Calls between replicas whose commands differ, although their version number is the same. */
import { create } from "@bufbuild/protobuf"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import { CommandRequestSchema, EntriesSchema } from "../../../gen/replicated/v1/replicated_pb.ts"
import { NO_BYTES } from "../../../src/base/bytes.ts"
import { CallError } from "../../../src/client/effect/CallError.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { awaitStatus, FakeConsensus, MODES } from "../test/support/fakeConsensus.ts"
import { describeCaller, makePreflight } from "./byzantine/admission.ts"
import { executeByzantine } from "./byzantine/execute.ts"
import { bootstrap } from "./byzantine/votes.ts"
import { makeLogMachine } from "./cluster/protocol.ts"
import { checkInput } from "./command.ts"
import { digestCall } from "./idempotency.ts"
import { command, replicated } from "./index.ts"
import { getState } from "./stateMachine.ts"
import type { Program } from "./versions.ts"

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
  version: 1,
  stateBytesMax: 2 ** 20
}

const makeRequest = ({ program }: { readonly program: Program<Outbox> }, given: unknown) => {
  const input = encodeState(given)
  const call = digestCall("send", input)
  return create(CommandRequestSchema, {
    call,
    name: "send",
    input,
    ...describeCaller(program, "send", input)
  })
}
/** @param first the version with which the group started */
const makeReplica = ({ program }: { readonly program: Program<Outbox> }, first = program) => {
  const application = executeByzantine(
    program,
    () => {},
    () => {}
  )
  const initial = () => {
    const machine = application.initial()
    bootstrap(machine, first)
    return machine
  }
  return { ...application, initial }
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
    const group = new FakeConsensus("crash", old)
    group.restart(2, next)
    await expect(group.call(2, "send", input)).rejects.toMatchObject({
      statusCode: 503,
      message: expect.stringMatching(reason)
    })
    expect(group.replica(2).instance.state).toEqual({ sent: [] })
    group.restart(1, next)
    expect(await awaitStatus(group.call(2, "send", input))).toBe("ok")
  })

  it("is rejected by an old Byzantine replica, which halts if it commits anyway", () => {
    const order = makeRequest(next, input)
    expect(makeReplica(next).validate!(order, false)).toBeUndefined()
    const { validate, initial, apply } = makeReplica(old)
    expect(validate!(order, false)).toMatch(reason)
    expect(() => apply(initial(), order, ABOUT)).toThrow("cannot interpret a committed log entry")
  })
})

it("a client cannot halt upgraded replicas by naming a variable of the old build", () => {
  const old = makeService((state, e) => state.sent.push(e))
  const previous = makeService((state, t) => state.sent.push(t))
  const upgraded = replicated({ ...previous.definition, version: 2, previous, migrate: (it) => it })
  const request = { ...makeRequest(old, "hi"), fields: ["e"] }
  expect(makeReplica(old).validate!(request, false)).toBeUndefined()
  const { initial, apply } = makeReplica(upgraded, previous.program)
  const machine = initial()
  apply(machine, request, ABOUT)
  expect(getState(machine)).toEqual({ sent: ["hi"] })
})

describe.each(MODES)("a %s group whose replicas run the same code", (mode) => {
  it("accepts a field that the command reads only sometimes", async () => {
    const service = makeService(({ sent }, input) => input.isDraft || sent.push(input.to))
    const input = { isDraft: true, to: "ann" }
    expect(await new FakeConsensus(mode, service).call(2, "send", input)).toBe(true)
    expect(makeReplica(service).validate!(makeRequest(service, input), false)).toBeUndefined()
  })

  it("treats inputs that differ only in key order as equal under one idempotency key", async () => {
    const group = new FakeConsensus(mode, makeService(store))
    expect(
      await group.call(1, "send", { a: 1, b: { c: 2, d: 3 } }, { idempotencyKey: "key" })
    ).toBe(1)
    expect(
      await group.call(2, "send", { b: { d: 3, c: 2 }, a: 1 }, { idempotencyKey: "key" })
    ).toBe(1)
  })

  it("applies a schema's transformation exactly once", async () => {
    const group = new FakeConsensus(mode, makeService(storing({ count: Schema.FiniteFromString })))
    await group.call(2, "send", { count: "7" })
    expect(group.replica(3).instance.state).toEqual({ sent: [{ count: 7 }] })
  })
})

describe("checkInput", () => {
  const send = storing({ to: Schema.String, data: Schema.Unknown })

  it.each([false, true])("rejects a field that the schema drops (Byzantine: %s)", async (mode) => {
    await expect(checkInput(send, { to: "ann", data: 1, cc: "bob" }, mode)).rejects.toMatchObject({
      statusCode: 400,
      message: expect.stringContaining('unknown field "cc"')
    })
  })

  it("accepts undefined fields, and fields that the schema passes through", async () => {
    const input = { to: "ann", data: { any: [{ thing: 1 }] }, cc: undefined }
    expect(await checkInput(send, input, false)).toEqual(encodeState(input))
  })
})

describe("a Byzantine replica", () => {
  it("rejects a newer version's field alike before and after its own upgrade", () => {
    const old = makeService(({ sent }, { to }) => sent.push(to))
    const send: Send = ({ sent }, { to, dryRun }) => dryRun || sent.push(to)
    const next = replicated({
      name: "mail",
      version: 2,
      migrate: (outbox) => outbox,
      previous: old,
      state,
      commands: { send }
    })
    const order = makeRequest(next, { to: "ann", dryRun: true })
    for (const service of [old, next]) {
      const { validate, initial, apply } = makeReplica(service, old.program)
      const machine = initial()
      expect(validate!(order, false)).toBeUndefined()
      expect(apply(machine, order, ABOUT).rejection).toMatchObject({ statusCode: 503 })
      expect(getState(machine)).toEqual({ sent: [] })
    }
  })

  it("does not halt on a request that it admitted, even if its schema reads the clock", () => {
    const isFuture = Schema.makeFilter((atMs: number) => atMs > Date.now())
    const service = makeService(storing({ atMs: Schema.Number.check(isFuture) }))
    const order = { ...makeRequest(service, { atMs: 5 }), timeMs: 0 }
    const { validate, initial, apply } = makeReplica(service)
    expect(validate!(order, false)).toBeUndefined()
    expect(apply(initial(), order, { ...ABOUT, timeMs: 9 }).failure?.statusCode).toBe(400)
  })
})

describe("preflight", () => {
  it("reports every rejection, and asks only once about accepted fields", async () => {
    const asked: Array<boolean> = []
    const objection = makePreflight(async ({ fields }) => {
      asked.push(fields.includes("cc"))
      if (!fields.includes("cc")) return
      const outcomes = [
        { node: 2, outcome: "failed", ran: "yes", code: "invalid_argument", detail: "no cc" }
      ] as const
      throw new CallError({
        code: "invalid_argument",
        reason: "handler_failed",
        method: "Read",
        needed: 3,
        received: 1,
        outcomes
      })
    })
    const service = makeService(({ sent }, { to, cc }) => sent.push(to, cc))
    const reasons = []
    for (const input of [{ to: "ann" }, { to: "bob" }, { cc: "ann" }, { cc: "ann" }])
      reasons.push(await objection(makeRequest(service, input)))
    expect(reasons).toEqual([undefined, undefined, "no cc", "no cc"])
    expect(asked).toEqual([false, true, true])
  })
})

describe("the log of a crash-tolerant group", () => {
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

import { create, type DescMethod, type DescService, fromBinary } from "@bufbuild/protobuf"
import {
  BytesValueSchema,
  FieldDescriptorProtoSchema,
  Int32ValueSchema,
  ListValueSchema,
  ValueSchema
} from "@bufbuild/protobuf/wkt"
import { Code, ConnectError } from "@connectrpc/connect"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { ItemSchema, Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { CommandSchema } from "../../../gen/quorate/v1/application_pb.ts"
import { makeNodeSchema } from "../../../test/support/models/schemas.ts"
import { NO_BYTES } from "../../base/bytes.ts"
import { Journal } from "../../state/journal.ts"
import { decodeState, encodeState, packPages } from "../../state/stateCodec.ts"
import { getTables, PACKED_SIZE_MIN, Table } from "../../state/Table.ts"
import type { Definition, Writable, WriteContext } from "./definition.ts"
import { decodeOutcome, decodeResult, encodeCall } from "./encoding.ts"
import { make } from "./make.ts"
import type { State } from "./state.ts"
import { EXPIRED_MAX } from "./transaction.ts"

interface Fields {
  items: Table<unknown>
  count: number
  note?: string
}
type Write = (state: Writable<Fields>, context: WriteContext<Fields>) => unknown
const initial = (): Fields => ({ items: new Table(), count: 0 })
const STATE_BYTES_MAX = 1_000_000

/** One replica of a service whose `put` method runs whatever the test passes to `write`. */
class Replica {
  timeMs = 1_000_000
  readonly state: Fields & State
  private readonly spec
  private next: Write = () => {}

  constructor(size?: Definition<typeof Store, Fields>["size"]) {
    this.spec = make(Store, {
      initial,
      writes: {
        put: (state, _, context) => (this.next(state, context) ?? {}) as {},
        delete: () => ({})
      },
      reads: {
        get: ({ items }, { key }, { isOperator }) =>
          key === "wait" ? undefined : { value: `${key === "who" ? isOperator : items.get(key)}` }
      },
      ...(size && { size })
    }).spec
    this.state = this.spec.initial() as Fields & State
  }

  /** The encoded state, without the size that it records. */
  get encoded(): Uint8Array {
    return encodeState({ ...this.state, "~bytes": 0 })
  }

  apply(call: { content: Uint8Array }, command: object = {}, context: object = {}) {
    const limits = { stateBytesMax: STATE_BYTES_MAX, bodyBytesMax: 100_000 }
    return this.spec.apply(
      this.state,
      create(CommandSchema, { ...call, timeMs: this.timeMs, ...command }),
      { lane: "log", index: 1, call: { key: "1" }, tentative: false, ...limits, ...context }
    )
  }

  write(run: Write, { idempotencyKey = "", key = "", command = {}, context = {} } = {}) {
    this.next = run
    const result = this.apply(
      encodeCall(Store.method.put, { key }, { idempotencyKey }),
      command,
      context
    )
    return { ...decodeOutcome(result), result }
  }

  read(key: string, nowMs = this.timeMs, isRelayed = false) {
    const call = encodeCall(Store.method.get, { key }, { isRelayed })
    const caller = { clientKey: NO_BYTES, isOperator: true, mayBackUp: true }
    return this.spec.read(this.state, { ...call, ...caller, nowMs })
  }
}

const increment: Write = (state) => void state.count++
const throwing = (error: unknown) => (): never => {
  throw error
}
const recurse = (): number => 1 + recurse()

describe("make", () => {
  const [put, get] = [() => ({}), () => ({})]
  it.each([
    [{ writes: { put }, reads: { get } }, 'Store/Delete has no function; add "delete" to "writes"'],
    [{ writes: { put, delete: put, get } }, 'Store/Get belongs in "reads", because it has'],
    [{ writes: { put }, reads: { get, delete: put } }, 'Store/Delete belongs in "writes"'],
    [{ writes: { put: async () => ({}), delete: put }, reads: { get } }, "Store/Put is async"],
    [{ initial: () => new Table() }, '"initial" must return a plain object'],
    [{ initial: () => ({ list: [] }), tentative: true }, '"tentative" requires']
  ])("rejects invalid definition %#", (definition, message) => {
    expect(() => make(Store, { initial, ...definition } as never)).toThrow(message)
  })

  it("accepts only reads for the path that bypasses the log", () => {
    const { validate } = make(Store, { initial, writes: { put, delete: put }, reads: { get } })
    expect(validate(encodeCall(Store.method.get, {}), true)).toBeUndefined()
    expect(validate(encodeCall(Store.method.put, {}), true)).toBe("pbft.v1.Store/Put is not a read")
    expect(validate({ content: Uint8Array.of(0xff) })).toMatch(/malformed/)
  })
})

describe.each([
  ["measured", undefined],
  ["sized by the application", ({ count }: { readonly count: number }) => count]
])("a write to a state that is %s", (_, size) => {
  const cyclic: { self?: unknown } = {}
  cyclic.self = cyclic
  const badDetail = { desc: Int32ValueSchema, value: { value: "secret" as never } }
  const bugs: Array<[string, Write]> = [
    ["throws an error", throwing(new Error("secret"))],
    ["throws a value", throwing(undefined)],
    ["throws an invalid code", throwing(new ConnectError("secret", 0 as Code))],
    ["throws invalid details", throwing(new ConnectError("", Code.Aborted, {}, [badDetail]))],
    ["returns a promise", () => Promise.reject(new Error())],
    ["returns no message", () => "secret"],
    ["stores a function", ({ items }) => void items.set("f", { run: () => {} })],
    ["stores an instance", ({ items }) => void items.set("f", [new URL("http://a")])],
    ["stores a cycle", ({ items }) => void items.set("f", cyclic)],
    ["appends a function", ({ items }) => void items.set("f", [1]).set("f", [1, () => {}])],
    ["assigns a function", (state) => void Object.assign(state, { note: () => {} })],
    ["replaces a table", (state) => void Object.assign(state, { items: new Table() })],
    ["sets an invalid expiry", (_, { setUntil }) => setUntil("items", "a", 1, Number.NaN)]
  ]
  it.each(bugs)("is undone, and fails with an internal error, if it %s", (_, bug) => {
    const replica = new Replica(size)
    replica.write((state, { setUntil }) => {
      state.note = "kept"
      setUntil("items", "old", 1, 2_000_000)
    })
    const before = encodeState(replica.state)
    const { code, message, result } = replica.write((state, context) => {
      delete state.note
      state.count++
      state.items.set("new", 2).delete("old")
      return bug(state, context)
    })
    expect([code, message]).toEqual([Code.Internal, "internal error"])
    expect(result).toMatchObject({ bug: {} })
    expect(encodeState(replica.state)).toEqual(before)
  })

  it("may not grow a full state, but may shrink it, even with an idempotency key", () => {
    const replica = new Replica(size)
    const resize =
      (bytes: number): Write =>
      (state) => {
        state.items.set("a", new Uint8Array(bytes))
        state.count = bytes
      }
    expect(replica.write(resize(STATE_BYTES_MAX + 1)).code).toBe(Code.ResourceExhausted)
    expect(replica.state.items.size).toBe(0)
    expect(replica.write(resize(900_000)).code).toBe(0)
    const full = { idempotencyKey: "k", context: { stateBytesMax: 500_000 } }
    expect(replica.write(resize(800_000), full).code).toBe(0)
  })
})

describe("a failed call", () => {
  it("delivers a ConnectError with its code, metadata and details", () => {
    const details = [{ desc: ItemSchema, value: { key: "a" } }]
    const thrown = new ConnectError("taken", Code.AlreadyExists, { "x-by": "bob" }, details)
    const { result } = new Replica().write(throwing(thrown))
    expect(result).toMatchObject({ method: { name: "pbft.v1.Store/Put" }, bug: undefined })
    expect(() => decodeResult(Store.method.put, result)).toThrow(
      expect.toSatisfy(
        (error: ConnectError) =>
          error.message === thrown.message &&
          error.metadata.get("x-by") === "bob" &&
          error.findDetails(ItemSchema)[0]?.key === "a"
      )
    )
  })

  it("keeps only the code of a huge error", () => {
    const thrown = new ConnectError("a".repeat(20_000), Code.NotFound)
    const { code, message } = new Replica().write(throwing(thrown))
    expect([code, message]).toEqual([Code.NotFound, expect.stringContaining("too large")])
  })

  it("is undone if its response does not fit in a reply", () => {
    const replica = new Replica()
    const { code } = replica.write(increment, { context: { bodyBytesMax: 7 } })
    expect([code, replica.state.count]).toEqual([Code.ResourceExhausted, 0])
  })

  it("leaves the same state in a replay, in which its method would now succeed", () => {
    const [first, replayed] = [new Replica(), new Replica()]
    for (const replica of [first, replayed]) {
      replica.write((_, { setUntil, timeMs }) => setUntil("items", "a", 1, timeMs + 1))
      replica.timeMs++
    }
    const { result } = first.write(throwing(new Error()), { idempotencyKey: "k" })
    const context = { getPastFailure: () => result.content }
    expect(replayed.write(increment, { idempotencyKey: "k", context }).code).toBe(Code.Internal)
    expect(encodeState(replayed.state)).toEqual(encodeState(first.state))
  })

  it.each<[string, Write]>([
    ["a stack overflow", recurse],
    ["a failed allocation", () => new ArrayBuffer(Number.MAX_SAFE_INTEGER)],
    [
      "a stack overflow that the method has wrapped",
      () => {
        try {
          return recurse()
        } catch (error) {
          throw ConnectError.from(error)
        }
      }
    ]
  ])("halts the node after %s, which another replica may not have", (_, run) => {
    expect(() => new Replica().write(run)).toThrow(/stack size|allocation failed/)
  })

  it("does not halt the node because of a message that a client has chosen", () => {
    const error = new RangeError("no seat named Maximum call stack size exceeded")
    expect(new Replica().write(throwing(error)).code).toBe(Code.Internal)
  })
})

describe("an entry that expires", () => {
  const hold =
    (key: string, ms: number): Write =>
    (_, { setUntil, timeMs }) =>
      setUntil("items", key, "held", timeMs + ms)

  it("is deleted by the first ordered call at its time, and a read asks for one", () => {
    const replica = new Replica()
    replica.write(() => {})
    const empty = encodeState(replica.state)
    replica.write(hold("a", 10))
    const isDue = (nowMs: number) => decodeOutcome(replica.read("a", nowMs)!).isDue
    expect([isDue(replica.timeMs + 9), isDue(replica.timeMs + 10)]).toEqual([false, true])
    replica.timeMs += 9
    replica.write(() => {})
    expect(replica.state.items.get("a")).toBe("held")
    replica.timeMs += 1
    replica.write(throwing(new Error()))
    expect(encodeState(replica.state)).toEqual(empty)
  })

  it("waits for the next batch if too many others expire before it", () => {
    const replica = new Replica(() => 0)
    const context = { stateBytesMax: 2 ** 30 }
    replica.write(
      (state, about) => {
        for (let i = 0; i <= EXPIRED_MAX; i++) hold(`${i}`, 1)(state, about)
      },
      { context }
    )
    const sizes = [1, 0, 1].map((ms) => {
      replica.timeMs += ms
      replica.write(() => {})
      return replica.state.items.size
    })
    expect(sizes).toEqual([1, 1, 0])
  })

  it("follows the last write to its key", () => {
    const replica = new Replica()
    for (const key of ["set", "deleted", "extended", "failed"]) replica.write(hold(key, 10))
    replica.write(({ items }) => void items.set("set", "held").delete("deleted"))
    replica.write(({ items }) => void items.set("deleted", "held"))
    replica.write(hold("extended", 20))
    replica.write(({ items }) => throwing(items.set("failed", 1))())
    replica.write((state, context) => {
      hold("same call", 10)(state, context)
      state.items.set("same call", 1)
    })
    replica.timeMs += 10
    replica.write(() => {})
    expect(Object.keys(replica.state.items.toJSON())).toEqual([
      "deleted",
      "extended",
      "same call",
      "set"
    ])
  })
})

describe("an idempotency key", () => {
  const keyed = { idempotencyKey: "k".repeat(1_000) }

  const pass = (replica: Replica, seconds: number): void => {
    for (let left = seconds; left > 0; left--) {
      replica.timeMs += 1_000
      replica.write(() => {})
    }
  }

  it("executes its call once for ten minutes, even if the agreed time jumps", () => {
    const replica = new Replica()
    replica.write(increment, keyed)
    for (const jumpMs of [86_400_000, -86_400_000, 86_400_000]) {
      replica.timeMs += jumpMs
      pass(replica, 200)
      replica.write(increment, keyed)
    }
    expect(replica.state.count).toBe(1)
    pass(replica, 30)
    const { "~outcomes": outcomes, "~outcomeTimes": times, "~outcomeBytes": bytes } = replica.state
    expect([outcomes.size, times.size, bytes]).toEqual([0, 0, 0])
  })

  it("is not forgotten because a Byzantine leader moves the time back and forth", () => {
    const replica = new Replica()
    for (let call = 0; call < 1_000; call++) {
      replica.timeMs += call % 5 === 4 ? -20_000 : 5_000
      replica.write(increment, keyed)
    }
    expect(replica.state.count).toBe(1)
  })

  it("repeats an error, belongs to one client, and rejects a different request", () => {
    const replica = new Replica()
    replica.write(throwing(new ConnectError("", Code.Aborted)), keyed)
    expect(replica.write(increment, keyed).code).toBe(Code.Aborted)
    expect(replica.write(increment, { ...keyed, key: "b" }).code).toBe(Code.InvalidArgument)
    replica.write(increment, { ...keyed, command: { clientKey: new Uint8Array(32) } })
    expect(replica.state.count).toBe(1)
  })

  it("is refused before rejected calls can fill the state, also in a replay", () => {
    const replica = new Replica()
    const context = { stateBytesMax: 4_000_000 }
    const deny = throwing(new ConnectError("a".repeat(16_000), Code.PermissionDenied))
    const outcomes = Array.from({ length: 300 }, (_, i) =>
      replica.write(deny, { idempotencyKey: `${i}`, context })
    )
    const { code, result } = outcomes.at(-1)!
    expect(code).toBe(Code.ResourceExhausted)
    const grow: Write = ({ items }) => void items.set("a", new Uint8Array(1_900_000))
    expect(replica.write(grow, { context }).code).toBe(0)
    replica.write(({ items }) => void items.delete("a"), { context })
    replica.timeMs += 3_600_000
    expect(replica.write(increment, { ...keyed, context }).code).toBe(0)
    const replayed = new Replica()
    replayed.write(increment, { ...keyed, context: { getPastFailure: () => result.content } })
    expect(replayed.encoded).toEqual(new Replica().encoded)
  })
})

describe("a read", () => {
  it("without a response waits, or says so if it was ordered", () => {
    const replica = new Replica()
    expect(replica.read("wait")).toBeUndefined()
    const result = replica.apply(encodeCall(Store.method.get, { key: "wait" }))
    expect(decodeOutcome(result).isPending).toBe(true)
  })

  it.each([false, true])("sees an operator only if it is not relayed (%s)", (isRelayed) => {
    const replica = new Replica()
    const call = encodeCall(Store.method.get, { key: "who" }, { isRelayed })
    const results = [replica.read("who", 0, isRelayed)!, replica.apply(call, { isOperator: true })]
    for (const result of results)
      expect(decodeResult(Store.method.get, result).value).toBe(`${!isRelayed}`)
  })
})

it("the size follows the encoding, packed or not, and a rollback restores both", async () => {
  const step = fc.record({
    key: fc.constantFrom("1", "2", "é"),
    value: fc.record({ json: fc.jsonValue({ maxDepth: 2 }) }),
    action: fc.constantFrom("set", "delete", "setUntil", "assign", "throw"),
    idempotencyKey: fc.constantFrom("", "", "a", "b"),
    isRolledBack: fc.boolean()
  })
  const large = new Replica()
  large.write(({ items }) => {
    for (let i = 0; i < 2 * PACKED_SIZE_MIN - 100; i++) items.set(`${i}`, i)
  })
  for (const replica of [new Replica(), large]) {
    const getSlack = () => replica.encoded.length - replica.state["~bytes"]
    const slack = getSlack()
    const property = fc.property(step, ({ key, value, action, idempotencyKey, isRolledBack }) => {
      const before = encodeState(replica.state)
      const journal = new Journal(replica.state)
      replica.timeMs += 2_000
      const run: Write = (state, { setUntil, timeMs }) => {
        if (action === "assign") state.note = JSON.stringify(value)
        else if (action === "delete") state.items.delete(key)
        else if (action === "set") state.items.set(key, value)
        else setUntil("items", key, value, timeMs + 5_000)
        if (action === "throw") throw new Error()
      }
      journal.record(() => replica.write(run, { idempotencyKey }))
      packPages(getTables(replica.state))
      if (isRolledBack) journal.undo()
      if (isRolledBack) expect(Buffer.compare(encodeState(replica.state), before)).toBe(0)
      expect(getSlack()).toBe(slack)
    })
    await fc.assert(property, { numRuns: replica === large ? 60 : 300 })
  }
})

const wrap = (number: number, bytes: Uint8Array): Uint8Array => {
  const length = bytes.length < 128 ? [bytes.length] : [bytes.length | 128, bytes.length >> 7]
  return Uint8Array.of((number << 3) | 2, ...length, ...bytes)
}

/** Calls a method with other types, which stores its request and returns `response`. */
const callWithTypes = (
  types: Partial<Pick<DescMethod, "input" | "output">>,
  request: Uint8Array,
  response = {}
) => {
  const method: DescMethod = { ...Store.method.put, ...types }
  const service: DescService = { ...Store, methods: [method] }
  const { spec } = make(service, {
    initial,
    writes: {
      put: ({ items }, decoded) => {
        items.set("a", { requests: [decoded] })
        return response
      }
    }
  })
  const state = spec.initial() as Fields
  const content = Uint8Array.of(...encodeCall(method, {}).content, ...wrap(2, request))
  const limits = { stateBytesMax: STATE_BYTES_MAX, bodyBytesMax: 1_000_000 }
  const context = { lane: "log", index: 1, call: undefined, tentative: false, ...limits }
  const result = spec.apply(state, create(CommandSchema, { content }), context)
  return { state, code: decodeOutcome(result).code }
}
const getRequest = ({ items }: Fields) =>
  (items.get("a") as { requests: [Record<string, unknown>] }).requests[0]

it("a write is undone if no client could decode its response", () => {
  const values = Array.from({ length: 70_000 }, () => ({}))
  const { state, code } = callWithTypes({ output: ListValueSchema }, NO_BYTES, { values })
  expect([code, state.items.size]).toEqual([Code.ResourceExhausted, 0])
})

it("a stored bytes field does not retain the rest of its request", () => {
  const request = Uint8Array.of(...wrap(1, new Uint8Array(10_000)), ...wrap(1, new Uint8Array(8)))
  const { state } = callWithTypes({ input: BytesValueSchema }, request)
  expect(getRequest(state)).toMatchObject({ value: { buffer: { byteLength: 8 } } })
})

describe("any valid request can be stored and restored", () => {
  const nest = (levels: number, around: (inner: Uint8Array) => Uint8Array): Uint8Array =>
    levels === 0 ? NO_BYTES : around(nest(levels - 1, around))
  const entry = (key: string, value: Uint8Array) =>
    Uint8Array.of(...wrap(1, Buffer.from(key)), ...wrap(2, value))
  const Node = makeNodeSchema()

  it.each([
    ["lists of the maximum depth", Node, nest(99, (it) => wrap(3, it))],
    ["maps of the maximum depth", Node, nest(99, (it) => wrap(6, entry("a", it)))],
    ["a deep Value", ValueSchema, nest(49, (it) => wrap(5, wrap(1, entry("a", it))))],
    ["a map key that names the prototype", Node, wrap(6, entry("__proto__", wrap(2, NO_BYTES)))],
    ["such a key in a Struct", Node, wrap(10, wrap(1, entry("__proto__", wrap(5, NO_BYTES))))],
    ["proto2 defaults", FieldDescriptorProtoSchema, wrap(8, NO_BYTES)]
  ])("with %s", (_, input, bytes) => {
    const { state, code } = callWithTypes({ input }, bytes)
    expect(code).toBe(0)
    const snapshot = encodeState([state])
    const [restored] = decodeState(snapshot) as [Fields]
    expect(encodeState([restored])).toEqual(snapshot)
    const expected: Record<string, unknown> = fromBinary(input, bytes)
    for (const { localName } of input.fields)
      expect(typeof getRequest(restored)[localName]).toBe(typeof expected[localName])
  })
})

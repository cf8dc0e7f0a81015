import { create, toBinary } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  COMMAND_BYTES_MAX,
  type CommandInit,
  compareAndSet,
  del,
  get,
  makeCommand,
  type OperationInit,
  put,
  putWithTtl,
  renew,
  toBytes,
  toLatin1,
  validateCommand
} from "../../../apps/paxos/kv/commands.ts"
import { CHANGES_ITEMS_MAX, RANGE_ITEMS_MAX } from "../../../apps/paxos/kv/query.ts"
import {
  apply,
  CHANGES_BYTES_MIN,
  definition,
  LOST_REVISIONS_MAX,
  read
} from "../../../apps/paxos/kv/store.ts"
import { CommandSchema, Result_Outcome, ResultSchema } from "../../../gen/paxos/v1/store_pb.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { decodeState, encodeState } from "../../../src/state/stateCodec.ts"
import { formatCanonical } from "../../../src/testing/linearizability/formatValue.ts"
import { CLUSTER_ID, storeModel } from "../../../test/sim/storeModel.ts"
import { initialState, type State } from "./state.ts"

const { OK, FULL, TOO_LARGE } = Result_Outcome
const SIZE = makeCommand({ case: "size", value: {} })

/** The call ID from which the store derives the same cluster ID as the model. */
const CALL = `${"0".repeat(44)}/1`

const { stateBytesMax } = LIMITS
const NOBODY = { clientKey: new Uint8Array(), isOperator: false }

const run = (state: State, command: CommandInit) => {
  const about = { ...NOBODY, call: CALL, timeMs: 0, stateBytesMax }
  return create(ResultSchema, apply(state, create(CommandSchema, command), about))
}

const makeTick = (value: number) =>
  create(CommandSchema, makeCommand({ case: "tick", value: Math.max(0, value) }))

const bytes = (text: string) => new TextEncoder().encode(text)

describe("the key-value store", () => {
  /** A small key space that includes prefixes of other keys and invalid UTF-8. */
  const key = fc
    .constantFrom([0], [0, 255], [97], [97, 0], [97, 98], [255])
    .map((it) => Uint8Array.from(it))
  const maybe = fc.oneof(fc.constant(new Uint8Array()), key)
  const value = fc.uint8Array({ maxLength: 2 })
  const revision = fc.bigInt({ min: 0n, max: 12n })
  const clusterId = fc.constantFrom(CLUSTER_ID, CLUSTER_ID, "another")
  const range = fc.record({ prefix: maybe, start: maybe, end: maybe, limit: fc.nat({ max: 3 }) })
  const operation = fc
    .oneof(
      fc.record({ case: fc.constant("put" as const), value: fc.record({ key, value }) }),
      fc.record({
        case: fc.constant("putWithTtl" as const),
        value: fc.record({ key, value, ttlSeconds: fc.constantFrom(1, 2) })
      }),
      fc.record({ case: fc.constant("renew" as const), value: key }),
      fc.record({ case: fc.constant("get" as const), value: key }),
      fc.record({ case: fc.constant("delete" as const), value: key }),
      fc.record({ case: fc.constant("range" as const), value: range }),
      fc.record({
        case: fc.constant("changes" as const),
        value: fc.record({
          range: fc.option(range, { nil: undefined }),
          after: revision,
          clusterId
        })
      })
    )
    .map((it) => ({ operation: it as OperationInit }))
  const test = fc.oneof(
    fc.record({ case: fc.constant("value" as const), value }),
    fc.record({ case: fc.constant("revision" as const), value: revision })
  )
  const command = fc
    .record({
      compare: fc.array(fc.record({ key, test, clusterId }), { maxLength: 1 }),
      operations: fc.array(operation, { maxLength: 4 }),
      otherwise: fc.array(operation, { maxLength: 2 })
    })
    .map((it) => create(CommandSchema, it as CommandInit))
    .filter((it) => validateCommand(it) === undefined)
  /** The lag of a tick, in seconds. A replica that submits a tick may have missed the last one. */
  const late = fc.constantFrom(0, 0, 0, 1)

  it("matches the reference model on random commands", async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.oneof({ weight: 4, arbitrary: command }, late), { maxLength: 16 }),
        (commands) => {
          let state = initialState()
          let model = storeModel.initial
          for (const drawn of commands) {
            const one = typeof drawn === "number" ? makeTick(model.seconds - drawn) : drawn
            const expected = storeModel.operations["submit"]!(model, one, undefined!)
            model = expected.state
            // Running the command as a query first must not change the state.
            read(state, one, NOBODY)
            expect(formatCanonical(run(state, one))).toBe(formatCanonical(expected.output))
            state = decodeState(encodeState(state)) as State
          }
        }
      )
    )
  })
  it("rejects commands that would grow a full store until a key is deleted", () => {
    const state = initialState()
    const value = "v".repeat(COMMAND_BYTES_MAX / 4)
    const outcome = (one: CommandInit) => run(state, one).outcome
    let keys = 0
    while (outcome(put(`k${keys}`, value)) === OK) keys++
    expect(keys).toBe(895)
    expect(state.bytes).toBeLessThanOrEqual(stateBytesMax)
    const { revision } = state
    expect(outcome(compareAndSet("k0", value, `${value}${value}`))).toBe(FULL)
    expect(
      outcome({ operations: [...put("k0", "").operations, ...put("l", value).operations] })
    ).toBe(OK)
    expect([outcome(get("k0")), outcome(put("k1", value))]).toEqual([OK, OK])
    expect([outcome(put("m", value)), outcome(del("k1")), outcome(put("m", value))]).toEqual([
      FULL,
      OK,
      OK
    ])
    expect(state.revision).toBe(revision + 4)
    for (const [key] of [...state.items.entries()]) outcome(del(key))
    expect([state.bytes, state.items.size]).toEqual([0, 0])
  })

  it("reports keys with a TTL in its size until they expire", () => {
    const state = initialState()
    const size = () => read(state, create(CommandSchema, SIZE), NOBODY)!.responses![0]!.size
    expect(size()).toMatchObject({ seconds: 0, ttlKeys: 0 })
    expect(run(state, putWithTtl("a", "", 1)).outcome).toBe(OK)
    expect(size()).toMatchObject({ seconds: 0, ttlKeys: 1 })
    for (const passed of [0, 1]) run(state, makeTick(passed))
    expect([state.bytes, size()]).toMatchObject([0, { keys: 0, ttlKeys: 0 }])
  })

  const NOW_MS = Date.UTC(2100, 0)

  it.each([0, 2])("reuses no revision if a backup of %i writes is restored twice", (writes) => {
    let state = initialState()
    for (let i = 0; i < writes; i++) run(state, put("a", `${i}`))
    const backup = encodeState(state)
    for (const timeMs of [NOW_MS, NOW_MS + 3_600_000]) {
      // The backup is older than any fixed number of revisions could make up for.
      const issued = run(state, put("a", "lost")).revision + BigInt(2 * LOST_REVISIONS_MAX)
      state = decodeState(backup) as State
      definition.onRecovered!(state, { name: `${timeMs}`, timeMs })
      const { revision, clusterId } = run(state, put("b", "1"))
      expect(revision).toBeGreaterThan(issued)
      expect(clusterId).toBe(`${timeMs}`)
      const changes = { after: revision - 1n, clusterId }
      const [answer] = run(state, makeCommand({ case: "changes", value: changes })).responses
      expect(answer!.items.map(({ revision }) => revision)).toEqual([revision])
    }
  })

  it("skips the revisions that a disaster recovery has lost, even if the clock is behind", () => {
    const state = initialState()
    definition.onRecovered!(state, { name: "first", timeMs: NOW_MS })
    const revision = Number(run(state, put("a", "1")).revision)
    definition.onRecovered!(state, { name: "second", timeMs: 0 })
    expect([state.revision, state.clusterId]).toEqual([revision + LOST_REVISIONS_MAX, "second"])
  })

  it("expires only as many keys per tick as fit in one response", () => {
    const state = initialState()
    run(state, makeTick(0))
    for (const key of ["a", "b", "c"]) run(state, putWithTtl(key.repeat(200_000), "", 1))
    const left = [1, 2, 3].map((passed) => {
      run(state, makeTick(passed))
      return state.items.size
    })
    expect(left).toEqual([3, 1, 0])
  })

  it("limits the items in a result, however small they are", () => {
    const state = initialState()
    for (let i = 0; i <= CHANGES_ITEMS_MAX; i++) run(state, put(`${i}`, ""))
    const pages = (...operations: ReadonlyArray<OperationInit>) =>
      run(state, makeCommand(...operations)).responses.map(({ items, more }) => [
        items.length,
        more
      ])
    const range = (limit: number) => ({ case: "range", value: { limit } }) as const
    expect(pages({ case: "changes", value: {} }, range(24), range(0), range(1e9))).toEqual([
      [CHANGES_ITEMS_MAX, true],
      [24, true],
      [RANGE_ITEMS_MAX - 24, true],
      [0, true]
    ])
  })

  it("retains only recent changes, and reports older revisions as compacted", () => {
    const state = initialState()
    const changes = (after: number, prefix = "") =>
      run(
        state,
        makeCommand({
          case: "changes",
          value: { range: { prefix: bytes(prefix) }, after: BigInt(after), clusterId: CLUSTER_ID }
        })
      ).responses[0]!
    const value = "v".repeat(COMMAND_BYTES_MAX / 4)
    for (let i = 1; i <= 100; i++) run(state, put(`k${i}`, value))
    expect(state.changesBytes).toBeGreaterThanOrEqual(CHANGES_BYTES_MIN)
    expect(state.changesBytes).toBeLessThan(CHANGES_BYTES_MIN + value.length + 64)
    expect(changes(67)).toMatchObject({ compacted: true, items: [] })
    expect(changes(68)).toMatchObject({ compacted: false, more: true })
    expect(changes(68).items[0]!.revision).toBe(69n)
    expect(changes(68, "k99").items.map(({ revision }) => revision)).toEqual([99n])
    expect(state.openBlock).toEqual([])
    for (let i = 1; i <= 100; i++) run(state, del(`k${i}`))
    expect(state.changesBytes).toBeLessThan(CHANGES_BYTES_MIN + 2 * value.length)
    for (let after = 100; after <= 200; after++)
      expect(changes(after).items).toHaveLength(200 - after)
  })

  it("truncates a range to fit in a message, but rejects gets that do not fit", () => {
    const state = initialState()
    for (const key of ["a", "b", "c"]) run(state, put(key, "v".repeat(400_000)))
    const range = { case: "range", value: {} } as const
    const getOf = (key: string) => ({ case: "get", value: bytes(key) }) as const
    const outcomeOf = (...operations: ReadonlyArray<OperationInit>) => {
      const result = run(state, makeCommand(...operations))
      expect(toBinary(ResultSchema, result).length).toBeLessThan(LIMITS.bodyBytesMax)
      const responses = result.responses.map(({ items, more }) => [
        items.map(({ key }) => toLatin1(key)).join(),
        more
      ])
      return result.outcome === OK ? responses : result.outcome
    }
    expect(outcomeOf(range)).toEqual([["a,b", true]])
    expect(outcomeOf(range, getOf("b"), getOf("d"))).toEqual([
      ["a", true],
      ["b", false],
      ["", false]
    ])
    const { revision } = state
    const all = [getOf("a"), getOf("b"), getOf("c")]
    expect(outcomeOf(...all, put("d", "1").operations[0]!.operation)).toBe(TOO_LARGE)
    expect([state.revision, state.items.has("d")]).toEqual([revision, false])
  })
})

describe("validateCommand", () => {
  const range = (start: string, end: string) =>
    makeCommand({ case: "range", value: { start: bytes(start), end: bytes(end) } })
  const none = { case: undefined }
  const half = "v".repeat(COMMAND_BYTES_MAX / 2)
  it.each<[mistake: string, command: CommandInit]>([
    ["empty command: expected at least one operation", {}],
    ["empty command: expected at least one operation", { compare: [{ key: bytes("a") }] }],
    ["too many comparisons and operations: 129 (limit: 128)", { operations: Array(129).fill({}) }],
    ["invalid comparison: expected a value or a revision", { ...get("a"), compare: [{}] }],
    ["missing key in comparison", compareAndSet("", "a", "b")],
    [
      "missing cluster ID: pass the clusterId that was returned with the revision",
      { ...get("a"), compare: [{ key: bytes("a"), test: { case: "revision", value: 1n } }] }
    ],
    [
      "missing cluster ID: pass the clusterId that was returned with the revision",
      makeCommand({ case: "changes", value: { after: 1n } })
    ],
    [
      'too many "changes" operations in a branch (limit: 1); combine their ranges',
      makeCommand({ case: "changes", value: {} }, { case: "changes", value: {} })
    ],
    ["missing operation type", makeCommand(none)],
    ['missing key in "put" operation', put("", "a")],
    ['missing key in "get" operation', get("")],
    ['missing key in "putWithTtl" operation', putWithTtl("", "a", 1)],
    ['missing TTL in "putWithTtl" operation', putWithTtl("a", "b", 0)],
    ['missing key in "renew" operation', renew("")],
    [
      '"tick" cannot be combined with other operations or comparisons',
      makeCommand({ case: "tick", value: 1 }, { case: "delete", value: bytes("a") })
    ],
    ['missing key in "delete" operation', { ...get("a"), otherwise: del("").operations }],
    ["invalid range: the end must be greater than the start", range("b", "a")],
    ["invalid range: the end must be greater than the start", range("a", "a")],
    [
      "command is too large: 524289 bytes of keys and values (limit: 524288)",
      { operations: [...put("a", half).operations, ...put("b", half.slice(1)).operations] }
    ],
    [
      "duplicate key: a branch can write each key only once",
      { operations: [...put("a", "b").operations, ...del("a").operations] }
    ]
  ])("reports: %s", (error, command) => {
    expect(validateCommand(create(CommandSchema, command))).toBe(error)
  })

  it("rejects a write in a read-only query", () => {
    const wrong = (command: CommandInit) => validateCommand(create(CommandSchema, command), true)
    const writes = "a read-only query cannot write; use submit instead"
    expect([put("a", "b"), { ...get("a"), otherwise: del("a").operations }].map(wrong)).toEqual([
      writes,
      writes
    ])
    expect([wrong(get("a")), wrong({})]).toEqual([
      undefined,
      "empty command: expected at least one operation"
    ])
  })

  it("accepts valid commands, including writes to one key in both branches", () => {
    const good = [range("a", "b"), range("a", ""), put("a", ""), put("a", half)]
    expect(good.map((command) => validateCommand(create(CommandSchema, command)))).toEqual(
      Array(4).fill(undefined)
    )
    const branches = { operations: put("a", "b").operations, otherwise: del("a").operations }
    expect(validateCommand(create(CommandSchema, branches))).toBeUndefined()
  })
})

it("toBytes encodes short, long and non-ASCII strings as UTF-8", () => {
  for (const text of ["", "key ~", "a\n", "a\né", "\u0080", "€🎉", "a".repeat(65)])
    expect(toBytes(text)).toEqual(new TextEncoder().encode(text))
})

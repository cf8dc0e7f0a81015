import { create } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  type CommandInit,
  get,
  makeCommand,
  type OperationInit,
  put,
  toBytes,
  validateCommand
} from "../../../apps/paxos/kv/commands.ts"
import { apply, read } from "../../../apps/paxos/kv/store.ts"
import { CommandSchema, Result_Outcome, ResultSchema } from "../../../gen/paxos/v1/store_pb.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { decodeState, encodeState } from "../../../src/state/stateCodec.ts"
import { formatCanonical } from "../../../src/testing/linearizability/formatValue.ts"
import { initialState, type State } from "./state.ts"

const { DENIED, OK } = Result_Outcome
const makeCaller = (byte: number, isOperator = false) => ({
  clientKey: new Uint8Array(32).fill(byte),
  isOperator
})
const OPERATOR = makeCaller(1, true)
const ANN = makeCaller(0xaa)
const BOB = makeCaller(0xbb)
const NOBODY = { clientKey: new Uint8Array(), isOperator: false }

const run = (state: State, by: typeof ANN, command: CommandInit) => {
  const { stateBytesMax } = LIMITS
  const about = { ...by, call: `${"0".repeat(44)}/1`, timeMs: 1_000, stateBytesMax }
  return create(ResultSchema, apply(state, create(CommandSchema, command), about))
}
const query = (state: State, by: typeof ANN, command: CommandInit) =>
  create(ResultSchema, read(state, create(CommandSchema, command), by))

const role = (client: typeof ANN, write: boolean, prefix = "") => ({
  client: client.clientKey,
  write,
  prefix: toBytes(prefix)
})
const grant = (...to: Parameters<typeof role>) => makeCommand({ case: "grant", value: role(...to) })
const revoke = (...to: Parameters<typeof role>) =>
  makeCommand({ case: "revoke", value: role(...to) })
const roles = makeCommand({ case: "roles", value: {} })

describe("roles", () => {
  it("are enforced after the first grant, and apply to one client or to all clients", () => {
    const state = initialState()
    expect(run(state, ANN, put("a", "1")).outcome).toBe(OK)
    expect(run(state, OPERATOR, grant(ANN, false, "a")).outcome).toBe(OK)
    expect(query(state, ANN, get("a")).outcome).toBe(OK)
    expect(query(state, BOB, get("a")).denied).toBe(
      `permission denied: client ${"bb".repeat(32)} may not read "a"; ` +
        'ask an operator to run "quorate-kv roles grant"'
    )
    expect(run(state, ANN, put("a", "2")).denied).toMatch(
      /^permission denied: client (aa){32} may not write "a"/
    )
    expect(run(state, OPERATOR, put("a", "2")).outcome).toBe(OK)
    run(state, OPERATOR, grant(NOBODY, true, "b"))
    expect([ANN, BOB, NOBODY].map((by) => run(state, by, put("b", "")).outcome)).toEqual([
      OK,
      OK,
      OK
    ])
    expect(query(state, NOBODY, get("a")).denied).toMatch(
      /^permission denied: an unauthenticated client may not/
    )
    // Revoking the last role does not disable enforcement, so only operators retain access.
    run(state, OPERATOR, revoke(ANN, false, "a"))
    run(state, OPERATOR, revoke(NOBODY, true, "b"))
    expect(query(state, ANN, get("a")).outcome).toBe(DENIED)
    expect(
      query(state, ANN, makeCommand({ case: "range", value: { end: Uint8Array.of(0) } }))
    ).toEqual(query(state, ANN, makeCommand({ case: "size", value: {} })))
  })

  it("can be changed only by operators, and each change is recorded in an audit log", () => {
    const state = initialState()
    for (const [by, why] of [
      [
        ANN,
        /^permission denied: client (aa){32} is not an operator; use a key that .* "operators"/
      ],
      [
        NOBODY,
        /^permission denied: an unauthenticated .*; set "security": "encrypted" and "operators"/
      ]
    ] as const)
      for (const command of [grant(ANN, true), revoke(ANN, true), roles])
        expect(run(state, by, command).denied).toMatch(why)
    run(state, OPERATOR, grant(ANN, true, "a"))
    run(state, OPERATOR, grant(ANN, true, "a"))
    run(state, OPERATOR, revoke(BOB, true, "a"))
    run(state, OPERATOR, revoke(ANN, true, "a"))
    // A restarted replica restores the audit log from its snapshot.
    const [answer] = query(decodeState(encodeState(state)) as State, OPERATOR, roles).responses
    expect(answer!.roles).toEqual([])
    const changes = answer!.roleChanges.map(({ role, revoked, operatorKey, timeMs }) => [
      revoked,
      role!.client[0],
      `${role!.prefix}`,
      operatorKey[0],
      timeMs
    ])
    expect(changes).toEqual([
      [false, 0xaa, "a", 1, 1_000],
      [true, 0xaa, "a", 1, 1_000]
    ])
  })

  it("are limited to 1,000, and revoking one frees space for another", () => {
    const state = initialState()
    for (let i = 0; i < 1_000; i++) run(state, OPERATOR, grant(ANN, true, `${i}`))
    expect(run(state, OPERATOR, grant(BOB, true)).denied).toBe(
      "too many roles: 1001 (limit: 1000); revoke a role first"
    )
    run(state, OPERATOR, revoke(ANN, true, "7"))
    expect(run(state, OPERATOR, grant(BOB, true)).outcome).toBe(OK)
  })

  it.each([
    ["invalid public key: expected 32 bytes, got 3", { client: new Uint8Array(3) }],
    ["role prefix is too long: 129 bytes (limit: 128)", { prefix: new Uint8Array(129) }]
  ])("are rejected with the error: %s", (error, value) => {
    expect(validateCommand(create(CommandSchema, makeCommand({ case: "grant", value })))).toBe(
      error
    )
  })
})

/** Includes keys that are prefixes of other keys, and keys that are invalid UTF-8. */
const KEYS = [[0], [97], [97, 0], [97, 98], [97, 98, 99], [97, 255], [98], [255], [255, 255]]
const key = fc.constantFrom(...KEYS).map((it) => Uint8Array.from(it))
const maybe = fc.oneof(fc.constant(new Uint8Array()), key)
const range = fc.record({ prefix: maybe, start: maybe, end: maybe, limit: fc.nat({ max: 3 }) })
const value = fc.constantFrom("", "x", "y").map(toBytes)
const operation = fc
  .oneof(
    fc.record({ case: fc.constant("put" as const), value: fc.record({ key, value }) }),
    fc.record({ case: fc.constant("get" as const), value: key }),
    fc.record({ case: fc.constant("delete" as const), value: key }),
    fc.record({ case: fc.constant("renew" as const), value: key }),
    fc.record({
      case: fc.constant("putWithTtl" as const),
      value: fc.record({ key, value, ttlSeconds: fc.constant(5) })
    }),
    fc.record({ case: fc.constant("tick" as const), value: fc.nat({ max: 2 }) }),
    fc.record({ case: fc.constant("range" as const), value: range }),
    fc.record({ case: fc.constant("size" as const), value: fc.constant({}) }),
    fc.record({
      case: fc.constant("changes" as const),
      value: fc.record({ range: fc.option(range, { nil: undefined }) })
    })
  )
  .map((it) => ({ operation: it as OperationInit }))
const test = fc.oneof(
  fc.record({ case: fc.constant("value" as const), value }),
  fc.record({ case: fc.constant("revision" as const), value: fc.constant(0n) })
)
const command = fc
  .record({
    compare: fc.array(fc.record({ key, test }), { maxLength: 2 }),
    operations: fc.array(operation, { maxLength: 3 }),
    otherwise: fc.array(operation, { maxLength: 2 })
  })
  .map((it) => create(CommandSchema, it as CommandInit))
  .filter((it) => validateCommand(it) === undefined)

const beginsWith = (bytes: Uint8Array, prefix: Uint8Array): boolean =>
  prefix.every((byte, i) => bytes[i] === byte)

/**
 * A noninterference property: given two stores that differ only in keys that the client may not
 * read, every command returns the same result from both, and changes no key that the client may
 * not write.
 */
it("a client can neither observe nor modify keys outside its roles", async () => {
  let allowed = 0
  const own = fc.array(fc.record({ write: fc.boolean(), prefix: maybe }), { maxLength: 3 })
  const writes = fc.array(fc.tuple(key, value, key, value), { maxLength: 8 })
  await fc.assert(
    fc.property(own, writes, fc.array(command, { maxLength: 6 }), (own, writes, commands) => {
      const may = (bytes: Uint8Array, write: boolean): boolean =>
        own.some((one) => (one.write || !write) && beginsWith(bytes, one.prefix))
      const [one, other] = [initialState(), initialState()]
      for (const [key, value, otherKey, otherValue] of writes) {
        run(one, NOBODY, put(key, value))
        const isHidden = !may(key, false) && !may(otherKey, false)
        run(other, NOBODY, isHidden ? put(otherKey, otherValue) : put(key, value))
      }
      const grants = own.map((it) => ({ case: "grant", value: { ...role(ANN, false), ...it } }))
      for (const state of [one, other])
        run(
          state,
          OPERATOR,
          makeCommand(
            ...(grants as Array<OperationInit>),
            ...grant(BOB, true).operations.map((it) => it.operation)
          )
        )
      for (const command of commands) {
        const before = new Map(one.items.entries())
        expect(formatCanonical(query(one, ANN, command))).toBe(
          formatCanonical(query(other, ANN, command))
        )
        const result = run(one, ANN, command)
        expect(formatCanonical(result)).toBe(formatCanonical(run(other, ANN, command)))
        if (result.outcome !== DENIED) allowed++
        for (const bytes of KEYS.map((it) => Uint8Array.from(it))) {
          const name = Buffer.from(bytes).toString("latin1")
          if (!may(bytes, true)) expect(one.items.get(name)).toEqual(before.get(name))
        }
      }
    }),
    { numRuns: 2_000 }
  )
  expect(allowed).toBeGreaterThan(500)
})

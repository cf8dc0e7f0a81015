import { create } from "@bufbuild/protobuf"
import { Code, ConnectError } from "@connectrpc/connect"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"
import { Ledger, Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { CommandSchema } from "../../../gen/quorate/v1/application_pb.ts"
import { Backup } from "../../../gen/quorate/v1/backup_pb.ts"
import { Seats } from "../../../test/support/protocols/upgradedSeats.ts"
import { BUNDLE_OPERATIONS_MAX, LIMITS } from "../../base/limits.ts"
import { encodeState } from "../../state/stateCodec.ts"
import { Table } from "../../state/Table.ts"
import { decodeBundle, encodeBundle, getResponseBytesMax, toBundledWrite } from "./bundles.ts"
import { decodeOutcome, encodeCall, getId } from "./encoding.ts"
import { make } from "./make.ts"

const calls: Array<string> = []
const write = ({ users }: { users: Table<string> }, { seat, user }: Record<string, string>) => {
  if (users.has(seat!)) throw new ConnectError("x".repeat(16_000), Code.AlreadyExists)
  users.set(seat!, user!)
  if (user === "bug") throw new TypeError("a bug")
  return { user: user! }
}
const seats = make(Seats, {
  initial: () => ({ users: new Table<string>() }),
  writes: {
    hold: (state, { seat, user }, { call }) => {
      calls.push(call)
      return write(state, { seat, user })
    },
    confirm: (state, { seat, user }) => write(state, { seat, user }),
    confirmV2: () => ({})
  },
  reads: { get: () => ({}) }
})

const hold = (seat: string, user: string, idempotencyKey = "") =>
  encodeCall(Seats.method.hold, { seat, user }, { idempotencyKey }).content

const apply = (state: object, content: Uint8Array): Uint8Array => {
  const context = { ...LIMITS, lane: "log", index: 1, call: { key: "1" }, tentative: false }
  return seats.spec.apply(state, create(CommandSchema, { content }), context).content
}

describe("a bundle", () => {
  const call = fc.tuple(
    fc.constantFrom("A", "B", "C"),
    fc.constantFrom("ann", "bug", "x".repeat(2_000)),
    fc.constantFrom("", "", "key 1", "key 2")
  )

  it("has the outcomes and the effect of its calls, if they were sent one by one", () =>
    fc.assert(
      fc.property(fc.array(call, { minLength: 1, maxLength: 63, size: "max" }), (requests) => {
        const parts = requests.map((it) => hold(...it))
        const [bundled, separate] = [seats.spec.initial(), seats.spec.initial()]
        const reply = apply(bundled, encodeBundle(parts))
        const expected = encodeBundle(parts.map((it) => apply(separate, it)))
        expect(Buffer.compare(reply, expected)).toBe(0)
        expect(reply.length).toBeLessThan(LIMITS.bodyBytesMax - 4)
        expect(Buffer.compare(encodeState(bundled), encodeState(separate))).toBe(0)
      }),
      { numRuns: 20 }
    ))

  it("gives each call its own ID", () => {
    calls.length = 0
    apply(seats.spec.initial(), encodeBundle(["A", "B", "C"].map((seat) => hold(seat, "ann"))))
    expect(new Set(calls).size).toBe(3)
  })

  it("cannot overflow its reply, even if a faulty client includes unbounded calls", () => {
    const state = seats.spec.initial()
    const confirm = (seat: string) =>
      encodeCall(
        Seats.method.confirm,
        { seat, user: "x".repeat(600_000) },
        { idempotencyKey: seat }
      ).content
    expect(decodeOutcome({ content: apply(state, confirm("A")) }).code).toBe(0)
    const outcomes = decodeBundle(apply(state, encodeBundle([confirm("A"), confirm("B")])))!
    const codes = outcomes.map((content) => decodeOutcome({ content }).code)
    expect(codes).toEqual([Code.Unknown, Code.ResourceExhausted])
  })

  const valid = hold("A", "ann")
  it.each([
    ["too many calls", Array.from({ length: BUNDLE_OPERATIONS_MAX + 1 }, () => valid)],
    ["another bundle", [valid, encodeBundle([valid, valid])]],
    ["a read", [valid, encodeCall(Seats.method.get, {}).content]],
    ["a backup's mark", [valid, encodeCall(Backup.method.mark, {}).content]],
    ["an unknown method", [valid, encodeCall(Store.method.put, {}).content]],
    ["malformed bytes", [valid, Uint8Array.of(255)]]
  ])("is invalid if it contains %s", (_, parts) => {
    expect(seats.validate({ content: encodeBundle([valid, valid]) })).toBeUndefined()
    expect(seats.validate({ content: encodeBundle(parts) })).toMatch(/^invalid operation/)
  })

  it("is rejected as a read, and if a peer lacks one of its methods", () => {
    const content = encodeBundle([valid, encodeCall(Seats.method.confirmV2, {}).content])
    expect(seats.validate({ content }, true)).toMatch(/^invalid operation/)
    const lacking = new Map([[2, new Set([getId(Seats.method.confirmV2)])]])
    expect(seats.checkPeers({ content }, lacking)).toMatch(/"ConfirmV2".* on node 2/)
  })
})

it("max_bytes does not affect execution, so replicas with different values agree", () => {
  const content = apply(seats.spec.initial(), hold("A", "x".repeat(1_024)))
  expect(decodeOutcome({ content }).code).toBe(0)
})

it("a response has a bound if its type or its method sets one", () => {
  const methods = [Store.method.put, Ledger.method.transfer, Seats.method.hold, Log.method.append]
  expect(methods.map(getResponseBytesMax)).toEqual([0, 30, 1_024, Number.POSITIVE_INFINITY])
})

it("writes share a bundle only if they use the same fields that the group has not accepted", () => {
  const accepted = new Set<number>()
  const describe = (user: string) => toBundledWrite(Seats.method.hold, hold("A", user), accepted)!
  expect(describe("ann").key).toBe(describe("bob").key)
  expect(describe("ann").key).not.toBe(describe("").key)
  for (const id of describe("ann").unproven) accepted.add(id)
  expect(describe("ann").key).toBe(describe("").key)
})

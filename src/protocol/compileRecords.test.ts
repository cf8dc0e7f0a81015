import type { DescMessage } from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { EntrySchema, RecordSchema } from "../../examples/raft/gen/raft/v1/raft_pb.ts"
import { makeProtocol } from "../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../test/support/stepped/steppedGroup.ts"
import { compose } from "../server/engine/subprotocols/compose.ts"
import type { HandlerFunction, StatefulSpec } from "../server/engine/types/protocol.ts"
import { type AnyEvolve, compileRecords } from "./compileRecords.ts"

const idle = () => {}
const reducers = { currentTerm: idle, entry: idle, compacted: idle }

/** Its call `set` runs the handler, and its call `get` returns the state. */
const makeStore = (stateful: StatefulSpec, set: HandlerFunction = () => []) =>
  makeProtocol(
    "p",
    { set: ["multiparty", set], get: ["multiparty", ({ state, reply }) => reply({ ...state })] },
    stateful
  )
const withFields = (fields: object, schema?: DescMessage, evolve?: AnyEvolve) => ({
  state: () => ({ ...fields }),
  ...compileRecords("p", true, schema, evolve)
})
const setPromised: HandlerFunction = ({ persist }) => persist.promised(4)

/** Runs `set` in one version of a protocol, and starts another version from the same disk. */
const upgrade = (from: StatefulSpec, set: HandlerFunction, to: StatefulSpec, compacts = false) => {
  const old = new SteppedGroup(makeStore(from, set), 1, "crash")
  old.callAll("set", {})
  if (compacts) old.compact(1)
  const nodes = new SteppedGroup(makeStore(to), 1, "crash")
  nodes.restart(1, old.disk(1))
  nodes.callAll("get", {}, { index: 2 })
  return nodes
}

describe.each([
  ["its log", false],
  ["a checkpoint", true]
])("a node that restarts from %s", (_, compacts) => {
  const old = withFields({ promised: 0 })

  it("restores a persisted field, and initializes a new one", () => {
    const nodes = upgrade(old, setPromised, withFields({ promised: 0, added: 1 }), compacts)
    expect(nodes.answers()).toEqual(['1: {"promised":4,"added":1}'])
  })

  it.each([
    ["renamed", withFields({ ballot: 0 })],
    ["removed with the whole state", {}],
    ["renamed beside a record", withFields({ ballot: 0 }, EntrySchema, idle)],
    ["made volatile", { ...withFields({}), volatile: () => ({ promised: 0 }) }]
  ])("halts if a persisted field has been %s", (_, current) =>
    expect(upgrade(old, setPromised, current, compacts).hasHalted).toBe(true)
  )
})

describe.each([false, true])("an open instance of a subprotocol (compacted: %s)", (compacts) => {
  /** Its input persists the fields. After an upgrade, it persists and outputs them. */
  const upgradeChild = (fields: object, persisted: string) => {
    const start = (initial: object, set: HandlerFunction) =>
      new SteppedGroup(
        compose(
          makeProtocol("parent", { set: ["multiparty", ({ start }) => start.child({}, {})] }),
          {
            child: {
              spec: makeProtocol(
                "c",
                { set: ["multiparty", set], done: ["phase", ({ state, reply }) => reply(state)] },
                withFields(initial)
              ),
              call: "set",
              key: {}
            }
          },
          { child: ({ output, reply }) => reply(output) }
        ),
        1,
        "crash"
      )
    const old = start({ promised: 0 }, setPromised)
    old.callAll("set", {})
    if (compacts) old.compact(1)
    const nodes = start(fields, ({ persist, forward }) => [persist[persisted](2), forward.done({})])
    nodes.restart(1, old.disk(1))
    nodes.callAll("set", {})
    return nodes
  }

  it("can persist a new field", () =>
    expect(upgradeChild({ promised: 0, added: 1 }, "added").answers()).toEqual([
      '1: {"promised":4,"added":2}'
    ]))

  it("halts the node if a field has been renamed", () =>
    expect(upgradeChild({ ballot: 0 }, "ballot").hasHalted).toBe(true))
})

it("a node halts if its log has a case, or a record, that the protocol no longer declares", () => {
  const old = withFields({ promised: 0 }, RecordSchema, reducers)
  const set: HandlerFunction = ({ persist }) => persist.compacted(1)
  expect(upgrade(old, set, old).hasHalted).toBe(false)
  expect(upgrade(old, set, withFields({ promised: 0 })).hasHalted).toBe(true)
  const unknownCase = Uint8Array.of(15 << 3, 1)
  const newer = { ...old, record: { ...old.record!, encode: () => unknownCase } }
  expect(upgrade(newer, set, old).hasHalted).toBe(true)
})

it("persist.FIELD stores a copy, also beside a whole record and in a subprotocol", () => {
  const length = [1]
  const spec = makeProtocol(
    "child",
    {
      set: ["multiparty", ({ persist, forward }) => [persist.length(length), forward.done({})]],
      done: ["phase", ({ state, reply }) => reply({ ...state, isCopy: state.length !== length })]
    },
    withFields({ length: [] }, EntrySchema, idle)
  )
  const parent = compose(
    makeProtocol("parent", { set: ["multiparty", ({ start }) => start.child({}, {})] }),
    { child: { spec, call: "set", key: {} } },
    { child: ({ output, reply }) => reply(output) }
  )
  for (const protocol of [spec, parent]) {
    const nodes = new SteppedGroup(protocol, 1, "crash")
    nodes.callAll("set", {})
    expect(nodes.answers()).toEqual(['1: {"length":[1],"isCopy":true}'])
  }
})

it.each([
  [RecordSchema, idle, "expected one function per case, because raft.v1.Record is a single oneof"],
  [EntrySchema, reducers, "expected a function, because raft.v1.Entry is not a single oneof"],
  [RecordSchema, { entry: idle }, "missing evolve.currentTerm for p; to replace a field"]
])("the form of evolve must suit the record (%#)", (schema, evolve, error) =>
  expect(() => compileRecords("p", false, schema, evolve)).toThrow(error)
)

it.each([false, true])(
  "a node halts if a subprotocol has been renamed (compacted: %s)",
  (compacts) => {
    const child = {
      spec: makeStore(withFields({ promised: 0 }), setPromised),
      call: "set",
      key: {}
    }
    const makeParent = (name: string) => {
      const set: HandlerFunction = ({ start }) => start[name]({}, {})
      return compose(makeProtocol("parent", { set: ["multiparty", set] }), { [name]: child }, {})
    }
    const [old, current] = ["a", "b"].map((name) => new SteppedGroup(makeParent(name), 1, "crash"))
    old!.callAll("set", {})
    if (compacts) old!.compact(1)
    current!.restart(1, old!.disk(1))
    expect(current!.hasHalted).toBe(true)
  }
)

it.each([false, true])("a node halts if a compacted lane changes from perMember: %s", (before) => {
  const [old, current] = [before, !before].map((perMember) => {
    const lanes = { q: { window: 2, manualWatermark: true, perMember } }
    const set: HandlerFunction = ({ setLowWatermark }) =>
      setLowWatermark("q", 2, perMember ? 1 : undefined)
    return new SteppedGroup(makeStore({ lanes }, set), 1, "crash")
  })
  old!.callAll("set", {})
  old!.compact(1)
  current!.restart(1, old!.disk(1))
  expect(current!.hasHalted).toBe(true)
})

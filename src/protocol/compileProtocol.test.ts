/** Tests protocol compilation, including the errors that the type checker cannot catch. */
import { create, createFileRegistry, type DescService, toBinary } from "@bufbuild/protobuf"
import { assert, describe, it } from "@effect/vitest"
import { compileProtos } from "../../test/support/generateCode.ts"
import { Kv as kv, PutReplySchema } from "../../test/support/golden/ts/kv/v1/kv_pb.ts"
import {
  CommandSchema,
  NoteSchema,
  Slots as slots
} from "../../test/support/golden/ts/slots/v1/slots_pb.ts"
import { broadcastDescriptor as rb } from "../../test/support/protocols/services.ts"
import { ProtocolDefinitionError } from "../server/engine/types/protocol.ts"
import { getMethodId } from "../wire/messages/message.ts"
import { type AnyHandlers, compileProtocol } from "./compileProtocol.ts"
import { getMethods } from "./methodOptions.ts"

const wait = () => []
const all = (service: DescService, others: AnyHandlers = {}): AnyHandlers => ({
  ...Object.fromEntries(service.methods.map((method) => [method.localName, wait])),
  ...others
})
const getRejection = (body: () => unknown): string => {
  try {
    body()
    return "not refused"
  } catch (error) {
    assert.instanceOf(error, ProtocolDefinitionError)
    return error.message
  }
}

describe("getMethods", () => {
  it("reads the call type, forwards and replies from the method options", () => {
    const read = getMethods(kv).map((m) => [m.name, m.call, m.forwards.join(), m.replies.join()])
    assert.deepEqual(read, [
      ["put", "multiparty", "accept,learn", ""],
      ["get", "multiparty", "accept", ""],
      ["read", "quorum", "", ""],
      ["info", "rpc", "", ""],
      ["hint", "multicast", "", ""],
      ["tell", "unicast", "", ""],
      ["plain", "rpc", "", ""],
      ["accept", "phase", "learn", "put,get"],
      ["learn", "phase", "", "put,get"]
    ])
  })
  it("derives each method ID from the method's full name", () => {
    const [broadcast] = getMethods(rb)
    assert.equal(broadcast!.fullName, "rb.v1.ReliableBroadcast/Broadcast")
    assert.equal(broadcast!.id, getMethodId("rb.v1.ReliableBroadcast/Broadcast"))
  })
  it("rejects the same invalid services as the code generator", () => {
    const text = (methods: string) => `syntax = "proto3";
package p;
import "quorate/v1/options.proto";
message M {}
service S { ${methods} }`
    const service = (methods: string) =>
      createFileRegistry(compileProtos({ "p/p.proto": text(methods) })).getService("p.S")!
    const streams = "rpc A(stream M) returns (M) { option (quorate.v1.call) = PHASE; }"
    assert.equal(
      getRejection(() => getMethods(service(streams))),
      "p.S.A is a streaming method, " +
        "but only server streaming on RPC and QUORUM methods is supported"
    )
    const forward = `rpc A(M) returns (M) {
      option (quorate.v1.call) = PHASE; option (quorate.v1.forwards) = "B"; }`
    assert.equal(
      getRejection(() => getMethods(service(forward))),
      "p.S.A forwards to unknown phase B"
    )
  })
})

describe("compileProtocol", () => {
  it("preserves each method's handler, names and codecs", () => {
    const spec = compileProtocol(rb, all(rb), undefined)
    assert.equal(spec.name, "rb.v1.ReliableBroadcast")
    assert.deepEqual(Object.keys(spec), ["name", "methods"])
    const [broadcast, echo] = spec.methods
    assert.equal(echo!.handler, wait)
    assert.deepEqual(echo!.replies, ["broadcast"])
    const body = broadcast!.input.encode({ text: "a" })
    assert.equal((broadcast!.input.decode(body) as { text?: string }).text, "a")
  })
  it("converts the schemas of a stateful protocol into codecs", () => {
    const { stateful } = compileProtocol(slots, all(slots, { accept: lane, learn: lane }), {
      record: NoteSchema,
      lanes: { slots: { window: 4 } },
      stateMachine: { command: CommandSchema, initial: () => 0, apply: () => undefined }
    })
    assert.sameMembers(Object.keys(stateful!), ["record", "lanes", "stateMachine"])
    assert.deepInclude(stateful!.record!.decode(stateful!.record!.encode({ next: 3 })), { next: 3 })
    const command = stateful!.stateMachine!.command
    assert.deepInclude(command.decode(command.encode({ text: "x" })), { text: "x" })
  })
  it("rejects a method without a handler and a handler without a method", () => {
    const { ready: _, ...rest } = all(rb)
    assert.equal(
      getRejection(() => compileProtocol(rb, rest, undefined)),
      "missing handler for rb.v1.ReliableBroadcast/Ready; " +
        `add "ready" to the protocol's handlers`
    )
    assert.equal(
      getRejection(() => compileProtocol(rb, all(rb, { redy: wait }), undefined)),
      'unknown method "redy" in the handlers of rb.v1.ReliableBroadcast; ' +
        "expected one of broadcast, echo, ready"
    )
  })
  it("explains where a misplaced hook belongs", () => {
    assert.include(
      getRejection(() => compileProtocol(rb, all(rb, { onTurnEnd: wait }), undefined)),
      "timers and hooks belong in the first argument"
    )
  })
  it("rejects a quorum function for a method that is not a phase", () => {
    assert.equal(
      getRejection(() => compileProtocol(rb, all(rb, { broadcast: { agreed: wait } }), undefined)),
      "invalid handler for rb.v1.ReliableBroadcast/Broadcast: " +
        "expected a function, because it is not a PHASE method"
    )
  })
  it("rejects a phase that omits its lane, and a state machine without lanes", () => {
    const lanes = { slots: { window: 4 }, views: { window: 1 } }
    assert.equal(
      getRejection(() => compileProtocol(slots, all(slots, { accept: lane }), { lanes })),
      'missing "lane" for slots.v1.Slots/Learn; expected one of slots, views'
    )
    const stateMachine = { command: CommandSchema, initial: () => 0, apply: () => undefined }
    assert.equal(
      getRejection(() => compileProtocol(slots, all(slots), { stateMachine })),
      'slots.v1.Slots has a state machine but no lane; declare a lane in "lanes"'
    )
  })
})
const lane = { lane: "slots", index: () => 1, each: wait }

describe("method codec", () => {
  const spec = compileProtocol(kv, all(kv), undefined)
  const accept = spec.methods.find(({ name }) => name === "accept")!.input
  it("drops unknown fields, because votes are compared after decoding", () => {
    const known = accept.encode({ slot: 1 })
    const more = new Uint8Array([...known, 0x98, 0x06, 0x01])
    assert.deepEqual(accept.encode(accept.decode(more)), known)
  })
  it("throws on malformed bytes", () => {
    assert.throws(() => accept.decode(new Uint8Array([0x1a, 0x7f])))
  })
  it("encodes a decoded message whose nested fields were replaced with plain objects", () => {
    const before = accept.decode(accept.encode({ slot: 1, parent: { slot: 2 } }))
    const after = accept.encode({ ...before, parent: { slot: 3, above: { slot: 4 } } })
    assert.deepEqual(after, accept.encode({ slot: 1, parent: { slot: 3, above: { slot: 4 } } }))
  })
  it("rejects a message of a different type", () => {
    const other = create(PutReplySchema, { ok: true })
    assert.throws(
      () => accept.encode(other),
      "wrong message type kv.v1.PutReply: expected kv.v1.Slot"
    )
    assert.deepEqual(toBinary(PutReplySchema, other), new Uint8Array([8, 1]))
  })
})

/** The inputs that cost a PBFT node the most memory or CPU time, for each kind of attacker. */

import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf"
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire"
import { StateMachine } from "quorate"
import { OperationSchema } from "quorate/gen/quorate/v1/application_pb.js"
import { WINDOW } from "../../../apps/pbft/checkpoints.ts"
import { type ItemSchema, Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { NewViewMessageSchema, ViewChangeMessageSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import { NO_BYTES } from "../../../src/base/bytes.ts"
import { encodeFetchRequest } from "../../../src/runtime/host/fetchMessage.ts"
import { SIGNATURES_PER_MESSAGE_MAX } from "../../../src/server/engine/types/nestedProofs.ts"
import {
  getMethodId,
  type PeerMessage,
  type Request,
  type TransferPart
} from "../../../src/wire/messages/message.ts"
import type { SignedFields } from "../../../src/wire/messages/signedMessage.ts"

const LARGE_BYTES = 1_000_000
/** The ID of the Byzantine member. It is the primary of the views 3, 7, 11 and so on. */
export const MEMBER = 4

const toId = (method: string) => getMethodId(`pbft.v1.Pbft/${method}`)
const tag = (field: number, type: WireType) => 8 * field + type
const encodeBytes = (field: number, bytes: Uint8Array) =>
  new BinaryWriter().tag(field, WireType.LengthDelimited).bytes(bytes).finish()
/** Repeats a field of two bytes, which is the most work for a decoder per byte. */
const repeatField = (field: number, type: WireType, bytes: number) =>
  Buffer.alloc(bytes, Uint8Array.of(tag(field, type), 0))
const makeUnknownFields = (bytes: number) => repeatField(15, WireType.Varint, bytes)

// ---------------------------------------------------------------- Strangers

/** Requests that a caller without a key keeps open on one connection, and repeats when they end. */
export interface StrangerAttack {
  readonly path: string
  readonly contentType: string
  /** Without a body, the request starts a TLS handshake and never completes. */
  readonly body?: Uint8Array
  readonly streams: number
  /** The flow-control window for replies. With 0, the node can never send them. */
  readonly windowBytes?: number
}
const HEALTH = { path: "/grpc.health.v1.Health/Check", contentType: "application/proto" }

export const STRANGER_ATTACKS = {
  "stranger-decode": () => ({ ...HEALTH, body: makeUnknownFields(2 * LARGE_BYTES), streams: 4 }),
  "stranger-memory": () => {
    const body = encodeBytes(1, Buffer.alloc(2 * LARGE_BYTES, 1))
    return { ...HEALTH, body, streams: 48, windowBytes: 0 }
  },
  "stranger-handshakes": () => ({
    path: "/quorate.v1.Peer/Link",
    contentType: "application/connect+proto",
    streams: 1_000
  })
} satisfies Record<string, () => StrangerAttack>

// ---------------------------------------------------------------- Listed clients

/** A call that a listed client repeats as fast as flow control allows. */
export interface ClientAttack extends Pick<Request, "method" | "body"> {
  readonly signature?: "valid" | "forged"
  /** An item that the client writes first. */
  readonly setup?: MessageInitShape<typeof ItemSchema>
  /** Set if the client grants no credit, so that the node can never send the replies. */
  readonly ignoresReplies?: true
}
const toBody = (operation: MessageInitShape<typeof OperationSchema>) =>
  toBinary(OperationSchema, create(OperationSchema, operation))
const makeItem = (bytes: number) => ({ key: "large", value: "v".repeat(bytes) })
const encodePut = (bytes: number) =>
  toBody(StateMachine.encodeCall(Store.method.put, makeItem(bytes)))

export const CLIENT_ATTACKS = {
  "client-decode": () => ({ method: toId("Read"), body: makeUnknownFields(LARGE_BYTES) }),
  "client-signatures": () => ({
    method: toId("Submit"),
    body: encodePut(1),
    signature: "forged"
  }),
  "client-writes": () => ({
    method: toId("Submit"),
    body: encodePut(LARGE_BYTES),
    signature: "valid"
  }),
  "client-replies": () => ({
    method: toId("Read"),
    body: toBody(StateMachine.encodeCall(Store.method.get, { key: "large" })),
    setup: makeItem(LARGE_BYTES),
    ignoresReplies: true
  })
} satisfies Record<string, () => ClientAttack>

// ---------------------------------------------------------------- Members

type Vote = Omit<SignedFields, "author" | "signature">
interface Member {
  readonly sign: (vote: Vote) => Uint8Array
  /** Returns the slot that the group has reached. */
  readonly getSlot: () => number
}
/** Returns the message with the number `count`. The sender assigns the sequence numbers. */
export type MemberAttack = (count: number) => PeerMessage | TransferPart

const toPhase = (vote: Vote, signature?: Uint8Array): PeerMessage => ({
  ...vote,
  kind: "phase",
  sequence: 0,
  ackedBelow: 0,
  ...(signature && { signature })
})
/** Builds a message that starts with a view and a slot. `toBinary` would slow the attacker down. */
const makeVote = (method: string, slot: number, view: number, rest = NO_BYTES): Vote => {
  const body = Buffer.concat([Buffer.alloc(18), rest])
  body.writeDoubleLE(view, body.writeUInt8(tag(1, WireType.Bit64), 0))
  body.writeDoubleLE(slot, body.writeUInt8(tag(2, WireType.Bit64), 9))
  return { lane: "slots", index: slot, method: toId(method), round: view, body }
}
const inViews = (method: string, view: number, body: Uint8Array): Vote => ({
  lane: "views",
  index: 1,
  method: toId(method),
  round: view,
  body
})

export const MEMBER_ATTACKS = {
  // A certificate without votes needs no signature, but its body is decoded in search of proofs.
  "member-decode": () => {
    const body = Buffer.concat([
      repeatField(3, WireType.LengthDelimited, 2 * (SIGNATURES_PER_MESSAGE_MAX - 1)),
      makeUnknownFields(LARGE_BYTES)
    ])
    const viewChanges = { index: 1, method: toId("ViewChange"), body }
    return (count) => {
      const view = 4 * count + 3
      const message = create(NewViewMessageSchema, { view, viewChanges })
      return toPhase(inViews("NewView", view, toBinary(NewViewMessageSchema, message)))
    }
  },
  // Each view change is validly signed, and replaces the previous one.
  "member-signatures": ({ sign }) => {
    return (count) => {
      const message = create(ViewChangeMessageSchema, { view: count + 1 })
      const vote = inViews("ViewChange", count + 1, toBinary(ViewChangeMessageSchema, message))
      return toPhase(vote, sign(vote))
    }
  },
  // Votes of the maximum size, in every slot of the window.
  "member-memory": ({ getSlot }) => {
    const positions = encodeBytes(4, Buffer.alloc(2_000, 1))
    return (count) => {
      const [slot, view] = [getSlot() + (count % WINDOW), Math.floor(count / WINDOW)]
      return toPhase(makeVote("Decline", slot, view, positions))
    }
  },
  // The member is the primary of a future view, so the nodes keep its proposals.
  "member-proposals": ({ getSlot }) => {
    const batch = Buffer.concat([
      encodeBytes(3, NO_BYTES),
      encodeBytes(4, Buffer.alloc(LARGE_BYTES))
    ])
    return (count) => {
      const [slot, view] = [getSlot() + (count % WINDOW), 4 * Math.floor(count / WINDOW) + 3]
      return toPhase(makeVote("PrePrepare", slot, view, batch))
    }
  },
  "member-late-votes": () => (count) => toPhase(makeVote("Commit", 1, count)),
  // Control messages need no flow-control credit.
  "member-control": () => (count) => ({
    kind: "retransmitLane",
    lane: "slots",
    from: count + 1,
    to: count + 2
  }),
  // The request lists the node's snapshots, so no limit on the bytes of a transfer applies.
  "member-transfer": () => () => ({
    kind: "transfer",
    body: encodeFetchRequest({ digest: new Uint8Array(), manifest: true, offset: 0, length: 0 }),
    left: 0
  })
} satisfies Record<string, (member: Member) => MemberAttack>

export const ATTACK_NAMES = [STRANGER_ATTACKS, CLIENT_ATTACKS, MEMBER_ATTACKS].flatMap(Object.keys)

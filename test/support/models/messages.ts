/** Generators of random messages, a reference encoder that uses protobuf-es, and a mutator. */
import { create, toBinary } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import type { ErrorCode as WireCode } from "../../../gen/quorate/v1/error_pb.ts"
import { type Envelope, Envelope_Kind, EnvelopeSchema } from "../../../gen/quorate/v1/link_pb.ts"
import { ERROR_CODES, type ErrorCode, toErrorNumber } from "../../../src/base/errorCode.ts"
import type { Prng } from "../../../src/base/prng.ts"
import type { WalEntry } from "../../../src/server/engine/types/walRecord.ts"
import type { Hello } from "../../../src/wire/channelHello.ts"
import type { Goodbye } from "../../../src/wire/goodbye.ts"
import { EPOCH_STATES } from "../../../src/wire/messages/epochStatus.ts"
import { decodeLane, encodeLane } from "../../../src/wire/messages/laneKey.ts"
import type { Message } from "../../../src/wire/messages/message.ts"

export const arbBytes = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
/** Generates safe integers, with a bias toward the boundaries of varint encoding. */
export const arbCounter = (min: number) =>
  fc.oneof(
    fc.maxSafeInteger().map((n) => Math.max(min, Math.abs(n))),
    fc
      .tuple(fc.integer({ min: 0, max: 52 }), fc.integer({ min: -1, max: 1 }))
      .map(([bits, near]) => Math.max(min, 2 ** bits + near)),
    fc.constant(Number.MAX_SAFE_INTEGER)
  )
export const arbUint32 = fc.oneof(fc.integer({ min: 0, max: 0xffff_ffff }), fc.constant(0))
const node = fc.integer({ min: 1, max: 65_535 })
const session = arbBytes(22).map(decodeLane)
const lane = fc.oneof(session, fc.stringMatching(/^[a-z][a-zA-Z0-9]{0,14}(\.[1-9]\d{0,4})?$/))
const body = fc.oneof(
  fc.uint8Array({ maxLength: 40 }),
  fc.uint8Array({ maxLength: 300, size: "max" }),
  fc.integer({ min: 16_000, max: 16_500 }).map((length) => new Uint8Array(length).fill(length))
)
const detail = fc.string({ unit: "binary", minLength: 1, maxLength: 100 })
export const toWireCode = (code: ErrorCode | undefined): WireCode =>
  (code === undefined ? 0 : toErrorNumber(code)) as WireCode
const codes = Object.keys(ERROR_CODES) as ReadonlyArray<ErrorCode>
const code = fc.constantFrom(...codes)

export const arbSignature = arbBytes(64)
export const arbEnvelope = fc.record(
  {
    kind: fc.constant("phase" as const),
    sequence: arbCounter(1),
    lane,
    index: arbCounter(1),
    method: arbUint32,
    round: arbCounter(0),
    ackedBelow: arbCounter(0),
    body,
    author: node,
    signature: arbSignature,
    trace: arbBytes(25)
  },
  {
    requiredKeys: ["kind", "sequence", "lane", "index", "method", "round", "ackedBelow", "body"]
  }
)
const proof = fc.record({ clientKey: arbBytes(32), nonce: arbBytes(16), signature: arbSignature })

const call = { session, index: arbCounter(1) }
const metadata = fc.uint8Array({ minLength: 1, maxLength: 60 })
const failed = fc.record(
  {
    code: code.filter((name) => name !== "redirect"),
    detail,
    node,
    expiryWatermarkMs: arbCounter(1),
    status: metadata
  },
  { requiredKeys: ["code"] }
)
const identity = fc.record({ by: node, values: fc.uint8Array({ maxLength: 60 }) })
const arbSuccessReply = fc.record(
  {
    node,
    tentative: fc.record({ index: arbCounter(1), round: arbCounter(0) }, { noNullPrototype: true }),
    status: metadata
  },
  { requiredKeys: [] }
)
const redirected = fc.record({ code: fc.constant("redirect" as const), node })
const reply = fc
  .tuple(
    fc.record({ kind: fc.constant("reply" as const), ...call, body }),
    fc.oneof(arbSuccessReply, failed, redirected)
  )
  .map(([answer, failure]) => ({ ...answer, ...failure }))

const epoch = fc.record({
  kind: fc.constant("epoch" as const),
  state: fc.constantFrom(...EPOCH_STATES),
  chain: fc.constant(new Uint8Array(0))
})
export const arbMessage: fc.Arbitrary<Message> = fc.oneof(
  arbEnvelope,
  fc.record({ kind: fc.constant("retransmit" as const), sequence: arbCounter(0) }),
  fc.record({ kind: fc.constant("rewind" as const), sequence: arbCounter(1) }),
  fc
    .record({
      kind: fc.constant("retransmitLane" as const),
      lane,
      from: arbCounter(1),
      to: arbCounter(1)
    })
    .filter(({ from, to }) => from < to),
  fc.record({ kind: fc.constant("retransmitByDigest" as const), lane, index: arbCounter(1), body }),
  fc.record({ kind: fc.constant("transfer" as const), left: arbCounter(0), body }),
  fc.record({ kind: fc.constant("truncated" as const), sequence: arbCounter(1) }),
  fc.record({ kind: fc.constant("lagging" as const), lane, lowWatermark: arbCounter(1) }),
  fc.record({
    kind: fc.constant("progress" as const),
    received: arbCounter(0),
    finished: arbCounter(0)
  }),
  fc.record(
    {
      kind: fc.constant("request" as const),
      ...call,
      ackedBelow: arbCounter(0),
      method: arbUint32,
      deadlineMs: arbUint32,
      body,
      designated: node,
      proof,
      trace: arbBytes(25),
      metadata,
      identity
    },
    {
      requiredKeys: ["kind", "session", "index", "ackedBelow", "method", "deadlineMs", "body"]
    }
  ),
  epoch,
  fc.record(
    { kind: fc.constant("oneWay" as const), method: arbUint32, body, metadata, identity },
    { requiredKeys: ["kind", "method", "body"] }
  ),
  fc.record({ kind: fc.constant("cancel" as const), ...call }),
  reply
)

export const arbEmpty = fc.constant(new Uint8Array(0))
const common = {
  version: fc.integer({ min: 1, max: 9 }),
  group: fc.string({ unit: "binary", minLength: 1, maxLength: 20 }),
  groupDigest: arbBytes(32),
  incarnation: arbBytes(16),
  expiryWatermarkMs: arbCounter(0),
  receivedSequence: arbCounter(0),
  clockMs: arbCounter(0)
}
export const arbHello: fc.Arbitrary<Hello> = fc.oneof(
  fc.record({ ...common, node, clientKey: arbEmpty, storeId: arbBytes(16) }),
  fc.record({
    ...common,
    node,
    clientKey: arbEmpty,
    storeId: arbBytes(16),
    transfer: fc.constant(true as const),
    definitions: fc.string({ minLength: 1 })
  }),
  fc.record({
    ...common,
    node: fc.constant(0),
    clientKey: arbBytes(32),
    storeId: arbEmpty
  })
)
export const arbGoodbye: fc.Arbitrary<Goodbye> = fc.record(
  {
    code,
    detail: fc.oneof(detail, fc.constant("")),
    groupFileDiffers: fc.constant(true)
  },
  { requiredKeys: ["code", "detail"] }
)

const callName = fc.record({ ...call, method: fc.string({ maxLength: 20 }) })
const ended = fc.oneof(fc.constant({}), fc.record({ code, detail }, { requiredKeys: ["code"] }))
const rising = fc
  .uniqueArray(arbCounter(1), { maxLength: 8 })
  .map((numbers) => numbers.sort((a, b) => a - b))
const arbCheckpointEntry: fc.Arbitrary<WalEntry> = fc.oneof(
  fc.record({
    kind: fc.constant("checkpoint" as const),
    firstSent: arbCounter(1),
    lastSent: arbCounter(0)
  }),
  fc.record({
    kind: fc.constant("member" as const),
    node,
    storeId: fc.stringMatching(/^[0-9a-f]{1,40}$/),
    finished: arbCounter(0)
  }),
  fc.record({
    kind: fc.constant("session" as const),
    session: call.session,
    ackedBelow: arbCounter(1),
    unfinished: rising,
    abandoned: rising,
    lastForgotten: arbCounter(0)
  }),
  fc.record({
    kind: fc.constant("lane" as const),
    lane,
    lowWatermark: arbCounter(1),
    ahead: rising
  }),
  fc.record({ kind: fc.constant("state" as const), protocol: arbUint32, body })
)
/** The WAL does not store trace context. */
const logged = arbEnvelope.map(({ trace: _, ...rest }) => rest)
export const arbEntry: fc.Arbitrary<WalEntry> = fc.oneof(
  logged,
  fc.tuple(epoch, body).map(([status, chain]): WalEntry => ({ ...status, chain })),
  fc
    .tuple(logged, fc.array(node, { maxLength: 5 }))
    .map(([message, to]): WalEntry => ({ ...message, to })),
  fc
    .tuple(fc.record({ kind: fc.constantFrom("final", "abstained"), ...call, body }), ended)
    .map(([final, failure]) => ({ ...final, ...failure })),
  fc.record({ kind: fc.constant("expiryWatermark" as const), expiryWatermarkMs: arbCounter(0) }),
  fc.record({ kind: fc.constant("lowWatermark" as const), lane, index: arbCounter(1) }),
  fc.record({ kind: fc.constant("stored" as const), protocol: arbUint32, body }),
  fc.record({ kind: fc.constant("effectResumed" as const), ...call, starts: fc.nat() }),
  fc.record({ kind: fc.constant("stepEnded" as const), ...call, step: fc.string() }),
  fc.record({
    kind: fc.constant("voted" as const),
    ...call,
    method: arbUint32,
    rule: fc.string(),
    step: fc.string()
  }),
  fc.record({ kind: fc.constantFrom("heard", "heardBy"), node, sequence: arbCounter(0) }),
  fc.record({
    kind: fc.constant("part" as const),
    protocol: arbUint32,
    partNumber: fc.nat(),
    body
  }),
  fc.record({
    kind: fc.constant("effectStarted" as const),
    ...call,
    client: fc.string(),
    phase: fc.string(),
    rule: fc.string(),
    round: fc.nat(),
    author: node,
    values: fc.array(
      fc.record({
        method: arbUint32,
        round: fc.nat(),
        body,
        payer: fc.nat(),
        voters: fc.array(fc.record({ author: node, signature: arbSignature }), { maxLength: 2 })
      }),
      { maxLength: 2 }
    ),
    thresholdSignature: body,
    waitedMs: fc.nat()
  }),
  fc.record({ kind: fc.constant("gaps" as const), count: arbCounter(1) }),
  arbCheckpointEntry,
  fc.record({
    kind: fc.constant("inherited" as const),
    protocol: arbUint32,
    lane,
    index: arbCounter(1),
    digest: body,
    length: arbCounter(0)
  }),
  fc.record({
    kind: fc.constant("decided" as const),
    protocol: arbUint32,
    lane,
    index: arbCounter(1),
    items: fc.array(fc.record({ command: body, call: callName }, { requiredKeys: ["command"] }), {
      maxLength: 3
    })
  }),
  fc.record({
    kind: fc.constant("installed" as const),
    protocol: arbUint32,
    lane,
    index: arbCounter(0),
    body
  }),
  fc.record({
    kind: fc.constant("checkpointDue" as const),
    position: body,
    protocol: arbUint32,
    index: arbCounter(1)
  }),
  fc.record({
    kind: fc.constant("unreached" as const),
    protocol: arbUint32,
    index: arbCounter(1),
    digest: body,
    position: body
  }),
  fc.record({
    kind: fc.constant("executed" as const),
    protocol: arbUint32,
    after: arbCounter(0),
    index: arbCounter(1),
    failures: fc.array(fc.record({ position: fc.nat(1_000), content: body }), { maxLength: 3 }),
    features: fc.array(fc.string(), { maxLength: 3 })
  }),
  fc.record({
    kind: fc.constant("recovered" as const),
    name: fc.string(),
    timeMs: arbCounter(0),
    service: fc.string()
  })
)

/** Converts a message to the generated protobuf type. */
export const toProtobuf = (m: Message): Envelope => {
  switch (m.kind) {
    case "phase":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.PHASE,
        sequence: BigInt(m.sequence),
        lane: encodeLane(m.lane),
        index: BigInt(m.index),
        method: m.method,
        round: BigInt(m.round),
        acknowledgedBelow: BigInt(m.ackedBelow),
        body: m.body,
        ...(m.author && { author: m.author }),
        ...(m.signature && { signature: m.signature }),
        ...(m.trace && { trace: m.trace })
      })
    case "retransmit":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.RETRANSMIT,
        sequence: BigInt(m.sequence)
      })
    case "rewind":
      return create(EnvelopeSchema, { kind: Envelope_Kind.REWIND, sequence: BigInt(m.sequence) })
    case "truncated":
      return create(EnvelopeSchema, { kind: Envelope_Kind.TRUNCATED, sequence: BigInt(m.sequence) })
    case "lagging":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.LAGGING,
        lane: encodeLane(m.lane),
        index: BigInt(m.lowWatermark)
      })
    case "retransmitLane":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.RETRANSMIT_LANE,
        lane: encodeLane(m.lane),
        index: BigInt(m.from),
        indexEnd: BigInt(m.to)
      })
    case "retransmitByDigest":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.RETRANSMIT_BY_DIGEST,
        lane: encodeLane(m.lane),
        index: BigInt(m.index),
        body: m.body
      })
    case "transfer":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.TRANSFER,
        index: BigInt(m.left),
        body: m.body
      })
    case "progress":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.PROGRESS,
        sequence: BigInt(m.received),
        finished: BigInt(m.finished)
      })
    case "epoch":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.EPOCH,
        sequence: BigInt(EPOCH_STATES.indexOf(m.state) + 1)
      })
    case "oneWay":
      return create(EnvelopeSchema, {
        kind: Envelope_Kind.ONE_WAY,
        method: m.method,
        body: m.body,
        ...(m.identity && { author: m.identity.by, identity: m.identity.values }),
        ...(m.metadata && { metadata: m.metadata })
      })
    default:
      return toCallEnvelope(m)
  }
}

const toCallEnvelope = (m: Extract<Message, { session: string }>): Envelope => {
  const named = { lane: encodeLane(m.session), index: BigInt(m.index) }
  if (m.kind === "cancel") {
    return create(EnvelopeSchema, { kind: Envelope_Kind.CANCEL, ...named })
  }
  if (m.kind === "request") {
    return create(EnvelopeSchema, {
      kind: Envelope_Kind.REQUEST,
      ...named,
      method: m.method,
      acknowledgedBelow: BigInt(m.ackedBelow),
      deadlineMs: m.deadlineMs,
      body: m.body,
      node: m.designated ?? 0,
      ...m.proof,
      ...(m.identity && { author: m.identity.by, identity: m.identity.values }),
      ...(m.trace && { trace: m.trace }),
      ...(m.metadata && { metadata: m.metadata })
    })
  }
  return create(EnvelopeSchema, {
    kind: Envelope_Kind.REPLY,
    ...named,
    body: m.body,
    code: toWireCode(m.code),
    detail: m.detail ?? "",
    node: m.node ?? 0,
    expiryWatermarkMs: BigInt(m.expiryWatermarkMs ?? 0),
    tentativeIndex: BigInt(m.tentative?.index ?? 0),
    round: BigInt(m.tentative?.round ?? 0),
    ...(m.status && { status: m.status })
  })
}

export const encodeProtobuf = (m: Message): Uint8Array => toBinary(EnvelopeSchema, toProtobuf(m))

/** Returns `valid` with some bytes changed, removed, inserted or repeated, or else random bytes. */
export const mutate = (prng: Prng, valid: Uint8Array): Uint8Array => {
  const kind = prng.below(10)
  if (kind === 0) return prng.bytes(prng.below(80))
  const bytes = Array.from(valid)
  const at = prng.below(bytes.length + 1)
  if (kind <= 5)
    for (let i = prng.below(3); i >= 0; i--) bytes[prng.below(bytes.length)] = odd(prng)
  else if (kind === 6) bytes.splice(at)
  else if (kind === 7) bytes.splice(at, 1 + prng.below(4))
  else if (kind === 8)
    bytes.splice(at, 0, ...Array.from({ length: prng.below(12) }, () => odd(prng)))
  else bytes.push(...valid.subarray(0, at))
  return Uint8Array.from(bytes)
}

/** Returns a random byte, with a bias toward boundary values and protobuf tags. */
const odd = (prng: Prng): number =>
  prng.chance(500) ? prng.below(256) : prng.pick([0, 1, 0x7f, 0x80, 0xff, 0x0a, 0x22, 0x5a])
